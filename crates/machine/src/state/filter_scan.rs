//! A resumable scan for the messages in a queue that match a filter. Used by bulk operations and their dry runs.
//!
//! The scan reads the index of each state in turn, in bounded batches that each return a cursor. That keeps the messages
//! in order, and reads nothing outside the selected states and due times. A message that moves forward through the
//! states is met later. One that moves backward between two batches could be missed, so the scan watches for such moves,
//! and asks its caller to finish with a search.

use std::hash::Hasher as _;

use bytes::{BufMut, Bytes, BytesMut};
use siphasher::sip::SipHasher13;

use super::contents::{Contents, Entry, IndexRow, matches_filter};
use super::messages::{self, Located, MessageState};
use super::meta::Meta;
use super::mutation_rules::{Change, Context, Operation, Request, Skip};
use super::queue::Queue;
use super::queues::Queues;
use super::versions::Replacements;
use crate::command::{Filter, MoveMatching, MutateMatching, Mutation, Reschedule};
use crate::record::MutationOutcome;
use crate::refusal::Refusal;
use crate::reply::{BulkCounts, Reply, ScanStart};
use crate::store::{RecordKey, RowKey, StoreRead, StoreResult, key};

/// The number of index entries to read at a time.
const PAGE: usize = 250;

/// The messages that a scan is currently visiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The ready members of groups. A reschedule that postpones them meets them before the scheduled members, so that
    /// they stay ahead.
    ReadyInGroups,
    State(MessageState),
    /// The messages in [`Filter::sequences`]. This phase replaces all others.
    Listed,
}

/// The phases in order. A cursor holds an index into this list.
const PHASES: [Phase; 7] = [
    Phase::ReadyInGroups,
    Phase::State(MessageState::Scheduled),
    Phase::State(MessageState::Ready),
    Phase::State(MessageState::Leased),
    Phase::State(MessageState::Retained),
    Phase::State(MessageState::Failed),
    Phase::Listed,
];

/// The position of a scan.
#[derive(Debug, Clone)]
struct Cursor {
    phase: usize,
    /// Delays are relative to the start. Newer messages are skipped, which guarantees that the scan terminates.
    start: ScanStart,
    /// The value of [`FilterScan::moves`] at the end of the previous batch.
    moves: Option<u64>,
    may_have_missed: bool,
    /// The key at which the current phase resumes. Empty at the start of a phase.
    from: Bytes,
}

impl Cursor {
    /// Decodes the cursor given in a command. An empty cursor starts a new scan at `start`.
    fn resume(given: &Bytes, queue_id: u64, start: ScanStart) -> Result<Cursor, Refusal> {
        if given.is_empty() {
            return Ok(Cursor { phase: 0, start, moves: None, may_have_missed: false, from: Bytes::new() });
        }
        let is_ours = |cursor: &Cursor| cursor.from.is_empty() || cursor.from.starts_with(&key::id(queue_id));
        Cursor::decode(given).filter(is_ours).ok_or(Refusal::BadCursor)
    }

    fn encode(&self, moves: u64) -> Bytes {
        let mut buffer = BytesMut::with_capacity(26 + self.from.len());
        buffer.put_u8(self.phase as u8);
        buffer.put_u8(self.may_have_missed.into());
        buffer.put_u64(self.start.at_ms);
        buffer.put_u64(self.start.last_sequence);
        buffer.put_u64(moves);
        buffer.put_slice(&self.from);
        buffer.freeze()
    }

    fn decode(text: &Bytes) -> Option<Cursor> {
        let phase = Some(usize::from(*text.first()?)).filter(|phase| *phase < PHASES.len())?;
        let (at_ms, last_sequence) = key::parse_message(text.get(2..18)?)?;
        let moves = Some(u64::from_be_bytes(text.get(18..26)?.try_into().ok()?));
        let start = ScanStart { at_ms, last_sequence };
        Some(Cursor { phase, start, moves, may_have_missed: text[1] != 0, from: text.slice(26..) })
    }
}

