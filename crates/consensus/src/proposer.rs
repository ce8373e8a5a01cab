//! Group commit on the leader: batches commands into log entries.
//!
//! Commands are buffered in bounded queues. Callers wait when a queue is full, which applies backpressure to clients. A
//! single task combines all queued commands, up to a limit, into one log entry. Only a few entries may be in flight at
//! a time. While the task waits for them, new commands accumulate for the next batch. Batching therefore adds no
//! latency on an idle node, and produces large batches on a busy one. The exception is commands submitted with
//! `Batching::Linger`, which are delayed briefly so that they can share an entry.

mod batch;
mod pending;
mod fair_queue;
mod pacing;
mod pipeline;
mod tick_limit;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{AdvanceIds, Batch, Command, DetachAll, Partition, Reply};
use dwell_metrics::RegistryExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use prometheus::{Histogram, IntGauge, Registry, exponential_buckets};
use tokio::sync::{RwLock, RwLockWriteGuard, oneshot};
use tokio::time::Instant;

use self::batch::{BatchItem, Batcher, Queues};
use self::fair_queue::Ticket;
use self::pacing::Pacing;
pub use self::pending::{Batching, ProposeError};
use self::pending::{ITEM_WEIGHT, Pending, ReplySender};
pub use self::pipeline::Pipeline;
use self::tick_limit::TickLimit;
use crate::clock::ClusterClock;
use crate::peer::announcements::{Announcements, UnsupportedCommand};
use crate::peer::apply_lag::ApplyLag;
use crate::raft::accepted_loss::AcceptedLoss;
use crate::raft::handle::{Raft, members};
use crate::raft::leadership::since_quorum_ack;
use crate::raft::timers::RaftTimers;
pub use crate::types::FairnessKey;
use crate::types::{Proposal, Replies, TypeConfig};

/// The maximum number of commands waiting in a queue. See [`Queues::new`].
const QUEUE_COMMANDS_MAX: usize = 4096;
/// The maximum number of log entries in flight. A small limit is enough to overlap writing one entry with replicating
/// the previous one. A higher limit would only make batches smaller.
const ENTRIES_IN_FLIGHT_MAX: usize = 3;

/// A handle for submitting commands to a Raft group. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queues: Queues,
    /// The lock used to pause the proposer. Submitting an entry to Raft acquires the read lock, and pausing acquires
    /// the write lock.
    writing: Arc<RwLock<()>>,
    raft: Raft,
    announcements: Announcements,
}

/// A handle for awaiting the reply to a submitted command.
#[derive(Debug)]
pub struct PendingReply(oneshot::Receiver<Result<Reply, ProposeError>>);

impl PendingReply {
    /// Waits until the command is applied.
    pub async fn wait(self) -> Result<Reply, ProposeError> {
        self.0.await.unwrap_or_else(|_| Err(ProposeError::Unknown("the node is stopping".into())))
    }
}

/// The facts that a leader reports to the state machine in its first log entry.
#[derive(Default)]
pub struct Introduction {
    /// An operator's consent to data loss.
    pub accepted_loss: AcceptedLoss,
    /// The partition that the group is, if it is one.
    pub partition: Option<Partition>,
}

impl Proposer {
    /// Starts the task that batches commands into log entries. `announcements` provides the command formats that the
    /// members support, and `apply_lag` the progress of the followers.
    pub fn start(
        raft: Raft,
        timers: RaftTimers,
        clock: ClusterClock,
        announcements: Announcements,
        introduction: Introduction,
        apply_lag: ApplyLag,
        registry: &Registry,
    ) -> Result<Proposer, prometheus::Error> {
        let metrics = Metrics::register(registry)?;
        let (queues, batches) = Queues::new(QUEUE_COMMANDS_MAX);
        let writing = Arc::new(RwLock::new(()));
        let worker = Worker {
            writing: writing.clone(),
            raft: raft.clone(),
            pacing: Pacing::new(raft.clone(), timers.clone(), apply_lag),
            timers,
            clock,
            announcements: announcements.clone(),
            metrics,
            batches,
            tick_limit: TickLimit::default(),
            cooldowns: FuturesUnordered::new(),
            introduced: None,
            introducing: false,
            introduction,
        };
        tokio::spawn(worker.run());
        Ok(Proposer { queues, writing, raft, announcements })
    }

