//! The outbox that `dwell cluster time advance --outbox` relays.

use dwell_client::Client;

use crate::arguments::OutboxDatabaseArguments;

/// A relay to a test server.
#[cfg(feature = "outbox")]
pub struct TestOutbox(dwell_outbox::Relay);

#[cfg(feature = "outbox")]
impl TestOutbox {
    pub async fn open(arguments: OutboxDatabaseArguments, client: Client) -> anyhow::Result<TestOutbox> {
        let schema = dwell_outbox::Schema::new(&arguments.schema)?;
        let database = dwell_outbox::Database::new(arguments.database_url.as_deref(), arguments.database_ca)?;
        let metrics = dwell_outbox::Metrics::new()?;
        Ok(TestOutbox(dwell_outbox::Relay::for_test(database, schema, client, metrics).await?))
    }

    /// Relays the committed rows, and returns whether there were any.
    pub async fn relay(&self) -> anyhow::Result<bool> {
        if self.0.is_empty().await? {
            return Ok(false);
        }

        let relayed = self.0.run_until_empty().await;
        self.0.step_down().await;
        relayed?;
        Ok(true)
    }
}

/// A relay, which this build cannot create.
#[cfg(not(feature = "outbox"))]
pub enum TestOutbox {}

#[cfg(not(feature = "outbox"))]
impl TestOutbox {
    pub async fn open(_: OutboxDatabaseArguments, _: Client) -> anyhow::Result<TestOutbox> {
        let command = "cluster time advance --outbox";
        Err(crate::errors::missing_feature::MissingFeature { command, feature: "outbox" }.into())
    }

    pub async fn relay(&self) -> anyhow::Result<bool> {
        match *self {}
    }
}
