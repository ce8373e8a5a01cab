//! Modifies the messages of a selection in batches.
//!
//! For one queue, each command scans a part of it. For all queues, a search finds the messages, and each command names
//! some of them. The command checks the filter again, because a message may have changed in between. A search also
//! finishes a scan during which messages have moved, and a scan precedes it where groups must stay in order.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use bytes::Bytes;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    BulkCounts, Command, DryRun, Filter, ForgetHistory, MoveMatching, MutateMatching, Mutation, Refusal, Reply,
    Reschedule, ScanStart, SearchPurpose,
};
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::admission::principal::{fairness_key, on_behalf_of};
use crate::admission::search_pacer::SearchPacer;
use crate::auth::Requirement;
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::convert::signed;
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::{Executor, accepted};
use crate::broker::handlers::forget;
use crate::broker::handlers::searcher::{Purpose, Searcher};
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Change, Scope, Selected};
use crate::namespaces::namespace::Namespace;

/// The maximum number of unread progress responses. A bulk operation pauses when this buffer is full, so a slow client
/// delays only its own operation.
const RESPONSES_MAX: usize = 1;
/// The maximum number of holding queues that a response names.
const HOLDING_NAMES_MAX: usize = 20;
/// The number of queues in which an ID is forgotten between two responses.
const FORGOTTEN_QUEUES_MAX: usize = 100;