    /// Rejects commands with [`ProposeError::NotLeader`] until the guard is dropped. When this returns, all earlier
    /// entries have been submitted to Raft.
    pub(crate) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.writing.write().await
    }

    /// Submits a command on behalf of the node itself. Waits if the proposal queue is full.
    pub async fn submit(&self, command: Command, batching: Batching) -> PendingReply {
        self.submit_for(FairnessKey::default(), command, batching).await
    }

    /// Submits a command. `key` identifies the submitter for fair queuing. Waits if the queue is full.
    ///
    /// For a given key, publishes are applied in submission order, as are consumer commands. However, a consumer
    /// command can overtake a publish that is still queued.
    ///
    /// If the command may look up messages, [prefetch](crate::raft::reads::Reads::prefetch) first or use a [`Pipeline`].
    pub async fn submit_for(&self, key: FairnessKey, command: Command, batching: Batching) -> PendingReply {
        self.submit_weighted(key, command, batching, 0).await
    }

    /// Like [`Proposer::propose`], but for a command that releases message leases as a side effect. `leases` is an
    /// upper bound on their number. It counts toward the batch size limit, so that fewer such commands share a log
    /// entry.
    pub async fn propose_with_lease_weight(&self, command: Command, leases: usize) -> Result<Reply, ProposeError> {
        self.submit_weighted(FairnessKey::default(), command, Batching::Immediate, leases * ITEM_WEIGHT)
            .await
            .wait()
            .await
    }

    async fn submit_weighted(
        &self,
        key: FairnessKey,
        command: Command,
        batching: Batching,
        more_weight: usize,
    ) -> PendingReply {
        let (reply, receiver) = oneshot::channel();
        self.enqueue(key, command, batching, more_weight, reply).await;
        PendingReply(receiver)
    }

    async fn enqueue(
        &self,
        key: FairnessKey,
        command: Command,
        batching: Batching,
        more_weight: usize,
        reply: ReplySender,
    ) {
        if let Err(error) = self.check_supported(&command) {
            let _ = reply.send(Err(error.into()));
            return;
        }
        let mut pending = Pending::new(command, batching, reply);
        pending.weight += more_weight;
        self.queues.send(key, pending).await;
    }

    /// Returns whether `command_format` is already in use in the group. If so, all members support the format and do
    /// not need to be checked individually.
    pub fn supports_format(&self, command_format: u32) -> bool {
        self.announcements.has_applied(command_format)
    }

    /// Checks that all members support `command`. The check is skipped in the common case where the group has already
    /// applied a command in the same format.
    fn check_supported(&self, command: &Command) -> Result<(), UnsupportedCommand> {
        if self.supports_format(command.format()) {
            return Ok(());
        }
        self.announcements.check(command, members(&self.raft).into_iter().map(|(node_id, _)| node_id))
    }

    /// Submits a command and waits until it is applied.
    pub async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        self.submit(command, Batching::Immediate).await.wait().await
    }
}

type WriteOutcome = Result<ClientWriteResult<TypeConfig>, String>;
type Caller = (ReplySender, Option<Ticket>);
type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;

struct Worker {
    raft: Raft,
    timers: RaftTimers,
    clock: ClusterClock,
    writing: Arc<RwLock<()>>,
    announcements: Announcements,
    metrics: Metrics,
    batches: Batcher,
    pacing: Pacing,
    tick_limit: TickLimit,
    /// Cooldown timers for expensive commands. When a timer expires, it yields the command's [`Ticket`] and cost, which
    /// are then passed back to the fair queue.
    cooldowns: FuturesUnordered<BoxFuture<'static, (Ticket, Option<usize>)>>,
    /// The leader ID (term and node) under which this node last committed its initial log entry. Every new leader must
    /// first commit an entry that starts with [`DetachAll`].
    introduced: Option<LeaderId>,
    /// Whether the new leader's initial entry is in flight. Nothing else is proposed while this flag is set, so that
    /// the entry comes first even if it is retried. Retries happen because a new leader rejects writes until a majority
    /// has responded.
    introducing: bool,
    introduction: Introduction,
}

/// The bookkeeping for an in-flight log entry, including the callers that are waiting for its replies.
struct Waiting {
    callers: Vec<Caller>,
    introduces: Option<LeaderId>,
    /// The command format that the group switches to when the entry is applied, if any.
    adopts: Option<u32>,
    proposed_at: Instant,
}

