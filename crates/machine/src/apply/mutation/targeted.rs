//! Recalls, reschedules, expires or retries specific messages, identified by sequence number or by message ID.

use std::collections::BTreeMap;

use super::action::{self, Rank};
use crate::apply::error::ApplyResult;
use crate::apply::publish::idempotence;
use crate::apply::step::Step;
use crate::command::{CalendarTiming, Mutate, MutateById, Mutation, Reschedule};
use crate::limits::{
    COPIED_BYTES_MAX, ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, HOLDING_QUEUES_MAX, MUTATE_BYTES_MAX, MUTATE_HANDLES_MAX,
};
use crate::record::{EndingKind, EndingRecord, HeldMessages, IdDigest, MutationOutcome, QueueKind};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::mutation_rules::{Operation, Request, Reserved, Skip};
use crate::state::{Entry, Hints, IdPage, id_index, message_records, messages};
use crate::store::{Store, StoreResult, key};

/// The results of a request.
#[derive(Default)]
struct Results {
    outcomes: Vec<(u64, MutationOutcome)>,
    /// By holding queue, the messages with the outcome [`MutationOutcome::Held`].
    held: BTreeMap<String, Vec<u64>>,
}

impl Results {
    fn into_reply(self, due_at_ms: u64, has_more: bool) -> Reply {
        let held = self.held.into_iter().map(|(holding_queue, sequences)| HeldMessages { holding_queue, sequences });
        Reply::Mutated { outcomes: self.outcomes, held: held.collect(), due_at_ms, has_more, duplicate: false }
    }
}

/// Changes the messages with the given sequence numbers.
pub fn by_handle(step: &mut Step<'_, impl Store>, command: Mutate) -> ApplyResult {
    idempotence::once(step, command.producer, is_publish_reply, |step| {
        let (mutation, due_at_ms) = with_calendar(step, command.mutation, command.calendar.as_deref())?;
        let request = request(step, &command.queue, mutation, command.revoke, &command.recall_pattern)?;
        let hints = Hints::new(step.contents(request.queue_id).holding_queues());
        let reads_held = !hints.holdings.is_empty() || step.queues[request.queue_id].kind() == QueueKind::Holding;
        if reads_held || can_be_refused(step, &request) {
            let excess = check(step, &request, &hints, &command.sequences, COPIED_BYTES_MAX as u64)?;
            if let Some(Excess { bytes_read, .. }) = excess {
                return Err(Refusal::HandlesTooLarge { bytes: bytes_read, limit: COPIED_BYTES_MAX }.into());
            }
        }
        let mut results = mutate(step, &request, &hints, &command.sequences, false)?;
        report_routed(step, request.queue_id, &mut results.outcomes)?;
        Ok(results.into_reply(due_at_ms, false))
    })
}

/// Changes the messages with the given message ID. If no such message is still in the queue, reports what happened to
/// earlier messages with that ID.
pub fn by_id(step: &mut Step<'_, impl Store>, command: MutateById) -> ApplyResult {
    idempotence::once(step, command.producer, is_publish_reply, |step| {
        let (mutation, due_at_ms) = with_calendar(step, command.mutation, command.calendar.as_deref())?;
        let request = request(step, &command.queue, mutation, command.revoke, &command.recall_pattern)?;
        let queue_id = request.queue_id;
        let hash = key::hash(&command.message_id);
        let mut page = match request.is_retry() {
            true => find_failed_jobs(step, queue_id, hash, command.after)?,
            false => find_current(step, queue_id, &command.message_id, command.after)?,
        };
        step.budget.charge_matches(page.sequences.len(), usize::try_from(page.bytes_read).unwrap_or(usize::MAX));
        if page.is_truncated && page.sequences.is_empty() {
            return Err(Refusal::TooManyHeldWithId { queue: command.queue.clone() }.into());
        }
        let represented = find_represented(step, &request, &page)?;
        remove_collisions(step, queue_id, &command.message_id, &mut page)?;
        // The retry of one job also reads other failed jobs with its ID.
        let bytes_max = if request.is_retry() { MUTATE_BYTES_MAX } else { u64::MAX };
        if can_be_refused(step, &request)
            && let Some(Excess { checked, .. }) = check(step, &request, &page.hints, &page.sequences, bytes_max)?
        {
            page.sequences.truncate(checked);
            page.has_more = true;
        }
        let is_recall = matches!(command.mutation, Some(Mutation::Recall(_)));
        let may_be_running = is_recall && !page.sequences.is_empty() && has_lost_lease(step, queue_id, hash)?;
        let mut results = mutate(step, &request, &page.hints, &page.sequences, may_be_running)?;
        let outcomes = &mut results.outcomes;
        // The caller wants to know what became of the replacement.
        outcomes.retain(|it| it.1 != MutationOutcome::Replaced || !represented.contains(&it.0));
        if is_recall && !page.has_more && outcomes.iter().all(|it| it.1 == MutationOutcome::Replaced) {
            outcomes.clear();
        }
        if outcomes.is_empty() && !page.has_more && !request.is_retry() {
            *outcomes = past_outcomes(step, queue_id, hash, command.after)?;
        }
        if outcomes.is_empty() {
            // The client could mistake an empty list of outcomes for success.
            let may_be_forgotten = step.queues[queue_id].outcomes.has_evicted() && !request.is_retry();
            outcomes.push((0, if may_be_forgotten { MutationOutcome::Gone } else { MutationOutcome::Unknown }));
        }
        Ok(results.into_reply(due_at_ms, page.has_more))
    })
}