/// A message that a scan has yet to examine.
pub(crate) enum Candidate {
    Indexed(IndexRow),
    Listed(RowKey),
}

impl Candidate {
    pub fn key(&self) -> &RowKey {
        match self {
            Candidate::Indexed(IndexRow { key, .. }) | Candidate::Listed(key) => key,
        }
    }
}

/// The result of examining one message.
pub(crate) enum Visit {
    /// The message does not match, or has been counted as skipped or unchanged.
    Passed,
    Change(Change),
    /// The operation cannot continue. The cursor stays before the message.
    Refused(Refusal),
}

/// A resumable scan that searches a queue for messages matching a filter. Each instance processes one batch.
pub(crate) struct FilterScan<'a> {
    pub request: Request<'a>,
    pub counts: BulkCounts,
    filter: &'a Filter,
    cursor: Cursor,
    is_dry_run: bool,
    /// See [`Contents::holding_queues`].
    holdings: Vec<u64>,
}

impl<'a> FilterScan<'a> {
    /// Starts or resumes a bulk mutation.
    pub fn mutation(queues: &Queues, meta: &Meta, now_ms: u64, command: &'a MutateMatching) -> Result<Self, Refusal> {
        let queue_id = queues.resolve(&command.queue)?;
        let mut mutation = command.mutation.ok_or(Refusal::NothingToDo)?;
        let cursor = Cursor::resume(&command.cursor, queue_id, start(meta, now_ms))?;
        if let Mutation::Reschedule(to) = &mut mutation {
            // Measure the delay from the start of the scan, so that all batches set the same due time.
            *to = Reschedule { delay_ms: 0, due_at_ms: to.due_ms(cursor.start.at_ms).max(1) };
        }
        let operation = Operation::Mutate(mutation);
        let recall_pattern = command.recall_pattern.as_deref();
        let request = Request { queue_id, operation, revoke: command.revoke, recall_pattern };
        Ok(FilterScan {
            request,
            counts: BulkCounts::default(),
            filter: &command.filter,
            cursor,
            is_dry_run: false,
            holdings: Vec::new(),
        })
    }

    /// Starts or resumes a move.
    pub fn moving(queues: &Queues, meta: &Meta, now_ms: u64, command: &'a MoveMatching) -> Result<Self, Refusal> {
        let queue_id = queues.resolve(&command.queue)?;
        let target = Some(queues.resolve(&command.to)?).filter(|id| *id != queue_id).ok_or(Refusal::NothingToDo)?;
        let cursor = Cursor::resume(&command.cursor, queue_id, start(meta, now_ms))?;
        let request = Request { queue_id, operation: Operation::Move(target), revoke: false, recall_pattern: None };
        Ok(FilterScan {
            request,
            counts: BulkCounts::default(),
            filter: &command.filter,
            cursor,
            is_dry_run: false,
            holdings: Vec::new(),
        })
    }

    /// Returns a scan whose changes will not be applied.
    pub fn dry_run(self) -> Self {
        FilterScan { is_dry_run: true, ..self }
    }

    /// Returns whether the scan meets the members of each group in the order of their positions.
    pub fn is_ordered(&self) -> bool {
        self.filter.sequences.is_empty()
    }

    /// Returns whether the operation applies to a queue's messages in `state`.
    fn includes(&self, queue: &Queue, state: MessageState) -> bool {
        if self.request.is_retry() && !state.is_parked() && !queue.has_dead_letters() {
            return false;
        }
        let Filter { scheduled, ready, leased, retained, failed, .. } = *self.filter;
        let is_any = !self.filter.names_a_state();
        let covers_parked =
            matches!(self.request.operation, Operation::Mutate(Mutation::Recall(_) | Mutation::Retry(_)));
        match state {
            MessageState::Scheduled => scheduled || is_any,
            MessageState::Ready => ready || is_any,
            MessageState::Leased => leased || is_any,
            MessageState::Retained => retained || is_any && covers_parked,
            MessageState::Failed => failed || is_any && covers_parked,
        }
    }

