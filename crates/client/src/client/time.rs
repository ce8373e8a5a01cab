//! Sets and advances cluster time. Requires administrator rights.

use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::set_cluster_time_request::Target;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;
use crate::types::message::milliseconds;

/// The time allowed for advancing a manual clock, which takes one log entry per due time.
const ADVANCE_WAIT: Duration = Duration::from_secs(600);

impl Client {
    /// Sets cluster time to `cluster_time_ms`, in milliseconds since the Unix epoch. If `None` is passed, the time is
    /// taken from the nodes' clocks, a majority of which must agree.
    ///
    /// `seen` is the leader's clock status as last read by the caller. It guards against concurrent changes.
    ///
    /// # Errors
    ///
    /// - [`Error::FailedPrecondition`] if cluster time was set after `seen` was read, or does not match `seen`.
    /// - [`Error::Unknown`] if the response was lost. Check the clock status before retrying.
    pub async fn set_cluster_time(
        &self,
        cluster_time_ms: Option<i64>,
        seen: &v1::ClockStatus,
    ) -> Result<v1::SetClusterTimeResponse, Error> {
        let target = cluster_time_ms.map_or(Target::Agreed(v1::AgreedTime {}), Target::ClusterTimeMs);
        let message = v1::SetClusterTimeRequest {
            target: Some(target),
            expected_cluster_time_ms: seen.cluster_time_us() / 1000,
            expected_epoch: seen.epoch,
        };
        self.core.call(Policy::ONCE, message).await.result
    }

    /// Lets `duration` pass in this client's namespace on a test server (`dwell test-server`). Returns once
    /// everything due has been released, without waiting for consumers. The response tells what they have left to do.
    ///
    /// # Errors
    ///
    /// - [`Error::FailedPrecondition`] if the server is not a test server.
    /// - [`Error::InvalidArgument`] if the new time would be after the year 9999.
    /// - [`Error::Unknown`] if the response was lost. The clock may have moved part or all of the way.
    pub async fn advance_clock(&self, duration: Duration) -> Result<v1::AdvanceClockResponse, Error> {
        let message = v1::AdvanceClockRequest { duration_ms: milliseconds(duration) };
        self.core.call(Policy { server_wait: ADVANCE_WAIT, ..Policy::ONCE }, message).await.result
    }
}