/// Applies a calendar to a reschedule. Also returns the resulting due time, or 0 without a calendar.
fn with_calendar(
    step: &Step<'_, impl Store>,
    mutation: Option<Mutation>,
    calendar: Option<&CalendarTiming>,
) -> Result<(Option<Mutation>, u64), Refusal> {
    let (Some(Mutation::Reschedule(to)), Some(timing)) = (mutation, calendar) else { return Ok((mutation, 0)) };
    let now_ms = step.clock.now_ms();
    let due_at_ms = step.calendars.due_time(timing, to.due_ms(now_ms), now_ms, step.tzdb.database())?;
    Ok((Some(Mutation::Reschedule(Reschedule { delay_ms: 0, due_at_ms })), due_at_ms))
}

fn request<'a>(
    step: &Step<'_, impl Store>,
    queue: &str,
    mutation: Option<Mutation>,
    revoke: bool,
    recall_pattern: &'a Option<String>,
) -> Result<Request<'a>, Refusal> {
    let queue_id = step.queues.resolve(queue)?;
    let operation = Operation::Mutate(mutation.ok_or(Refusal::NothingToDo)?);
    Ok(Request { queue_id, operation, revoke, recall_pattern: recall_pattern.as_deref() })
}

/// Returns a page of the messages that answer for an ID. An ID need not be unique, so a failed message no longer does
/// once the ID has been used again, unless that message has failed too.
fn find_current(step: &mut Step<'_, impl Store>, queue_id: u64, message_id: &str, after: u64) -> StoreResult<IdPage> {
    let mut page = step.contents(queue_id).with_id(step.store, message_id, after)?;
    let queue = &step.queues[queue_id];
    let hash = key::hash(message_id);
    let failed = step.contents(queue_id).failed_with_id(step.store, hash, after)?;
    if !failed.is_empty() && !page.has_more {
        let log = step.scratch.outcomes.read(step.store, queue_id, &queue.outcomes)?;
        let ended = log.iter().filter(|it| it.message_id == hash && it.kind() != EndingKind::Discarded);
        // A retained dead letter can have an outcome of its own.
        let ended = ended.map(|it| it.sequence).filter(|sequence| !failed.contains(sequence));
        let newest = ended.chain(page.sequences.last().copied()).fold(after, u64::max);
        page.merge(step.contents(queue_id).failed_with_id(step.store, hash, newest)?);
    }
    Ok(page)
}

/// Returns a page of the failed jobs with an ID. Their size is bounded, because a retry rewrites dead letters.
fn find_failed_jobs(step: &Step<'_, impl Store>, queue_id: u64, hash: u64, after: u64) -> StoreResult<IdPage> {
    let contents = step.contents(queue_id);
    let queue = contents.queue();
    let mut page = IdPage::default();
    if queue.has_dead_letters() {
        let candidates = id_index::scan(step.store, queue, hash, after, MUTATE_HANDLES_MAX + 1)?;
        for &sequence in candidates.iter().take(MUTATE_HANDLES_MAX) {
            let found = messages::locate(step.store, queue, sequence)?;
            page.sequences.extend(found.filter(|found| found.can_retry()).map(|_| sequence));
        }
        // A client resumes after the last result, so it would request an empty page forever.
        page.has_more = candidates.len() > MUTATE_HANDLES_MAX && !page.sequences.is_empty();
    }
    page.merge(contents.failed_with_id(step.store, hash, after)?);
    let mut bytes = 0;
    for (index, &sequence) in page.sequences.iter().enumerate() {
        if bytes >= MUTATE_BYTES_MAX {
            page.sequences.truncate(index);
            page.has_more = true;
            break;
        }
        bytes += messages::locate(step.store, queue, sequence)?.map_or(0, |found| found.ticket.read_bytes());
    }
    Ok(page)
}