    /// Returns a number that changes whenever a selected message may have moved from ahead of the cursor to behind it,
    /// or may have been replaced.
    fn moves(&self, contents: Contents<'_>) -> u64 {
        let queue = contents.queue();
        let includes = |state| self.includes(queue, state);
        let is_parked = includes(MessageState::Retained) || includes(MessageState::Failed);
        let is_scheduled = includes(MessageState::Scheduled);
        let kinds = [is_scheduled, includes(MessageState::Ready), includes(MessageState::Leased), is_parked];
        let spans_states = kinds.into_iter().filter(|is_included| *is_included).count() > 1;
        if !self.is_ordered() {
            return 0;
        }
        // Within one state, only a scheduled message changes its place. A purge does not follow individual jobs.
        if !spans_states && !is_scheduled {
            let follows_jobs = includes(MessageState::Ready) && self.filter.has_content_condition();
            return if follows_jobs { queue.totals.replaced } else { 0 };
        }
        // In a sum, the counters of an exchange that is unbound could cancel out an increase of the others.
        let mut hasher = SipHasher13::new();
        let mut add = |number: u64| hasher.write(&number.to_be_bytes());
        add(queue.reschedules + queue.totals.replaced + if spans_states { queue.totals.returned } else { 0 });
        for holding in contents.all_holding_queues().map(|id| &contents.queues[id]) {
            add(holding.id);
            add(holding.reschedules + holding.totals.replaced + holding.totals.routed);
        }
        hasher.finish()
    }

    /// Starts a batch.
    pub fn begin(&mut self, contents: Contents<'_>) {
        self.holdings = contents.holding_queues();
        let has_moved = self.cursor.moves.is_some_and(|moves| moves != self.moves(contents));
        let is_watching = self.is_ordered() && self.includes(contents.queue(), MessageState::Scheduled);
        // A dead letter whose routing is deferred is in no index, and may yet be retained.
        let queue = contents.queue();
        let may_retain = self.is_ordered() && self.includes(queue, MessageState::Retained) && queue.has_deferred();
        self.cursor.may_have_missed |= has_moved || may_retain || is_watching && contents.has_arrivals();
    }

    /// Returns the next page of messages to examine, or `None` at the end of the scan.
    pub fn next_page(&mut self, store: &impl StoreRead, contents: Contents<'_>) -> StoreResult<Option<Vec<Candidate>>> {
        loop {
            let page = self.read_page(store, contents)?;
            if !page.is_empty() {
                return Ok(Some(page));
            }
            if self.cursor.phase + 1 == PHASES.len() {
                return Ok(None);
            }
            self.cursor.phase += 1;
            self.cursor.from = Bytes::new();
        }
    }

    fn read_page(&self, store: &impl StoreRead, contents: Contents<'_>) -> StoreResult<Vec<Candidate>> {
        let queue = contents.queue();
        let from = &self.cursor.from;
        let postpones = self.request.reschedule().is_some_and(|to| to.due_at_ms > self.cursor.start.at_ms);
        let rows = match PHASES[self.cursor.phase] {
            Phase::Listed => {
                let keys = self.filter.sequences.iter().map(|sequence| key::message(queue.id, *sequence));
                let remaining = keys.filter(|it| it[..] >= from[..]).take(PAGE);
                return Ok(remaining.map(|it| Candidate::Listed(it[..].into())).collect());
            }
            _ if !self.is_ordered() => Vec::new(),
            Phase::ReadyInGroups
                if postpones
                    && !self.is_dry_run
                    && self.includes(queue, MessageState::Ready)
                    && self.includes(queue, MessageState::Scheduled) =>
            {
                let rows = queue.ready.scan_waiting(store, from, PAGE)?.into_iter();
                rows.map(|row| IndexRow::new(queue.id, MessageState::Ready, row)).collect::<StoreResult<_>>()?
            }
            Phase::State(state) if self.includes(queue, state) => {
                contents.scan(store, state, self.filter, from, PAGE)?
            }
            Phase::ReadyInGroups | Phase::State(_) => Vec::new(),
        };
        Ok(rows.into_iter().map(Candidate::Indexed).collect())
    }

