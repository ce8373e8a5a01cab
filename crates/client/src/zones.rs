//! Time zones: by which edition of the time-zone database schedules are due.

use dwell_proto::v1;
use dwell_proto::v1::zones_client::ZonesClient;

use crate::call::Policy;
use crate::client::Client;
use crate::connections::Channel;
use crate::error::Error;

impl Client {
    /// Which edition of the time-zone database is in force, and which schedules moved when it came to be.
    pub async fn zones(&self) -> Result<v1::GetZonesResponse, Error> {
        self.check_namespace().await?;
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(v1::GetZonesRequest {});
            async move { zones(channel).get_zones(request).await }
        });
        outcome.await.result
    }

    /// Puts another edition of the time-zone database in force: all of its zones, `UTC` among them, in the standard compiled
    /// form. For administrators. Errors: [`Error::InvalidArgument`] with what is wrong, and with which zone;
    /// [`Error::FailedPrecondition`] if a schedule follows a zone that the edition does not have.
    pub async fn load_zones(
        &self,
        edition: impl Into<String>,
        rules: Vec<v1::ZoneRules>,
    ) -> Result<v1::LoadZonesResponse, Error> {
        self.check_namespace().await?;
        let message = v1::LoadZonesRequest { edition: edition.into(), zones: rules };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { zones(channel).load_zones(request).await }
        });
        outcome.await.result
    }
}

fn zones(channel: Channel) -> ZonesClient<Channel> {
    ZonesClient::new(channel)
}