/// Executes requests that recall, reschedule, expire, retry or move a selection of messages.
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
    /// Moves messages to the named queue.
    Move(String),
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
        let selected = match mutation {
            Mutation::Retry(_) => validate::retried(selection, now_ms)?,
            _ => validate::selection(selection, now_ms)?,
        };
        if !matches!(mutation, Mutation::Recall(_)) {
            validate::keeps_history("selection", selected.forget_history)?;
        }
        if let Mutation::Reschedule(to) = &mut mutation
            && to.delay_ms > 0
            && !matches!(selected.scope, Scope::Queue(_))
        {
            // The commands share no cursor, so they would each measure the delay from a different time.
            *to = Reschedule { delay_ms: 0, due_at_ms: now_ms + to.delay_ms };
        }
        self.start(call, selected, Action::Mutate(mutation), 0)
    }

    /// Like [`Self::mutate`], but first applies the calendar of a reschedule, so that all batches set the same due time.
    pub(super) async fn reschedule(
        &self,
        call: &CallContext,
        selection: Option<v1::Selection>,
        Change { mutation, calendar }: Change,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let (Mutation::Reschedule(to), Some(timing)) = (mutation, calendar) else {
            return self.mutate(call, selection, mutation);
        };
        let selected = validate::selection(selection, self.clock.now_ms())?;
        validate::keeps_history("selection", selected.forget_history)?;

        let permit = self.executor.read_permit(Consistency::Linearizable).await?;
        let clock_ms = self.clock.now_ms();
        let computed =
            permit.read(move |machine, _| machine.calendar_due_time(&timing, to, machine.now_ms().max(clock_ms)));
        let due_at_ms = computed.await?.map_err(RequestError::Refused)?;

        let mutation = Mutation::Reschedule(Reschedule { delay_ms: 0, due_at_ms });
        self.start(call, selected, Action::Mutate(mutation), due_at_ms)
    }

    /// Like [`Self::mutate`], but moves the messages to another queue.
    pub(super) fn move_messages(
        &self,
        call: &CallContext,
        request: v1::MoveMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let (selected, to) = validate::moved(request, self.clock.now_ms())?;
        self.start(call, selected, Action::Move(to), 0)
    }

    fn start(
        &self,
        call: &CallContext,
        selected: Selected,
        action: Action,
        calendar_due_ms: u64,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let Selected { scope, filter, revoke, dry_run, probes_content, forget_history } = selected;
        self.check_scope(call, &scope, probes_content)?;
        if let Scope::Handles { sequences, .. } = &scope {
            call.caller.audit().selected(sequences);
        }
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let mut run = Run {
            mutator: self.clone(),
            call: call.clone(),
            action,
            filter,
            probes_content,
            forgets_history: forget_history && !dry_run,
            revoke,
            dry_run: dry_run.then(DryRun::default),
            progress: v1::MutationProgress { due_at_ms: signed(calendar_due_ms), ..Default::default() },
            unchanged: 0,
            scanned: BTreeSet::new(),
            refusal: None,
            responses,
        };
        self.executor.group().spawn_serving(on_behalf_of(fairness_key(), async move {
            let result = match scope {
                // A scan does not tell which messages it has removed.
                Scope::Queue(queue) if run.forgets_history => run.by_search(Some(queue)).await,
                Scope::Queue(queue) => run.in_queue(&queue).await,
                Scope::AllQueues => run.by_search(None).await,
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

    fn check_scope(&self, call: &CallContext, scope: &Scope, probes_content: bool) -> Result<(), RequestError> {
        match scope {
            Scope::AllQueues if call.caller.recall_pattern().is_some_and(|it| it.is_empty()) => {
                Err(call.caller.deny_with("the permission to recall from any queue").into())
            }
            Scope::AllQueues if probes_content && !call.caller.meets_for_some_name(&Requirement::Browse("")) => {
                Err(call.caller.deny_with("the permission to browse any queue, which this filter needs").into())
            }
            Scope::Handles { namespace: Some(other), .. } if other != self.namespace.name() => {
                let problem = format!("must belong to namespace `{}` (got `{other}`)", self.namespace.name());
                Err(Invalid { field: "handles".into(), problem }.into())
            }
            _ => Ok(()),
        }
    }

    /// Performs a dry run of one batch. Returns the reply that the command would produce if it were committed now.
    async fn count(&self, dry_run: &mut DryRun, batch: Batch) -> Result<Reply, RequestError> {
        let permit = self.executor.read_permit(Consistency::Linearizable).await?;
        let clock_ms = self.clock.now_ms();
        let mut state = take(dry_run);
        let counted = permit.read(move |machine, store| {
            // Use the later of the two times, because either clock may be ahead. In particular, the state machine's
            // clock advances only when log entries are applied.
            let now_ms = machine.now_ms().max(clock_ms);
            let reply = match &batch {
                Batch::Mutate(command) => state.count_mutation(machine, store, command, now_ms),
                Batch::Move(command) => state.count_move(machine, store, command, now_ms),
            };
            (state, reply)
        });
        let (state, reply) = counted.await?;
        *dry_run = state;
        accepted(reply?)
    }

    async fn commit(&self, call: &CallContext, batch: Batch) -> Result<Reply, RequestError> {
        if matches!(batch, Batch::Move(_) | Batch::Mutate(MutateMatching { mutation: Some(Mutation::Retry(_)), .. })) {
            self.admission.check_move()?;
        }
        let command = match batch {
            Batch::Mutate(command) => Command::MutateMatching(command),
            Batch::Move(command) => Command::MoveMatching(command),
        };
        self.executor.propose(call.pin(scoped_to(&call.principal, command))?).await
    }
}

/// The command that processes the next batch of a bulk operation.
enum Batch {
    Mutate(MutateMatching),
    Move(MoveMatching),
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
    probes_content: bool,
    forgets_history: bool,
    revoke: bool,
    /// `None` unless this is a dry run.
    dry_run: Option<DryRun>,
    progress: v1::MutationProgress,
    /// The sum for `progress.unchanged`, which can be negative until a scan ends.
    unchanged: i64,
    /// The queues that have been scanned.
    scanned: BTreeSet<String>,
    /// The first refusal by a delay queue. The operation fails with it after it has processed the other queues.
    refusal: Option<Refusal>,
    responses: mpsc::Sender<Result<v1::MutationProgress, Status>>,
}

/// The rest of a scan, according to the reply to a batch.
struct Continuation {
    next: Option<Bytes>,
    rescan: Option<ScanStart>,
}

impl Run {
    async fn in_queue(&mut self, queue: &str) -> Result<(), Stop> {
        // A search reads every record anyway, so a scan that does too can stop. But only a scan keeps groups in order.
        let is_reschedule = matches!(self.action, Action::Mutate(Mutation::Reschedule(_)));
        let yields_to_search = self.filter.has_content_condition() && !is_reschedule;
        self.scanned.insert(queue.to_owned());
        let mut cursor = Bytes::new();
        loop {
            let examined_before = self.progress.examined;
            let mutated_before = self.progress.mutated;
            let started = Instant::now();
            let reply = self.run_batch(queue, self.filter.clone(), cursor).await??;
            let Continuation { next, rescan } = self.add(queue, reply, true)?;
            let elapsed = started.elapsed();
            self.progress.done = next.is_none() && rescan.is_none();
            self.report().await?;
            cursor = match (next, rescan) {
                (None, None) => return Ok(()),
                (None, Some(start)) => return self.rescan(queue, start).await,
                (Some(_), Some(start)) if yields_to_search => return self.rescan(queue, start).await,
                (Some(next), _) => next,
            };
            // Only the search for matches is paced, so that a purge runs at full speed.
            let examined = self.progress.examined - examined_before;
            let passed_over = examined.saturating_sub(self.progress.mutated - mutated_before);
            if passed_over > 0 {
                self.mutator.pacer.pause_after(elapsed.mul_f64(passed_over as f64 / examined as f64)).await;
            }
        }
    }

    /// Finishes a scan that may have missed messages. The search also finds those that the scan has skipped, so they are
    /// counted again.
    async fn rescan(&mut self, queue: &str, start: ScanStart) -> Result<(), Stop> {
        let v1::MutationProgress { examined, mutated, revoked, retries_cancelled, failed_removed, .. } = self.progress;
        let changed =
            v1::MutationProgress { mutated, revoked, retries_cancelled, failed_removed, ..Default::default() };
        self.progress =
            v1::MutationProgress { examined, matched: mutated, due_at_ms: self.progress.due_at_ms, ..changed };
        self.unchanged = 0;
        self.dry_run = self.dry_run.as_ref().map(|_| DryRun::default());
        if let Action::Mutate(Mutation::Reschedule(to)) = &mut self.action {
            *to = Reschedule { delay_ms: 0, due_at_ms: to.due_ms(start.at_ms) };
            // The messages that the scan has rescheduled now have the new due time.
            if self.filter.matches_due_time(to.due_at_ms) {
                self.unchanged = -mutated.cast_signed();
            }
        }
        let BulkMutator { executor, pacer, .. } = &self.mutator;
        let slot = pacer.wait_for_slot(self.call.principal.clone()).await;
        let queue = Some(queue.to_owned());
        let filter = self.filter.clone();
        let mut searcher =
            Searcher::start_in(slot, executor.group(), pacer, &self.call, queue, filter, self.purpose()).await?;
        searcher.search.limit_to(start);
        self.on_matches(searcher).await?;
        self.finish().await
    }

    /// Processes the matches in one queue or in all queues.
    async fn by_search(&mut self, queue: Option<String>) -> Result<(), Stop> {
        let BulkMutator { executor, pacer, .. } = &self.mutator;
        let filter = self.filter.clone();
        let searcher = Searcher::start(executor.group(), pacer, &self.call, queue.clone(), filter, self.purpose());
        self.on_matches(searcher.await?).await?;
        // A search finds only stored messages, but an ID also selects the jobs that have finished or were replaced.
        if let Some(id) = validate::sole_id(&self.filter).filter(|_| self.forgets_history) {
            let jobs = ForgetHistory { message_id: id.to_owned(), ..Default::default() };
            match queue {
                Some(queue) => {
                    forget::finished(&self.mutator.executor, &self.call.caller, ForgetHistory { queue, ..jobs })
                        .await?;
                }
                None => self.forget_in_all_queues(jobs).await?,
            }
        }
        self.finish().await
    }

    /// Deletes the history of `jobs` in each permitted queue. Even an empty queue counts as denied, because of its history.
    async fn forget_in_all_queues(&mut self, jobs: ForgetHistory) -> Result<(), Stop> {
        let mut after = None::<String>;
        let mut denied = 0;
        loop {
            let permit = self.mutator.executor.read_permit(Consistency::Stale).await.map_err(RequestError::from)?;
            let page = permit.read(move |machine, _| machine.queues("", after.as_deref(), FORGOTTEN_QUEUES_MAX));
            let names: Vec<_> = page.await.map_err(RequestError::from)?.into_iter().map(|queue| queue.name).collect();
            for queue in &names {
                if self.call.caller.meets(&Requirement::Recall(queue)) {
                    let jobs = ForgetHistory { queue: queue.clone(), ..jobs.clone() };
                    forget::finished(&self.mutator.executor, &self.call.caller, jobs).await?;
                } else if self.call.caller.meets(&Requirement::List(queue)) {
                    denied += 1;
                }
            }
            self.progress.queues_denied = self.progress.queues_denied.max(denied);
            if names.len() < FORGOTTEN_QUEUES_MAX {
                return Ok(());
            }
            after = names.last().cloned();
            self.report().await?;
        }
    }

    fn purpose(&self) -> Purpose {
        let kind = match self.action {
            Action::Mutate(Mutation::Recall(_)) if self.dry_run.is_none() => SearchPurpose::Remove,
            Action::Mutate(Mutation::Retry(_)) => SearchPurpose::Retry,
            _ => SearchPurpose::Mutate,
        };
        Purpose { kind, probes_content: self.probes_content }
    }

    /// Processes the matches of a search.
    async fn on_matches(&mut self, mut searcher: Searcher) -> Result<(), Stop> {
        let examined_before = self.progress.examined;
        let mut unaccounted = 0;
        loop {
            let (advanced, matches) = searcher.next_batch().await?;
            searcher = advanced;
            self.progress.queues_denied = searcher.denied.count;
            self.progress.examined = examined_before + searcher.search.examined();
            let mut by_queue = BTreeMap::<String, Vec<u64>>::new();
            for found in matches {
                if found.has_group {
                    self.reschedule_in_order(&found.queue).await?;
                }
                by_queue.entry(found.queue).or_default().push(found.sequence);
            }
            for (queue, sequences) in by_queue {
                unaccounted += self.on_listed(&queue, ascending(sequences)).await?;
            }
            // A match can move before the command that names it is applied.
            let has_escaped = searcher.search.has_moved_match() && unaccounted > 0;
            self.progress.may_be_incomplete = searcher.search.may_be_incomplete() || has_escaped;
            if searcher.is_done() {
                return Ok(());
            }
            self.report().await?;
        }
    }

    /// Reschedules the matches in a queue by a scan, once, because a search does not find a group's members in order.
    async fn reschedule_in_order(&mut self, queue: &str) -> Result<(), Stop> {
        let Action::Mutate(Mutation::Reschedule(to)) = self.action else { return Ok(()) };
        if self.dry_run.is_some() || !self.scanned.insert(queue.to_owned()) {
            return Ok(());
        }
        let still_matches = self.filter.matches_due_time(to.due_ms(self.mutator.clock.now_ms()));
        // The search will count the skipped messages, and may take the changed ones for unchanged.
        let keep_changes = |counts: &mut BulkCounts| {
            counts.skipped = Default::default();
            counts.holding_queues.clear();
            counts.unchanged = if still_matches { -counts.mutated.cast_signed() } else { 0 };
        };
        self.run_batches(queue, self.filter.clone(), keep_changes).await
    }

    async fn on_handles(&mut self, by_queue: BTreeMap<String, Vec<u64>>) -> Result<(), Stop> {
        for (queue, sequences) in by_queue {
            let sequences = ascending(sequences);
            self.progress.examined += sequences.len() as u64;
            self.progress.not_found += self.on_listed(&queue, sequences).await?;
        }
        self.finish().await
    }

    /// Processes the given messages of a queue. Returns the number of those that are gone or do not match.
    async fn on_listed(&mut self, queue: &str, sequences: Vec<u64>) -> Result<u64, Stop> {
        let accounted = |run: &Run| run.progress.matched.cast_signed() + run.unchanged;
        let expected = accounted(self) + sequences.len() as i64;
        let jobs = self.forgets_history.then(|| ForgetHistory {
            queue: queue.to_owned(),
            sequences: sequences.clone(),
            ..Default::default()
        });
        let executor = self.mutator.executor.clone();
        let caller = self.call.caller.clone();
        let filter = Filter { sequences, ..self.filter.clone() };
        forget::around(&executor, &caller, jobs, self.run_batches(queue, filter, |_| {})).await?;
        if self.refusal.is_some() {
            // The refused messages are not gone.
            return Ok(0);
        }
        Ok(u64::try_from(expected - accounted(self)).unwrap_or(0))
    }

    /// Runs all batches for a filter in one of several queues. `adjust` can change their counts before they are added.
    async fn run_batches(&mut self, queue: &str, filter: Filter, adjust: impl Fn(&mut BulkCounts)) -> Result<(), Stop> {
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            next = match self.run_batch(queue, filter.clone(), cursor).await? {
                // The deletion of one queue must not keep the messages of the others from being processed.
                Err(RequestError::Refused(Refusal::QueueNotFound { queue: missing })) if missing == queue => None,
                Err(RequestError::Refused(refusal @ Refusal::InDelayQueue { .. })) => {
                    self.refusal.get_or_insert(refusal);
                    None
                }
                mut reply => {
                    if let Ok(Reply::MutatedMatching { counts, .. }) = &mut reply {
                        adjust(counts);
                    }
                    self.add(queue, reply?, false)?.next
                }
            };
            self.report().await?;
        }
        Ok(())
    }

    /// Commits or counts one batch, unless the client has gone.
    async fn run_batch(
        &mut self,
        queue: &str,
        filter: Filter,
        cursor: Bytes,
    ) -> Result<Result<Reply, RequestError>, Stop> {
        if self.responses.is_closed() {
            return Err(Stop::Cancelled);
        }
        let queue = queue.to_owned();
        let batch = match &self.action {
            Action::Mutate(mutation) => Batch::Mutate(MutateMatching {
                queue,
                filter,
                revoke: self.revoke,
                cursor,
                mutation: Some(*mutation),
                recall_pattern: self.call.caller.recall_pattern(),
                ..Default::default()
            }),
            Action::Move(to) => {
                Batch::Move(MoveMatching { queue, filter, cursor, to: to.clone(), ..Default::default() })
            }
        };
        Ok(match &mut self.dry_run {
            Some(dry_run) => self.mutator.count(dry_run, batch).await,
            None => self.mutator.commit(&self.call, batch).await,
        })
    }

    /// Adds the counts of a batch to the totals.
    fn add(&mut self, queue: &str, reply: Reply, is_scan: bool) -> Result<Continuation, RequestError> {
        let Reply::MutatedMatching { counts, next, rescan } = reply else { return Err(RequestError::UnexpectedReply) };
        let BulkCounts { examined, mutated, skipped, .. } = *counts;
        let progress = &mut self.progress;
        if self.dry_run.is_none() {
            progress.mutated += mutated;
            progress.revoked += counts.revoked;
            progress.retries_cancelled += counts.retries_cancelled;
            progress.failed_removed += counts.failed_removed;
            // A reschedule ends a superseded message.
            let is_reschedule = matches!(self.action, Action::Mutate(Mutation::Reschedule(_)));
            let changed = mutated + if is_reschedule { skipped.superseded } else { 0 };
            if changed > 0 {
                self.call.caller.audit().changed(queue, changed);
            }
        }
        self.unchanged += counts.unchanged;
        progress.unchanged = u64::try_from(self.unchanged).unwrap_or(0);
        progress.examined += if is_scan { examined } else { 0 };
        progress.matched += mutated + skipped.total();
        progress.skipped += skipped.total();
        progress.leased += skipped.leased;
        progress.held += skipped.held;
        progress.failed += skipped.failed;
        progress.expired += skipped.expired;
        progress.queue_missing += skipped.queue_missing;
        progress.queue_full += skipped.queue_full;
        progress.superseded += skipped.superseded;
        let names = counts.holding_queues.into_iter().chain(take(&mut progress.holding_queues));
        progress.holding_queues = BTreeSet::from_iter(names).into_iter().take(HOLDING_NAMES_MAX).collect();
        Ok(Continuation { next, rescan })
    }

    async fn finish(&mut self) -> Result<(), Stop> {
        self.progress.done = true;
        self.report().await
    }

    async fn report(&self) -> Result<(), Stop> {
        if let Some(refusal) = self.refusal.as_ref().filter(|_| self.progress.done) {
            return Err(RequestError::Refused(refusal.clone()).into());
        }
        self.call.caller.audit().progress(&self.progress);
        self.responses.send(Ok(self.progress.clone())).await.map_err(|_| Stop::Cancelled)
    }
}

fn ascending(mut sequences: Vec<u64>) -> Vec<u64> {
    sequences.sort_unstable();
    sequences.dedup();
    sequences
}
