//! A relay's life: standing by, relaying, and starting again after an error.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use dwell_client::Client;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::backlog::Goal;
use crate::database::Database;
use crate::error::Error;
use crate::frontier::Frontier;
use crate::health::{State, describe};
use crate::lease::Lease;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::provisional;
use crate::row::DelayStart;
use crate::schema::Schema;
use crate::session::{Session, Statement};
use crate::tables::Tables;
use crate::tenure::Tenure;
use crate::test_journal;

/// The pause after an error, or after finding that another relay is active.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time allowed for giving up the lease. Otherwise, it expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A relay from one outbox to one namespace. It holds two batches, each of at most 8 MiB plus one row of at most
/// 32 MiB. Its futures can be dropped at any time.
pub struct Relay {
    session: Session,
    frontier: Frontier,
    client: Client,
    metrics: Metrics,
    delay_start: DelayStart,
    /// The last lease that this relay has taken.
    lease: Mutex<Option<Lease>>,
}

impl Relay {
    /// Creates a relay to the namespace of `client`.
    pub fn new(database: Database, schema: Schema, client: Client, metrics: Metrics) -> Relay {
        let session = Session::new(database, schema);
        let delay_start = DelayStart::Insert;
        Relay { session, frontier: Frontier::default(), client, metrics, delay_start, lease: Mutex::new(None) }
    }

    /// Creates a relay to a namespace of a test server, whose clock is manual. It takes the outbox over from earlier
    /// tests, and starts each delay at the namespace's current time.
    ///
    /// # Errors
    /// Fails with [`Error::NotForTests`] if the relay of a real cluster has used the outbox.
    pub async fn for_test(
        database: Database,
        schema: Schema,
        client: Client,
        metrics: Metrics,
    ) -> Result<Relay, Error> {
        let relay = Relay { delay_start: DelayStart::Relay, ..Relay::new(database, schema, client, metrics) };
        relay.identify().await?;
        test_journal::adopt(&relay.session, &relay.client).await?;
        Ok(relay)
    }

    /// Returns whether the outbox has no committed row.
    ///
    /// # Errors
    /// Fails if PostgreSQL does.
    pub async fn is_empty(&self) -> Result<bool, Error> {
        let sql = "SELECT NOT EXISTS (SELECT FROM outbox)";
        Ok(self.session.query_one(Statement::new(sql)).await?.try_get(0)?)
    }

    /// Relays rows indefinitely. Starts again after an error, and logs it unless it repeats.
    pub async fn run(&self) -> Infallible {
        let monitor = self.monitor();
        tokio::select! {
            never = monitor.run() => never,
            never = self.keep_relaying() => never,
        }
    }

    /// Relays the rows that are committed now, or waits for the active relay to do so.
    ///
    /// # Errors
    /// Stops at the first error of either system. Once all else is done, fails with [`Error::RowsWait`] or
    /// [`Error::RowsFailed`] if some rows could not be applied. It waits for room in a full queue without limit.
    pub async fn run_until_empty(&self) -> Result<(), Error> {
        let monitor = self.monitor();
        let relaying = async {
            self.identify().await?;
            self.relay(Some(&Goal::now(&self.session).await?)).await
        };
        let result = tokio::select! {
            never = monitor.run() => match never {},
            result = relaying => result,
        };
        match &result {
            // The report has those rows anyway.
            Ok(()) | Err(Error::RowsWait { .. } | Error::RowsFailed { .. }) => {}
            Err(error) => self.metrics.health.lock().state = State::Failing(describe(error)),
        }
        monitor.conclude().await;
        result
    }

    /// Gives up the lease, so that another relay can take over at once. Call it before exiting.
    pub async fn step_down(&self) {
        self.metrics.active.set(0);
        let Some(lease) = self.lease.lock().clone() else { return };
        if let Ok(Ok(()) | Err(Error::Superseded)) = timeout(RELEASE_TIMEOUT, lease.release(&self.session)).await {
            *self.lease.lock() = None;
        }
    }

    fn monitor(&self) -> Monitor<'_> {
        Monitor { session: &self.session, frontier: &self.frontier, client: &self.client, metrics: &self.metrics }
    }

    async fn keep_relaying(&self) -> Infallible {
        loop {
            let relaying = async {
                self.identify().await?;
                self.relay(None).await
            };
            if let Err(error) = relaying.await {
                self.metrics.errors.inc();
                if self.metrics.health.lock().enter(State::Failing(describe(&error))) {
                    tracing::error!(error = &error as &dyn std::error::Error, "cannot relay the outbox; retrying");
                }
            }
            // Another relay may not have the same error.
            self.step_down().await;
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn identify(&self) -> Result<(), Error> {
        let name = self.session.identify().await?;
        self.metrics.health.lock().name = Some(name);
        Ok(())
    }

    /// Stands by until this relay has the lease, and then relays. Returns when any relay has reached `goal`.
    async fn relay(&self, goal: Option<&Goal>) -> Result<(), Error> {
        let Relay { session, frontier, client, metrics, .. } = self;
        let previous = self.lease.lock().clone();
        loop {
            if let Some(lease) = Lease::acquire(session, previous.as_ref()).await? {
                *self.lease.lock() = Some(lease.clone());
                metrics.health.lock().active_at = Some(Instant::now());
                let tables = Tables { session, frontier, lease, delay_start: self.delay_start };
                return Tenure { tables, client, metrics }.run(goal).await;
            }
            if metrics.health.lock().enter(State::StandingBy) {
                tracing::info!("standing by, because another relay is active");
            }
            // The active relay may not have noticed a restore yet. Lost rows move to the outbox, so it is read last.
            if let Some(goal) = goal
                && !provisional::is_any_lost(session, client).await?
                && goal.is_reached(session, frontier).await?
            {
                return Ok(());
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
