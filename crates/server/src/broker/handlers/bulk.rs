//! Modifies the messages of a selection in batches.
//!
//! For one queue, each command scans a part of it. For all queues, a search finds the messages, and each command names
//! some of them. The command checks the filter again, because a message may have changed in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use dwell_api::MessageStream;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    Command, Filter, MutateMatching, Mutation, NotRedriven, RedriveMatching, Refusal, Reply, Reschedule, SearchPurpose,
};
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::admission::principal::{fairness_key, on_behalf_of};
use crate::admission::search_pacer::SearchPacer;
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::{Executor, accepted};
use crate::broker::handlers::searcher::Searcher;
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Scope, Selected};
use crate::namespaces::namespace::Namespace;

/// The maximum number of unread progress responses. A bulk operation pauses when this buffer is full, so a slow client
/// delays only its own operation.
const RESPONSES_MAX: usize = 1;

/// Executes requests that recall, reschedule, expire or redrive a selection of messages.
#[derive(Clone)]
pub struct BulkMutator {
    executor: Executor,
    admission: WriteAdmission,
    pacer: SearchPacer,
    namespace: Namespace,
    clock: ClusterClock,
}

enum Action {
    Mutate(Mutation),
    /// Moves messages to the named queue, or back to their origin if the name is empty.
    Redrive(String),
}

impl BulkMutator {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            pacer: resources.in_flight.searches().clone(),
            namespace: resources.namespace.clone(),
            clock: resources.clock.clone(),
        }
    }

    /// Modifies the selected messages, reporting progress after each batch. A dry run only counts them.
    pub(super) fn mutate(
        &self,
        call: &CallContext,
        selection: Option<v1::Selection>,
        mut mutation: Mutation,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let now_ms = self.clock.now_ms();
        let selected = validate::selection(selection, now_ms)?;
        if let Mutation::Reschedule(to) = &mut mutation
            && to.delay_ms > 0
            && !matches!(selected.scope, Scope::Queue(_))
        {
            // The commands share no cursor, so they would each measure the delay from a different time.
            *to = Reschedule { delay_ms: 0, due_at_ms: now_ms + to.delay_ms };
        }
        self.start(call, selected, Action::Mutate(mutation))
    }

    /// Like [`Self::mutate`], but moves the messages to other queues.
    pub(super) fn redrive(
        &self,
        call: &CallContext,
        request: v1::RedriveMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let (selected, to) = validate::redrive(request, self.clock.now_ms())?;
        self.start(call, selected, Action::Redrive(to))
    }

    fn start(
        &self,
        call: &CallContext,
        selected: Selected,
        action: Action,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let Selected { scope, filter, revoke, dry_run } = selected;
        self.check_scope(call, &scope)?;
        if let Scope::Handles { sequences, .. } = &scope {
            call.caller.audit().selected(sequences);
        }
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let (mutator, call, progress) = (self.clone(), call.clone(), v1::MutationProgress::default());
        let mut run = Run { mutator, call, action, filter, revoke, dry_run, progress, unchanged: 0, responses };
        self.executor.group().spawn_serving(on_behalf_of(fairness_key(), async move {
            let result = match scope {
                Scope::Queue(queue) => run.in_queue(&queue, Vec::new()).await,
                Scope::AllQueues => run.in_all_queues().await,
                Scope::Handles { sequences, .. } => run.on_handles(sequences).await,
            };
            if let Err(Stop::Failed(status)) = result {
                run.call.caller.audit().fail(&status);
                // Sending fails only if the client has disconnected.
                let _ = run.responses.send(Err(status)).await;
            }
        }));
        Ok(MessageStream::new(ReceiverStream::new(receiver)))
    }

    fn check_scope(&self, call: &CallContext, scope: &Scope) -> Result<(), RequestError> {
        match scope {
            Scope::AllQueues if call.caller.recall_pattern().is_some_and(|it| it.is_empty()) => {
                Err(call.caller.deny_with("the permission to recall from any queue").into())
            }
            Scope::Handles { namespace: Some(other), .. } if other != self.namespace.name() => {
                let problem = format!("must belong to namespace `{}` (got `{other}`)", self.namespace.name());
                Err(Invalid { field: "handles".into(), problem }.into())
            }
            _ => Ok(()),
        }
    }

    /// Performs a dry run of one batch. Returns the reply that the command would produce if it were committed now.
    async fn count(&self, batch: Batch) -> Result<Reply, RequestError> {
        let permit = self.executor.read_permit(Consistency::Linearizable).await?;
        let clock_ms = self.clock.now_ms();
        let counted = permit.read(move |machine, store| {
            // Use the later of the two times, because either clock may be ahead. In particular, the state machine's
            // clock advances only when log entries are applied.
            let now_ms = machine.now_ms().max(clock_ms);
            match &batch {
                Batch::Mutate(command) => machine.count_matching(store, command, now_ms),
                Batch::Redrive(command) => machine.count_redrive(store, command, now_ms),
            }
        });
        accepted(counted.await??)
    }

    async fn commit(&self, call: &CallContext, batch: Batch) -> Result<Reply, RequestError> {
        let command = match batch {
            Batch::Mutate(command) => Command::MutateMatching(command),
            Batch::Redrive(command) => {
                self.admission.check_redrive()?;
                Command::RedriveMatching(command)
            }
        };
        self.executor.propose(call.pin(scoped_to(&call.principal, command))?).await
    }
}