    /// Examines one message, and advances the cursor past it.
    pub fn visit(
        &mut self,
        context: &mut Context<'_, impl StoreRead>,
        contents: Contents<'_>,
        candidate: Candidate,
    ) -> StoreResult<Visit> {
        let from = std::mem::replace(&mut self.cursor.from, key::successor(candidate.key()));
        self.counts.examined += 1;
        let Some(entry) = self.matching_entry(context, contents, candidate)? else { return Ok(Visit::Passed) };
        let decision = self.request.decide(context, &entry)?;
        let is_unchanged = decision.as_ref().is_ok_and(|change| self.is_unchanged(&change.found, context.now_ms));
        let skipped = &mut self.counts.skipped;
        match decision {
            Ok(_) if is_unchanged => self.counts.unchanged += 1,
            Ok(change) if !change.replacements.is_empty() => return self.visit_replaced(context, change),
            Ok(change) => return Ok(Visit::Change(change)),
            Err(Skip::InDelayQueue) => {
                self.cursor.from = from;
                self.counts.examined -= 1;
                return Ok(Visit::Refused(Refusal::InDelayQueue { queue: contents.queue().name.clone() }));
            }
            Err(Skip::NotFailed) => {}
            Err(Skip::Held(holding)) => {
                skipped.held += 1;
                self.counts.holding_queues.insert(contents.queues[holding].name.clone());
            }
            Err(Skip::Leased) => skipped.leased += 1,
            Err(Skip::Failed) => skipped.failed += 1,
            Err(Skip::Expired) => skipped.expired += 1,
            Err(Skip::Superseded) => skipped.superseded += 1,
            Err(Skip::QueueMissing(_)) => skipped.queue_missing += 1,
            Err(Skip::QueueFull(_)) => skipped.queue_full += 1,
        }
        Ok(Visit::Passed)
    }

    /// Examines the recall of a held message whose job lives on in newer messages. It counts as they do, and is skipped
    /// if they stay to run in its place. A scan of the holding queue itself never skips it, so a purge empties that queue.
    fn visit_replaced(&mut self, context: &mut Context<'_, impl StoreRead>, change: Change) -> StoreResult<Visit> {
        let mut may_be_received = change.found.ticket.may_be_received();
        let mut destinations_that_run_it = 0;
        for Replacements { queue_id, stored, has_received_one } in change.replacements.iter().flatten() {
            let mut stays = false;
            for found in stored {
                stays |= !self.also_recalls(context, *queue_id, found)?;
                may_be_received |= found.state == MessageState::Leased || found.ticket.may_be_received();
            }
            may_be_received |= *has_received_one || stays;
            destinations_that_run_it += usize::from(stays);
        }
        let scans_holding_queue = self.is_ordered() && change.queue_id == self.request.queue_id;
        if destinations_that_run_it == change.replacements.len() && !scans_holding_queue {
            self.counts.skipped.superseded += 1;
            return Ok(Visit::Passed);
        }
        self.counts.retries_cancelled += u64::from(may_be_received);
        Ok(Visit::Change(change))
    }

    /// Returns whether the recall to which this scan belongs will remove a message of the given queue.
    fn also_recalls(
        &self,
        context: &mut Context<'_, impl StoreRead>,
        queue_id: u64,
        found: &Located,
    ) -> StoreResult<bool> {
        let queue = &context.queues[queue_id];
        let sequence = found.position.sequence;
        let is_here = queue_id == self.request.queue_id;
        let is_in_reach = if self.is_ordered() {
            is_here && sequence <= self.cursor.start.last_sequence
        } else if self.filter.has_content_condition() {
            // A search has listed the messages, and lists its other matches in further commands.
            is_here || context.patterns.allows(self.request.recall_pattern, &queue.name)
        } else {
            is_here && self.filter.sequences.contains(&sequence)
        };
        Ok(is_in_reach
            && self.includes(queue, found.state)
            && (self.request.revoke || found.state != MessageState::Leased)
            && matches_filter(context.store, queue, self.filter, found, context.bytes_read)?)
    }

