//! Sets cluster time. Requires administrator rights.

use dwell_proto::v1;
use dwell_proto::v1::set_cluster_time_request::Target;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;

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
}