impl Worker {
    async fn run(mut self) {
        let mut in_flight: FuturesOrdered<_> = FuturesOrdered::new();
        let mut waiting: VecDeque<Waiting> = VecDeque::new();
        loop {
            self.metrics.units.set(self.batches.fair_queue.cost_in_flight() as i64);
            let may_propose = in_flight.len() < ENTRIES_IN_FLIGHT_MAX && !self.introducing;
            let next_batch = async {
                self.pacing.ready().await;
                self.batches.next().await
            };
            tokio::select! {
                Some(outcome) = in_flight.next(), if !in_flight.is_empty() => {
                    if let Some(entry) = waiting.pop_front() {
                        if entry.introduces.is_some() {
                            self.introducing = false;
                            self.introduced = entry.introduces.filter(|_| matches!(outcome, Ok(Ok(_))));
                        }
                        // Record the new command format before replying, so that the callers' next requests can use it.
                        if let (Some(format), Ok(Ok(_))) = (entry.adopts, &outcome) {
                            self.announcements.record_applied(format);
                        }
                        let replies = into_replies(outcome, entry.callers.len());
                        if replies.is_ok() {
                            self.tick_limit.record_round(entry.proposed_at.elapsed());
                        }
                        self.answer(entry.callers, replies);
                    }
                }
                Some((ticket, cost)) = self.cooldowns.next(), if !self.cooldowns.is_empty() => self.batches.fair_queue.end(ticket, cost),
                batch = next_batch, if may_propose => {
                    let Some(mut batch) = batch else { return };
                    self.limit_ticks(&mut batch);
                    self.metrics.waiting.set(self.batches.waiting() as i64);
                    if let Some((write, entry)) = self.propose(batch).await {
                        self.pacing.record_entry();
                        in_flight.push_back(write);
                        waiting.push_back(entry);
                    }
                }
            }
        }
    }

    /// Sends each reply to its caller, and frees the command's capacity in the fair queue. Callers do not free the
    /// capacity themselves, because a command still runs if its caller is cancelled.
    fn answer(&mut self, callers: Vec<Caller>, replies: Result<Replies, ProposeError>) {
        let mut answer = |(sender, ticket): Caller, reply: Result<Reply, ProposeError>, cost: Option<usize>| {
            if let Some(ticket) = ticket {
                let applied = cost.zip(reply.as_ref().ok());
                match applied.and_then(|(cost, reply)| self.batches.fair_queue.cooldown_after(&ticket, cost, reply)) {
                    Some(delay) => self.cooldowns.push(tokio::time::sleep(delay).map(move |()| (ticket, cost)).boxed()),
                    None => self.batches.fair_queue.end(ticket, cost),
                }
            }
            // Sending fails only if the caller has stopped waiting.
            let _ = sender.send(reply);
        };
        match replies {
            Ok(replies) => callers
                .into_iter()
                .zip(replies)
                .for_each(|(caller, (reply, cost))| answer(caller, Ok(reply), Some(cost))),
            Err(error) => callers.into_iter().for_each(|caller| answer(caller, Err(error.clone()), None)),
        }
    }

    /// Sets the limit of the ticks in `batch`.
    fn limit_ticks(&mut self, batch: &mut [BatchItem]) {
        self.tick_limit.record_entry(batch.iter().map(|(pending, _)| pending));
        for (pending, _) in batch {
            if let Command::Release(release) = &mut pending.command
                && let Some(limit) = self.tick_limit.current()
            {
                release.limit = limit;
            }
        }
    }

