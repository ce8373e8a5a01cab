//! From commands to log entries: the leader's group commit.
//!
//! Commands wait in bounded queues, and callers wait for room in them: that is the backpressure that reaches
//! the clients. One task takes all that wait at the moment, up to a limit, as one log entry. A few entries may
//! be under way at a time; while they are, the next batch grows. So an idle node adds no wait, and a busy one
//! writes large batches. Only a command that is in no hurry waits for a moment, so that it need not have an entry
//! of its own.

mod batch;
mod pending;
mod turns;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Batch, Command, DetachAll, FORMAT_OF_RUNS, Identify, Reply};
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use prometheus::{Histogram, HistogramOpts, IntGauge, Registry, exponential_buckets};
use tokio::sync::{RwLock, RwLockWriteGuard, oneshot};

use self::batch::{Batches, Queues, Taken};
pub use self::pending::{Hurry, Party, ProposeError};
use self::pending::{ITEM_WEIGHT, Pending, ReplySender};
use self::turns::Turn;
use crate::announcements::{Announcements, NotUnderstood, members};
use crate::clock::ClusterClock;
use crate::leadership::silence_of_majority;
use crate::rest::Rest;
use crate::types::{Proposal, Raft, Replies, TypeConfig};

/// Commands that may wait for a batch: see [`Queues::new`].
const QUEUE_COMMANDS_MAX: usize = 4096;
/// Log entries under way at a time. Two let one be written while the one before is being replicated; more
/// only make the batches smaller.
const ENTRIES_IN_FLIGHT_MAX: usize = 3;

/// Where commands go in; cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queues: Queues,
    /// Held shared while an entry is handed to Raft, and exclusively to pause.
    writing: Arc<RwLock<()>>,
    raft: Raft,
    announcements: Announcements,
}

/// A reply that is still to come.
#[derive(Debug)]
pub struct PendingReply(oneshot::Receiver<Result<Reply, ProposeError>>);

impl PendingReply {
    /// Waits until the command is applied.
    pub async fn wait(self) -> Result<Reply, ProposeError> {
        self.0.await.unwrap_or_else(|_| Err(ProposeError::Unknown("the node is stopping".into())))
    }
}

impl Proposer {
    /// Starts the task that makes log entries. `announcements` tell which commands the members understand.
    pub fn start(
        raft: Raft,
        rest: Rest,
        clock: ClusterClock,
        announcements: Announcements,
        registry: &Registry,
    ) -> Result<Proposer, prometheus::Error> {
        let metrics = Metrics::register(registry)?;
        let (queues, batches) = Queues::new(QUEUE_COMMANDS_MAX);
        let writing = Arc::new(RwLock::new(()));
        let worker = Worker {
            writing: writing.clone(),
            raft: raft.clone(),
            rest,
            clock,
            announcements: announcements.clone(),
            metrics,
            batches,
            resting: FuturesUnordered::new(),
            introduced: None,
            introducing: false,
        };
        tokio::spawn(worker.run());
        Ok(Proposer { queues, writing, raft, announcements })
    }