/// Returns the held messages of a page for which their replacements on that page answer completely.
fn find_represented(step: &mut Step<'_, impl Store>, request: &Request<'_>, page: &IdPage) -> StoreResult<Vec<u64>> {
    let reserved = Reserved::default();
    let mut bytes_read = 0;
    let mut represented = Vec::new();
    let (_, mut context) = step.decision_context(request.queue_id, &reserved, &mut bytes_read);
    for (&sequence, entry) in &page.entries {
        if let [Some(it)] = &request.replacements(&mut context, entry)?[..]
            && !it.has_received_one
            && !it.stored.is_empty()
            && it.stored.iter().all(|found| page.sequences.contains(&found.position.sequence))
        {
            represented.push(sequence);
        }
    }
    step.budget.charge_matches(0, usize::try_from(bytes_read).unwrap_or(usize::MAX));
    Ok(represented)
}

/// Removes the messages from a page that share only the hash of their ID.
fn remove_collisions(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    message_id: &str,
    page: &mut IdPage,
) -> StoreResult<()> {
    let digest = IdDigest::of(message_id);
    for sequence in std::mem::take(&mut page.sequences) {
        let has_id = if page.entries.remove(&sequence).is_some() {
            true
        } else if let Some(id_row) = page.hints.id_row(sequence) {
            id_row.digest() == digest
        } else {
            let message = message_records::find(step.store, queue_id, sequence)?;
            step.budget.charge_matches(0, message.as_ref().map_or(0, |message| message.content.size()));
            message.is_some_and(|message| message.content.message_id == message_id)
        };
        page.sequences.extend(has_id.then_some(sequence));
    }
    Ok(())
}

/// Returns whether one message can cause [`check`] to refuse a request.
fn can_be_refused(step: &Step<'_, impl Store>, request: &Request<'_>) -> bool {
    let settings = step.queues[request.queue_id].settings();
    request.is_retry() || request.reschedule().is_some() && settings.amqp.is_some() && settings.dead_letter.is_some()
}

/// The point at which [`check`] has read too much.
struct Excess {
    /// The number of messages that have passed. It is at least 1.
    checked: usize,
    bytes_read: u64,
}

/// Refuses a request before it changes anything, if it cannot be applied as a whole. Stops after reading `bytes_max`.
fn check(
    step: &mut Step<'_, impl Store>,
    request: &Request<'_>,
    hints: &Hints,
    sequences: &[u64],
    bytes_max: u64,
) -> ApplyResult<Option<Excess>> {
    let mut reserved = Reserved::default();
    let mut bytes_read = 0;
    for (index, &sequence) in sequences.iter().enumerate() {
        if bytes_read > bytes_max {
            return Ok(Some(Excess { checked: index, bytes_read }));
        }
        let (contents, mut context) = step.decision_context(request.queue_id, &reserved, &mut bytes_read);
        let Some(entry) = contents.get_with_hints(context.store, hints, sequence, context.bytes_read)? else {
            continue;
        };
        let name = |queue_id: u64| contents.queues[queue_id].name.clone();
        match request.decide(&mut context, &entry)? {
            Ok(change) if !sequences[..index].contains(&sequence) => reserved.add(&change),
            Err(Skip::QueueFull(id)) if !sequences[..index].contains(&sequence) => {
                return Err(Refusal::NoRoomToRetry { queue: name(id) }.into());
            }
            Err(Skip::QueueMissing(queue)) => return Err(Refusal::QueueNotFound { queue }.into()),
            Err(Skip::InDelayQueue) => return Err(Refusal::InDelayQueue { queue: name(request.queue_id) }.into()),
            _ => {}
        }
    }
    Ok(None)
}

/// Applies a request to each message in turn. It looks each one up again, because one change can affect the next.
///
/// With `may_be_running`, each message counts as one whose lease was lost.
fn mutate(
    step: &mut Step<'_, impl Store>,
    request: &Request<'_>,
    hints: &Hints,
    sequences: &[u64],
    may_be_running: bool,
) -> StoreResult<Results> {
    let mut results = Results::default();
    let reserved = Reserved::default();
    for &sequence in sequences {
        let mut bytes_read = 0;
        let (contents, mut context) = step.decision_context(request.queue_id, &reserved, &mut bytes_read);
        let entry = contents.get_with_hints(context.store, hints, sequence, context.bytes_read)?;
        let decision = entry.as_ref().map(|entry| request.decide(&mut context, entry)).transpose()?;
        if let Some(Entry::Own(found)) = &entry
            && hints.id_row(sequence).is_some()
        {
            // The lookup has not read the record, but the change may, as to free a deduplication ID.
            step.budget.charge_matches(0, usize::try_from(found.ticket.read_bytes()).unwrap_or(usize::MAX));
        }
        let outcome = match decision {
            None => past_outcome(step, request.queue_id, sequence)?,
            Some(Ok(mut change)) => {
                change.found.ticket.lease_lost |= may_be_running;
                action::apply(step, request, change, Rank::Keep)?
            }
            Some(Err(Skip::Held(holding))) => {
                results.held.entry(step.queues[holding].name.clone()).or_default().push(sequence);
                MutationOutcome::Held
            }
            Some(Err(Skip::Leased)) => MutationOutcome::Leased,
            Some(Err(Skip::NotFailed)) => MutationOutcome::Unknown,
            Some(Err(Skip::Expired)) => MutationOutcome::Expired,
            Some(Err(Skip::Superseded)) => MutationOutcome::Replaced,
            // After `check`, only an earlier change of this request can have filled a queue. The job stays failed.
            Some(Err(Skip::Failed | Skip::QueueFull(_) | Skip::QueueMissing(_) | Skip::InDelayQueue)) => {
                MutationOutcome::Failed
            }
        };
        results.outcomes.push((sequence, outcome));
    }
    Ok(results)
}