/// The command that processes the next batch of a bulk operation.
enum Batch {
    Mutate(MutateMatching),
    Redrive(RedriveMatching),
}

/// The reason that a bulk operation ended early.
enum Stop {
    Cancelled,
    Failed(Status),
}

impl From<RequestError> for Stop {
    fn from(error: RequestError) -> Stop {
        Stop::Failed(error.into())
    }
}

/// A bulk operation in progress.
struct Run {
    mutator: BulkMutator,
    call: CallContext,
    action: Action,
    filter: Filter,
    revoke: bool,
    dry_run: bool,
    progress: v1::MutationProgress,
    /// The sum for `progress.unchanged`, which can be negative until a scan ends.
    unchanged: i64,
    responses: mpsc::Sender<Result<v1::MutationProgress, Status>>,
}

impl Run {
    async fn in_all_queues(&mut self) -> Result<(), Stop> {
        let (group, pacer, filter) = (self.mutator.executor.group(), &self.mutator.pacer, self.filter.clone());
        let purpose = match self.action {
            Action::Mutate(Mutation::Recall(_)) if !self.dry_run => SearchPurpose::Remove,
            Action::Mutate(Mutation::Reschedule(_)) if !self.dry_run => SearchPurpose::Reschedule,
            _ => SearchPurpose::Mutate,
        };
        let mut searcher = Searcher::start(group, pacer, &self.call, None, filter, purpose).await?;
        let mut listed = 0;
        while !self.progress.done {
            let (advanced, matches) = searcher.next_batch().await?;
            searcher = advanced;
            self.progress.queues_denied = searcher.denied.count;
            listed += matches.len() as u64;
            self.progress.examined = searcher.search.examined();
            let mut by_queue = BTreeMap::<String, Vec<u64>>::new();
            matches.into_iter().for_each(|found| by_queue.entry(found.queue).or_default().push(found.sequence));
            for (queue, sequences) in by_queue {
                self.in_queue(&queue, ascending(sequences)).await?;
            }
            self.progress.done = searcher.is_done();
            // A match can move before the command that names it is applied.
            let has_escaped =
                searcher.search.has_moved_match() && self.progress.matched + self.progress.unchanged < listed;
            self.progress.may_be_incomplete = searcher.search.may_be_incomplete() || has_escaped;
            self.report().await?;
        }
        Ok(())
    }

    async fn on_handles(&mut self, by_queue: BTreeMap<String, Vec<u64>>) -> Result<(), Stop> {
        for (queue, sequences) in by_queue {
            let sequences = ascending(sequences);
            self.progress.examined += sequences.len() as u64;
            self.in_queue(&queue, sequences).await?;
        }
        let found = self.progress.matched + self.progress.unchanged;
        (self.progress.not_found, self.progress.done) = (self.progress.examined.saturating_sub(found), true);
        self.report().await
    }