    /// Refuses commands with [`ProposeError::NotLeader`] until the guard is dropped. All earlier entries have reached Raft.
    pub(crate) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.writing.write().await
    }

    /// Hands a command over as the node's own, waiting for room.
    pub async fn submit(&self, command: Command, hurry: Hurry) -> PendingReply {
        self.submit_for(Party::default(), command, hurry).await
    }

    /// Hands a command over, waiting for room. What a party publishes is applied in the order of its calls, and so is what it
    /// does as a consumer; but the latter goes before the former where both wait.
    pub async fn submit_for(&self, party: Party, command: Command, hurry: Hurry) -> PendingReply {
        self.submit_weighed(party, command, hurry, 0).await
    }

    /// As [`Proposer::propose`], of a command that ends up to so many leases without naming them: fewer such share a log entry.
    pub async fn propose_ending(&self, command: Command, leases: usize) -> Result<Reply, ProposeError> {
        self.submit_weighed(Party::default(), command, Hurry::Now, leases * ITEM_WEIGHT).await.wait().await
    }

    async fn submit_weighed(&self, party: Party, command: Command, hurry: Hurry, more_weight: usize) -> PendingReply {
        let (reply, receiver) = oneshot::channel();
        if let Err(error) = self.check_understood(&command) {
            let _ = reply.send(Err(error.into()));
            return PendingReply(receiver);
        }
        let mut pending = Pending::new(command, hurry, reply);
        pending.weight += more_weight;
        self.queues.send(party, pending).await;
        PendingReply(receiver)
    }

    /// Whether the state shows that all members understand commands of this format: then they need not be asked.
    pub fn understands(&self, command_format: u32) -> bool {
        self.announcements.has_applied(command_format)
    }

    /// True if all members are known to understand a command like this one, by the state or by what they have said.
    pub fn is_understood(&self, alike: &Command) -> bool {
        self.check_understood(alike).is_ok()
    }

    /// True if a member has said that it is too old for a command like this one.
    pub fn is_too_new(&self, alike: &Command) -> bool {
        self.check_understood(alike).is_err_and(|refused| refused.announcement.is_some())
    }

    /// Commands of formats that were applied before, which are nearly all, need no look at the members.
    fn check_understood(&self, command: &Command) -> Result<(), NotUnderstood> {
        if self.understands(command.format()) {
            return Ok(());
        }
        self.announcements.check(command, members(&self.raft).into_iter().map(|(node_id, _)| node_id))
    }

    /// Hands a command over and waits until it is applied.
    pub async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        self.submit(command, Hurry::Now).await.wait().await
    }
}

type WriteOutcome = Result<ClientWriteResult<TypeConfig>, String>;
type Caller = (ReplySender, Option<Turn>);
type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;

struct Worker {
    raft: Raft,
    rest: Rest,
    clock: ClusterClock,
    writing: Arc<RwLock<()>>,
    announcements: Announcements,
    metrics: Metrics,
    batches: Batches,
    /// Turns that end when their party has rested, with their costs.
    resting: FuturesUnordered<BoxFuture<'static, (Turn, Option<usize>)>>,
    /// The leadership whose first entry was committed: it began with [`DetachAll`].
    introduced: Option<LeaderId>,
    /// Such an entry is under way. It may be refused, as a new leader does until a majority has answered it, and
    /// is proposed again then; nothing may come before it.
    introducing: bool,
}

/// Who waits for an entry under way, and the leadership that it introduces, if it does.
struct Waiting {
    callers: Vec<Caller>,
    introduces: Option<LeaderId>,
    /// The format that it adopts.
    adopts: Option<u32>,
}

impl Worker {
    async fn run(mut self) {
        let mut in_flight: FuturesOrdered<_> = FuturesOrdered::new();
        let mut waiting: VecDeque<Waiting> = VecDeque::new();
        loop {
            self.metrics.looks.set(self.batches.turns.looks_under_way() as i64);
            let may_propose = in_flight.len() < ENTRIES_IN_FLIGHT_MAX && !self.introducing;
            tokio::select! {
                Some(outcome) = in_flight.next(), if !in_flight.is_empty() => {
                    if let Some(entry) = waiting.pop_front() {
                        if entry.introduces.is_some() {
                            self.introducing = false;
                            self.introduced = entry.introduces.filter(|_| matches!(outcome, Ok(Ok(_))));
                        }
                        // Before anybody is answered: whoever calls next is to be served by that format.
                        if let (Some(format), Ok(Ok(_))) = (entry.adopts, &outcome) {
                            self.announcements.record_applied(format);
                        }
                        let replies = replies_of(outcome, entry.callers.len());
                        self.answer(entry.callers, replies);
                    }
                }
                Some((turn, cost)) = self.resting.next(), if !self.resting.is_empty() => self.batches.turns.end(turn, cost),
                batch = self.batches.next(), if may_propose => {
                    let Some(batch) = batch else { return };
                    self.metrics.waiting.set(self.batches.waiting() as i64);
                    if let Some((write, entry)) = self.propose(batch).await {
                        in_flight.push_back(write);
                        waiting.push_back(entry);
                    }
                }
            }
        }
    }