/// Returns what happened to a message that the queue no longer shows.
fn past_outcome(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<MutationOutcome> {
    if sequence <= step.meta.row().sequence_floor || sequence > step.meta.row().last_sequence {
        return Ok(MutationOutcome::Unknown);
    }
    let log = step.scratch.outcomes.read(step.store, queue_id, &step.queues[queue_id].outcomes)?;
    Ok(log.iter().rfind(|ending| ending.sequence == sequence).map_or(MutationOutcome::Gone, to_outcome))
}

/// Returns what happened to the messages with an ID's hash and a sequence number above `after`, oldest first.
fn past_outcomes(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    hash: u64,
    after: u64,
) -> StoreResult<Vec<(u64, MutationOutcome)>> {
    let log = step.scratch.outcomes.read(step.store, queue_id, &step.queues[queue_id].outcomes)?;
    let matching = log.iter().filter(|ending| ending.message_id == hash && ending.sequence > after);
    // A message that was retained can have several outcomes. Only the last one is final.
    let mut latest = BTreeMap::new();
    latest.extend(matching.map(|ending| (ending.sequence, to_outcome(ending))));
    // A replaced message lives on in its replacement, so only the newest message can end that way.
    let newest = latest.keys().next_back().copied();
    latest.retain(|sequence, outcome| *outcome != MutationOutcome::Replaced || Some(*sequence) == newest);
    let skipped = latest.len().saturating_sub(MUTATE_HANDLES_MAX);
    Ok(latest.into_iter().skip(skipped).collect())
}

/// Corrects the outcomes for the handles of held messages that have been routed, and so have new sequence numbers.
fn report_routed(
    step: &Step<'_, impl Store>,
    queue_id: u64,
    outcomes: &mut [(u64, MutationOutcome)],
) -> StoreResult<()> {
    if outcomes.iter().all(|it| it.1 != MutationOutcome::Gone) {
        return Ok(());
    }
    for holding in step.contents(queue_id).all_holding_queues().take(HOLDING_QUEUES_MAX) {
        let log = step.queues[holding].outcomes.read(step.store, holding)?;
        let latest: BTreeMap<u64, EndingKind> = log.iter().map(|it| (it.sequence, it.kind())).collect();
        for (sequence, outcome) in outcomes.iter_mut().filter(|it| it.1 == MutationOutcome::Gone) {
            if latest.get(sequence) == Some(&EndingKind::Routed) {
                *outcome = MutationOutcome::Routed;
            }
        }
    }
    Ok(())
}

/// Returns whether a handler may still be running a message that has left the queue, by the hash of its ID.
fn has_lost_lease(step: &mut Step<'_, impl Store>, queue_id: u64, hash: u64) -> StoreResult<bool> {
    let queue = &step.queues[queue_id];
    let forgotten = queue.outcomes.appended().saturating_sub(ENDINGS_KEPT_MIN + ENDINGS_PER_ROW);
    if queue.last_lost_ending() <= forgotten {
        return Ok(false);
    }
    let log = step.scratch.outcomes.read(step.store, queue_id, &queue.outcomes)?;
    Ok(log.iter().any(|ending| ending.lease_lost && ending.message_id == hash))
}

fn to_outcome(ending: &EndingRecord) -> MutationOutcome {
    match ending.kind() {
        EndingKind::Acknowledged => MutationOutcome::Acknowledged,
        EndingKind::Recalled => MutationOutcome::Recalled,
        EndingKind::RetryCancelled => MutationOutcome::RetryCancelled,
        EndingKind::Expired => MutationOutcome::Expired,
        EndingKind::Discarded => MutationOutcome::Discarded,
        EndingKind::Revoked => MutationOutcome::Revoked,
        EndingKind::Routed => MutationOutcome::Routed,
        EndingKind::Replaced => MutationOutcome::Replaced,
        EndingKind::Moved => MutationOutcome::Gone,
    }
}

pub fn is_publish_reply(reply: &Reply) -> bool {
    matches!(reply, Reply::Published { .. })
}
