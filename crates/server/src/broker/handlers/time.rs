//! The operations that set and advance cluster time.

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{Activity, BusyQueue, Command, FireSchedules, Machine, Release, Reply};
use dwell_proto::v1;
use dwell_proto::v1::set_cluster_time_request::Target;

use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;

/// Handles requests to set or advance the cluster time.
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
        if self.clock.manual().is_some() {
            return Err(RequestError::ManualClock("set cluster time"));
        }
        let agreed_ms = match request.target {
            // This fails unless a majority of the nodes' clocks agree on the time.
            Some(Target::Agreed(_)) => Some(self.clock.agreed_ms().ok_or(RequestError::ClocksDisagree)?),
            _ => None,
        };
        let set = validate::set_cluster_time(request, agreed_ms)?;
        let Reply::ClusterTimeSet(done) = self.executor.propose(Command::SetClusterTime(set)).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        tracing::info!(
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

    #[tracing::instrument(skip_all)]
    pub async fn advance_clock(
        &self,
        _: &CallContext,
        request: v1::AdvanceClockRequest,
    ) -> Result<v1::AdvanceClockResponse, RequestError> {
        let clock = self.clock.manual().ok_or(RequestError::NoManualClock)?;
        let _advancing = clock.lock().await;
        let target_ms = validate::advance_clock(request, clock.now_ms())?;
        let group = self.executor.group();
        while let Some((at_ms, command)) =
            group.read(Consistency::Stale, move |machine| next_step(machine, target_ms)).await?
        {
            clock.advance_to(at_ms);
            self.executor.execute(command).await?;
        }

        let Activity { busy_queues, deliveries, next_due_ms } =
            group.read(Consistency::Stale, |machine| machine.activity()).await?;
        let busy_queue = |BusyQueue { name, leased, is_pushed }| v1::BusyQueue { name, leased, is_pushed };
        Ok(v1::AdvanceClockResponse {
            cluster_time_ms: signed(clock.now_ms()),
            next_due_at_ms: next_due_ms.map(signed),
            busy_queues: busy_queues.into_iter().map(busy_queue).collect(),
            deliveries,
        })
    }
}

/// Returns the next command on the way to `target_ms` and the time at which to apply it, or `None` if the state machine
/// has reached that time and nothing more is due.
///
/// A single jump would look like an outage: schedules would misfire, and a dead letter's TTL would start too late.
fn next_step(machine: &Machine, target_ms: u64) -> Option<(u64, Command)> {
    if machine.has_schedules_pending() {
        // `turn` rotates between users, and a test server has no authentication.
        return Some((machine.now_ms(), Command::FireSchedules(FireSchedules { turn: 0 })));
    }
    let until_ms = target_ms.max(machine.now_ms() + u64::from(machine.has_deferred_routing()));
    let due_ms = machine.next_wake_ms().filter(|at_ms| *at_ms <= until_ms);
    let at_ms = due_ms.or((machine.now_ms() < target_ms).then_some(target_ms))?;
    Some((at_ms, Command::Release(Release::default())))
}