    /// Turns end here, and not with their callers: who gives a call up has had its work done all the same.
    fn answer(&mut self, callers: Vec<Caller>, replies: Result<Replies, ProposeError>) {
        let mut answer = |(sender, turn): Caller, reply: Result<Reply, ProposeError>, cost: Option<usize>| {
            if let Some(turn) = turn {
                let applied = cost.zip(reply.as_ref().ok());
                match applied.and_then(|(cost, reply)| self.batches.turns.rest_after(&turn, cost, reply)) {
                    Some(rest) => self.resting.push(tokio::time::sleep(rest).map(move |()| (turn, cost)).boxed()),
                    None => self.batches.turns.end(turn, cost),
                }
            }
            // Whoever does not wait any more has no use for the reply.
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

    async fn propose(&mut self, batch: Vec<Taken>) -> Option<(impl Future<Output = WriteOutcome> + use<>, Waiting)> {
        let (commands, callers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|(pending, turn)| (pending.command, (pending.reply, turn))).unzip();
        let (Ok(leader), Ok(_writing)) = (self.raft.as_leader(), self.writing.clone().try_read_owned()) else {
            self.answer(callers, Err(ProposeError::NotLeader));
            return None;
        };
        self.rest.stir();
        self.renew_lease().await;
        let Some(stamp) = self.clock.stamp().await else {
            self.answer(callers, Err(ProposeError::TimeUnknown));
            return None;
        };
        let leader_id = *leader.leader_id();
        let introduces = (self.introduced != Some(leader_id)).then_some(leader_id);
        self.introducing = introduces.is_some();
        let adopts = introduces.and_then(|_| self.announcements.format_to_adopt(&self.raft));
        let introduction = if self.introducing { Worker::introduction(adopts) } else { Vec::new() };
        let skipped = introduction.len();

        self.metrics.commands.observe(commands.len() as f64);
        let commands = introduction.into_iter().chain(commands);
        let payload = match self.announcements.has_applied(FORMAT_OF_RUNS) {
            true => Batch::encode_compact(stamp, commands),
            false => Batch::encode(stamp, commands),
        };
        self.metrics.bytes.observe(payload.len() as f64);

        let (responder, complete) = ProgressResponder::complete_only();
        let raft = self.raft.clone();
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
        Some((outcome, Waiting { callers, introduces, adopts }))
    }

    /// openraft takes no entry without a lease, and nothing renews that of a leader without heartbeats that has had no entries.
    async fn renew_lease(&mut self) {
        if !self.announcements.is_of_namespace() {
            return;
        }
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let silence = silence_of_majority(&self.raft.metrics().borrow_watched());
        if silence.is_none_or(|silence| silence > lease * 3 / 4) {
            // If no majority answers, the entry is refused, and its callers are told.
            let _ = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        }
    }

    /// What a leader's first entry begins with.
    fn introduction(format: Option<u32>) -> Vec<Command> {
        // It has no streams: whoever was attached to the one before is not any more, and whoever attaches from now on comes
        // later in the log.
        let mut commands = vec![Command::DetachAll(DetachAll {})];
        // Or the first commands of a new cluster would be applied by the rules of the oldest version.
        commands.extend(format.map(|format| Command::Identify(Identify { format, ..Identify::default() })));
        commands
    }
}

/// One for each of so many commands.
fn replies_of(outcome: WriteOutcome, commands: usize) -> Result<Replies, ProposeError> {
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
    looks: IntGauge,
}

impl Metrics {
    fn register(registry: &Registry) -> Result<Metrics, prometheus::Error> {
        let commands = Histogram::with_opts(
            HistogramOpts::new("dwell_proposal_commands", "Commands of one log entry.")
                .buckets(exponential_buckets(1.0, 2.0, 11)?),
        )?;
        let bytes = Histogram::with_opts(
            HistogramOpts::new("dwell_proposal_bytes", "Encoded size of one log entry's commands.")
                .buckets(exponential_buckets(64.0, 4.0, 10)?),
        )?;
        let waiting = IntGauge::new("dwell_proposal_queue", "Commands waiting to become part of a log entry.")?;
        let looks = IntGauge::new(
            "dwell_routing_work_under_way",
            "What commands under way may cost that exchanges or filters decide, in looks at bindings.",
        )?;
        registry.register(Box::new(looks.clone()))?;
        registry.register(Box::new(commands.clone()))?;
        registry.register(Box::new(bytes.clone()))?;
        registry.register(Box::new(waiting.clone()))?;
        Ok(Metrics { commands, bytes, waiting, looks })
    }
}
