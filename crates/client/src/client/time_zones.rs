//! The time zone database that schedules use.

use dwell_proto::v1;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;

impl Client {
    /// Returns the version of the active time zone database. Also lists the schedules whose due times changed when that
    /// version was loaded.
    pub async fn time_zones(&self) -> Result<v1::GetTimeZonesResponse, Error> {
        self.read(v1::GetTimeZonesRequest {}).await
    }

    /// Replaces the time zone database. Requires administrator rights.
    ///
    /// `rules` must contain every time zone, including `UTC`, in the standard compiled format (TZif).
    ///
    /// # Errors
    ///
    /// - [`Error::InvalidArgument`] if the rules are invalid. The message names the time zone and the problem.
    /// - [`Error::FailedPrecondition`] if a schedule uses a time zone that is missing from the new version.
    pub async fn load_time_zones(
        &self,
        tzdb_version: impl Into<String>,
        rules: Vec<v1::TimeZoneRules>,
    ) -> Result<v1::LoadTimeZonesResponse, Error> {
        let message = v1::LoadTimeZonesRequest { tzdb_version: tzdb_version.into(), zones: rules };
        self.core.call(Policy::WRITE, message).await.result
    }
}
