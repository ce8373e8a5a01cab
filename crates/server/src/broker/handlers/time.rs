//! The operation that sets cluster time.

use dwell_consensus::clock::ClusterClock;
use dwell_machine::{Command, Reply};
use dwell_proto::v1;
use dwell_proto::v1::set_cluster_time_request::Target;

use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;

/// Handles requests to set the cluster time.
#[derive(Clone)]
pub struct TimeHandler {
    executor: Executor,
    clock: ClusterClock,
}

impl TimeHandler {
    pub fn new(resources: &Resources) -> Self {
        Self { executor: Executor::new(resources), clock: resources.clock.clone() }
    }

    #[tracing::instrument(skip_all)]
    pub async fn set_cluster_time(
        &self,
        _: &CallContext,
        request: v1::SetClusterTimeRequest,
    ) -> Result<v1::SetClusterTimeResponse, RequestError> {
        let agreed_ms = match request.target {
            // This fails unless a majority of the nodes' clocks agree on the time.
            Some(Target::Agreed(_)) => Some(self.clock.agreed_ms().ok_or(RequestError::ClocksDisagree)?),
            _ => None,
        };
        let set = validate::set_cluster_time(request, agreed_ms)?;
        let Reply::ClusterTimeSet(done) = self.executor.propose(Command::SetClusterTime(set)).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        tracing::warn!(
            before_ms = done.before_ms,
            after_ms = done.after_ms,
            leases = done.leases,
            sessions = done.sessions,
            dedupe_ids = done.dedupe_ids,
            schedules = done.schedules,
            "cluster time was set",
        );
        Ok(v1::SetClusterTimeResponse {
            before_ms: signed(done.before_ms),
            after_ms: signed(done.after_ms),
            leases: done.leases,
            sessions: done.sessions,
            dedupe_ids: done.dedupe_ids,
            schedules: done.schedules,
        })
    }
}
