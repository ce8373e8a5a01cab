//! The operations that only the coordinator of a partitioned namespace calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::ProposeError;
use dwell_consensus::raft::leadership::Tenure;
use dwell_machine::{
    Command, ConfirmTopologyChanges, Machine, Refusal, Reply, StoreError, StoreRead, TopologyChange, Workload,
};
use dwell_proto::v1::ErrorReason;
use dwell_proto::{peer, v1};
use prost::Message as _;
use tokio::time::Instant;

use crate::broker::context::CallContext;
use crate::broker::dispatcher::Dispatcher;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::namespace::Namespace;
use crate::status::unavailable;

/// The size at which a page of topology changes ends.
const PAGE_BYTES: usize = 256 * 1024;
/// The maximum number of topology changes in a page.
const PAGE_CHANGES: usize = 100;

/// Handles a coordinator's calls to one partition.
#[derive(Clone)]
pub struct PartitionsHandler {
    executor: Executor,
    namespace: Namespace,
    dispatcher: Arc<Dispatcher>,
    stopping: Shutdown,
}

impl PartitionsHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            namespace: resources.namespace.clone(),
            dispatcher: resources.dispatcher.clone(),
            stopping: resources.stopping.clone(),
        }
    }

    pub async fn sync_topology(
        &self,
        _: &CallContext,
        request: peer::SyncTopologyRequest,
    ) -> Result<peer::SyncTopologyResponse, RequestError> {
        self.check_partition()?;
        let peer::SyncTopologyRequest { changes, read_after, confirm_through, subject } = request;
        let replay = |change| TopologyChange::decode(change).map(|it| Command::ReplayTopologyChange(Box::new(it)));
        let commands: Result<Vec<_>, _> = changes.into_iter().map(replay).collect();
        let mut commands =
            commands.map_err(|error| ErrorReason::Internal.status(format!("bad topology change: {error}")))?;
        if confirm_through > 0 {
            commands.push(Command::ConfirmTopologyChanges(ConfirmTopologyChanges { through: confirm_through }));
        }

        let mut replies = Vec::new();
        if !commands.is_empty() {
            self.executor.commit_all(commands, &mut replies).await?;
        }
        if let Some(Reply::Refused(refusal)) = replies.into_iter().find(|reply| matches!(reply, Reply::Refused(_))) {
            let partition = self.namespace.group_name();
            tracing::error!(partition, %refusal, "a partition cannot apply a topology change, and blocks the later ones");
            return Err(refusal.into());
        }

        let read = self.executor.group().reads().read_rows(Consistency::Linearizable, move |machine, store| {
            let (confirmed, applied) = machine.topology_numbers();
            let is_paused = machine.is_paused();
            let changes = read_after.map_or(Ok(Vec::new()), |after| page(machine, store, after))?;
            let is_subject_pending = subject.map_or(Ok(false), |subject| is_pending(machine, store, &subject))?;
            Ok::<_, StoreError>(peer::SyncTopologyResponse {
                applied,
                confirmed,
                changes,
                is_subject_pending,
                is_paused,
            })
        });
        Ok(read.await??)
    }

    pub async fn await_ready(
        &self,
        _: &CallContext,
        peer::AwaitReadyRequest { queue, wait_ms }: peer::AwaitReadyRequest,
    ) -> Result<peer::AwaitReadyResponse, RequestError> {
        self.check_partition()?;
        let (receive, wait_ms) =
            validate::receive(v1::ReceiveRequest { queue, wait_ms, messages_max: 1, lease_timeout_ms: 0 })?;
        let deadline = Instant::now() + Duration::from_millis(wait_ms);
        let mut tenure = Tenure::current(&self.executor.group().leadership);

        let (queue_id, _) = self.readiness(&receive.queue, Consistency::Linearizable).await?;
        let mut waiter = self.dispatcher.waiter(queue_id);
        loop {
            let (_, is_ready) = self.readiness(&receive.queue, Consistency::Stale).await?;
            if is_ready || Instant::now() >= deadline {
                // This call leases nothing, so the others must learn of the message too.
                if is_ready {
                    waiter.wake_next();
                }
                return Ok(peer::AwaitReadyResponse { is_ready });
            }

            tokio::select! {
                _ = waiter.wait() => {}
                () = tokio::time::sleep_until(deadline) => {}
                () = tenure.ended() => return Err(ProposeError::NotLeader.into()),
                () = self.stopping.draining() => return Err(unavailable("this node is stopping").into()),
            }
        }
    }

    pub async fn get_workload(
        &self,
        _: &CallContext,
        peer::GetWorkloadRequest { queue, lead_time_ms }: peer::GetWorkloadRequest,
    ) -> Result<peer::GetWorkloadResponse, RequestError> {
        self.check_partition()?;
        let clock_ms = self.executor.group().clock.now_ms();
        let name = queue.clone();
        let read =
            self.executor.read_permit(Consistency::Linearizable).await?.read(move |machine, store| {
                machine.workload(store, &name, machine.now_ms().max(clock_ms), lead_time_ms)
            });

        let Workload { waiting, leased, blocked } = read.await??.ok_or(Refusal::QueueNotFound { queue })?;
        Ok(peer::GetWorkloadResponse { waiting, leased, blocked })
    }

    async fn readiness(&self, queue: &str, consistency: Consistency) -> Result<(u64, bool), RequestError> {
        let name = queue.to_owned();
        let readiness = self.executor.group().read(consistency, move |machine| machine.readiness(&name)).await?;
        Ok(readiness.ok_or_else(|| Refusal::QueueNotFound { queue: queue.to_owned() })?)
    }

    /// Clients cannot address a partition, so this also keeps them out.
    fn check_partition(&self) -> Result<(), RequestError> {
        let refusal = || ErrorReason::Unsupported.status("this operation is used only between nodes").into();
        self.namespace.partition().map(drop).ok_or_else(refusal)
    }
}

/// Returns whether a declaration of `subject` may not have reached every partition.
fn is_pending(machine: &Machine, store: &impl StoreRead, subject: &str) -> Result<bool, StoreError> {
    let (confirmed, applied) = machine.topology_numbers();
    for number in (confirmed + 1..=applied).rev() {
        let command = machine.topology_change(store, number)?.and_then(|change| change.command);
        if command.is_some_and(|command| subject_of(&command) == Some(subject)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the name of the object that a command declares. Only such a change makes a later declaration redundant.
fn subject_of(command: &Command) -> Option<&str> {
    match command.unpinned() {
        Command::DeclareQueue(declare) => Some(&declare.queue),
        Command::DeclareExchange(declare) => Some(&declare.exchange),
        Command::Bind(binding) => Some(&binding.exchange),
        Command::DeclareCalendar(declare) => Some(&declare.calendar),
        _ => None,
    }
}

fn page(machine: &Machine, store: &impl StoreRead, after: u64) -> Result<Vec<Bytes>, StoreError> {
    let mut changes: Vec<Bytes> = Vec::new();
    let mut bytes = 0;
    while bytes < PAGE_BYTES
        && changes.len() < PAGE_CHANGES
        && let Some(change) = machine.topology_change(store, after + 1 + changes.len() as u64)?
    {
        bytes += change.encoded_len();
        changes.push(change.encode_to_vec().into());
    }
    Ok(changes)
}