    fn matching_entry(
        &self,
        context: &mut Context<'_, impl StoreRead>,
        contents: Contents<'_>,
        candidate: Candidate,
    ) -> StoreResult<Option<Entry>> {
        let queue = contents.queue();
        let entry = match candidate {
            Candidate::Indexed(row) => contents.read(context.store, row, context.bytes_read)?,
            Candidate::Listed(key) => {
                contents.get(context.store, &self.holdings, RecordKey::parse(&key)?.sequence, context.bytes_read)?
            }
        };
        let is_selected = |entry: &Entry| {
            let is_failed_job = matches!(entry, Entry::Own(found) if found.can_retry());
            entry.stored(queue.id).1.position.sequence <= self.cursor.start.last_sequence
                && self.includes(queue, entry.state())
                && (is_failed_job || !self.request.is_retry())
        };
        match entry.filter(is_selected) {
            Some(entry) if entry.matches(context.store, queue, self.filter, context.bytes_read)? => Ok(Some(entry)),
            _ => Ok(None),
        }
    }

    /// Returns whether a message already has the new due time. The scan would otherwise meet it again and again.
    fn is_unchanged(&self, found: &Located, now_ms: u64) -> bool {
        let Some(to) = self.request.reschedule() else { return false };
        match found.state {
            // A due message of a group can remain scheduled until the overdue ones before it are released.
            MessageState::Scheduled if found.ticket.group != 0 && found.position.due_at_ms <= now_ms => {
                to.due_at_ms <= now_ms
            }
            MessageState::Scheduled => found.position.due_at_ms == to.due_at_ms,
            MessageState::Ready => to.due_at_ms <= now_ms,
            MessageState::Leased | MessageState::Retained | MessageState::Failed => false,
        }
    }

    /// Counts a change that had the given outcome.
    pub fn count(&mut self, outcome: MutationOutcome) {
        if outcome == MutationOutcome::Replaced && self.request.reschedule().is_some() {
            self.counts.skipped.superseded += 1;
            return;
        }
        self.counts.mutated += 1;
        self.counts.revoked += u64::from(outcome == MutationOutcome::Revoked);
        self.counts.retries_cancelled += u64::from(outcome == MutationOutcome::RetryCancelled);
        self.counts.failed_removed += u64::from(outcome == MutationOutcome::Failed);
    }

    /// Keeps a message of `source` that has just been rescheduled from also being counted as unchanged, if the scan will
    /// meet it again. `page_end` is the last key of the current page.
    pub fn discount_revisit(
        &mut self,
        store: &impl StoreRead,
        contents: Contents<'_>,
        source: u64,
        sequence: u64,
        page_end: &[u8],
    ) -> StoreResult<()> {
        let Some(found) = messages::locate(store, &contents.queues[source], sequence)? else { return Ok(()) };
        let phase = PHASES.iter().position(|phase| *phase == Phase::State(found.state)).unwrap_or(0);
        let is_ahead = match found.state {
            MessageState::Scheduled if phase == self.cursor.phase => {
                key::due(contents.queue_id, found.position.ranked(found.ticket.rank_offset))[..] > *page_end
            }
            _ => phase > self.cursor.phase,
        };
        let is_selected =
            self.includes(contents.queue(), found.state) && self.filter.matches_due_time(found.position.due_at_ms);
        self.counts.unchanged -= i64::from(is_ahead && is_selected);
        Ok(())
    }

    /// Finishes this batch of the scan and returns the reply.
    pub fn reply(self, contents: Contents<'_>, has_more: bool) -> Reply {
        let next = has_more.then(|| self.cursor.encode(self.moves(contents)));
        let rescan = self.cursor.may_have_missed.then_some(self.cursor.start);
        Reply::MutatedMatching { counts: Box::new(self.counts), next, rescan }
    }
}

fn start(meta: &Meta, now_ms: u64) -> ScanStart {
    ScanStart { at_ms: now_ms, last_sequence: meta.row().last_sequence }
}