    async fn propose(
        &mut self,
        batch: Vec<BatchItem>,
    ) -> Option<(impl Future<Output = WriteOutcome> + use<>, Waiting)> {
        let (commands, callers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|(pending, ticket)| (pending.command, (pending.reply, ticket))).unzip();
        let (Ok(leader), Ok(_writing)) = (self.raft.as_leader(), self.writing.clone().try_read_owned()) else {
            self.answer(callers, Err(ProposeError::NotLeader));
            return None;
        };
        self.timers.mark_changed();
        self.renew_lease().await;
        let Some(stamp) = self.clock.stamp().await else {
            self.answer(callers, Err(ProposeError::TimeUnknown));
            return None;
        };
        let leader_id = *leader.leader_id();
        let introduces = (self.introduced != Some(leader_id)).then_some(leader_id);
        self.introducing = introduces.is_some();
        let adopts = introduces.and_then(|_| self.announcements.format_to_adopt(&self.raft));
        let initial_commands =
            if self.introducing { self.initial_commands(leader_id.term, adopts) } else { Vec::new() };
        let skipped = initial_commands.len();

        self.metrics.commands.observe(commands.len() as f64);
        let commands = initial_commands.into_iter().chain(commands);
        let payload = Batch::encode(stamp, commands);
        self.metrics.bytes.observe(payload.len() as f64);

        let (responder, complete) = ProgressResponder::complete_only();
        let raft = self.raft.clone();
        let proposed_at = Instant::now();
        let write =
            raft.write(Proposal::new(payload)).with_leader(leader.to_committed_leader_id()).responder(responder).await;
        let outcome = async move {
            write.map_err(|fatal| fatal.to_string())?;
            let mut result = complete.await.map_err(|_| "the node is stopping".to_string())?;
            if let Ok(response) = &mut result {
                response.data.drain(..skipped.min(response.data.len()));
            }
            Ok(result)
        };
        Some((outcome, Waiting { callers, introduces, adopts, proposed_at }))
    }

    /// Renews a namespace's leader lease if it has expired or will expire soon. This is needed because openraft rejects
    /// writes without a valid lease, and an idle leader stops sending the heartbeats that would normally renew it.
    async fn renew_lease(&mut self) {
        if !self.announcements.is_namespace() {
            return;
        }
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let silence = since_quorum_ack(&self.raft.metrics().borrow_watched());
        if silence.is_none_or(|silence| silence > lease * 3 / 4) {
            // Ignore the error. If a majority does not respond, the next write fails and reports the error to its
            // callers.
            let _ = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        }
    }

    /// Returns the commands that a new leader puts at the start of its first log entry.
    fn initial_commands(&self, term: u64, format: Option<u32>) -> Vec<Command> {
        // It is safe to detach all consumers. Their streams were connected to the previous leader, and any `Attach`
        // command sent to this leader comes later in the log.
        let detach_all = Command::DetachAll(DetachAll {});
        let advance_ids = Command::AdvanceIds(AdvanceIds {
            wall_ms: self.clock.agreed_ms().unwrap_or_else(|| self.clock.wall_ms()),
            term,
            loss_accepted_in_term: self.introduction.accepted_loss.term(),
            partition: self.introduction.partition,
        });
        [detach_all, advance_ids].into_iter().chain(format.map(Command::adopt_format)).collect()
    }
}

/// Converts the outcome of a write into replies, checking that there is exactly one per command.
fn into_replies(outcome: WriteOutcome, commands: usize) -> Result<Replies, ProposeError> {
    match outcome {
        Ok(Ok(response)) if response.data.len() == commands => Ok(response.data),
        Ok(Ok(response)) => {
            Err(ProposeError::Unknown(format!("{} replies to {commands} commands", response.data.len())))
        }
        Ok(Err(openraft::errors::ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
        Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
        Err(reason) => Err(ProposeError::Unknown(reason)),
    }
}

struct Metrics {
    commands: Histogram,
    bytes: Histogram,
    waiting: IntGauge,
    units: IntGauge,
}

impl Metrics {
    fn register(registry: &Registry) -> Result<Metrics, prometheus::Error> {
        let commands = registry.histogram(
            "dwell_proposal_commands",
            "Number of commands per log entry proposed by this node as a leader, across all its replicas.",
            exponential_buckets(1.0, 2.0, 11)?,
        )?;
        let bytes = registry.histogram(
            "dwell_proposal_bytes",
            "Encoded size in bytes of the commands in each log entry proposed by this node as a leader, across all \
             its replicas.",
            exponential_buckets(64.0, 4.0, 10)?,
        )?;
        let waiting = registry.gauge(
            "dwell_proposal_queue",
            "Number of commands waiting on the leader to be batched into a log entry, summed over this node's \
             replicas. Each replica queues up to 4096 consumer commands. Other commands are limited to 4096 per user \
             and 8192 in total.",
        )?;
        let units = registry.gauge(
            "dwell_routing_cost_in_flight",
            "Estimated cost of in-flight commands that route messages through exchanges, apply filters or fire \
             schedules, summed over this node's replicas. One cost unit is one step of matching a binding, about \
             100 ns.",
        )?;
        Ok(Metrics { commands, bytes, waiting, units })
    }
}