    /// Processes the given messages of a queue. If none are given, scans the whole queue and completes the operation.
    async fn in_queue(&mut self, queue: &str, sequences: Vec<u64>) -> Result<(), Stop> {
        let (is_scan, mut next) = (sequences.is_empty(), Some(Bytes::new()));
        let filter = Filter { sequences, ..self.filter.clone() };
        while let Some(cursor) = next {
            if self.responses.is_closed() {
                return Err(Stop::Cancelled);
            }
            let batch = self.batch(queue.to_owned(), filter.clone(), cursor);
            let (before, started) = (self.progress, Instant::now());
            let reply = if self.dry_run {
                self.mutator.count(batch).await
            } else {
                self.mutator.commit(&self.call, batch).await
            };
            next = match reply {
                // The deletion of one queue must not keep the messages of the others from being processed.
                Err(RequestError::Refused(Refusal::QueueNotFound { queue: missing }))
                    if !is_scan && missing == queue =>
                {
                    None
                }
                reply => self.add(queue, reply?, is_scan)?,
            };
            self.progress.done = is_scan && next.is_none();
            let elapsed = started.elapsed();
            self.report().await?;
            // Only the search for matches is paced, so that a purge runs at full speed.
            let examined = self.progress.examined - before.examined;
            let passed_over = examined.saturating_sub(self.progress.mutated - before.mutated);
            if passed_over > 0 && next.is_some() {
                self.mutator.pacer.pause_after(elapsed.mul_f64(passed_over as f64 / examined as f64)).await;
            }
        }
        Ok(())
    }

    fn batch(&self, queue: String, filter: Filter, cursor: Bytes) -> Batch {
        match &self.action {
            Action::Mutate(mutation) => {
                let (revoke, mutation, recall_pattern) =
                    (self.revoke, Some(*mutation), self.call.caller.recall_pattern());
                Batch::Mutate(MutateMatching {
                    queue,
                    filter,
                    revoke,
                    cursor,
                    mutation,
                    recall_pattern,
                    ..Default::default()
                })
            }
            Action::Redrive(to) => {
                Batch::Redrive(RedriveMatching { queue, filter, cursor, to: to.clone(), ..Default::default() })
            }
        }
    }

    /// Adds the counts of a batch to the totals, and returns the cursor of the next batch.
    fn add(&mut self, queue: &str, reply: Reply, is_scan: bool) -> Result<Option<Bytes>, RequestError> {
        let Reply::MutatedMatching { examined, mutated, revoked, leased, unchanged, not_redriven, next } = reply else {
            return Err(RequestError::UnexpectedReply);
        };
        let NotRedriven { without_origin, queue_missing, queue_full, superseded } = not_redriven;
        // Superseded messages are removed instead of moved.
        if !self.dry_run && mutated + superseded > 0 {
            self.call.caller.audit().changed(queue, mutated + superseded);
        }
        self.unchanged += unchanged;
        let progress = &mut self.progress;
        progress.examined += if is_scan { examined } else { 0 };
        progress.matched += mutated + leased + without_origin + queue_missing + queue_full + superseded;
        progress.mutated += if self.dry_run { 0 } else { mutated };
        progress.revoked += if self.dry_run { 0 } else { revoked };
        progress.leased += leased;
        progress.unchanged = u64::try_from(self.unchanged).unwrap_or(0);
        progress.without_origin += without_origin;
        progress.queue_missing += queue_missing;
        progress.queue_full += queue_full;
        progress.superseded += superseded;
        Ok(next)
    }

    async fn report(&self) -> Result<(), Stop> {
        self.call.caller.audit().progress(&self.progress);
        self.responses.send(Ok(self.progress)).await.map_err(|_| Stop::Cancelled)
    }
}

fn ascending(mut sequences: Vec<u64>) -> Vec<u64> {
    sequences.sort_unstable();
    sequences.dedup();
    sequences
}
