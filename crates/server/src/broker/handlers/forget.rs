//! Deletes the history of jobs in every queue that they have passed through.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use dwell_consensus::group::Consistency;
use dwell_machine::limits::MUTATE_HANDLES_MAX;
use dwell_machine::{Command, ForgetHistory, Lookup, Reply};

use crate::auth::{Caller, Requirement};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;

/// Sequence numbers by queue, and by whether the jobs were there before or after the queue that the client named.
type Stages = BTreeMap<(String, Ordering), BTreeSet<u64>>;

/// Runs `recall`, and deletes the history of `jobs` both before and after it.
///
/// The first pass finds a missing permission while the messages still exist. It also covers an interruption, after which
/// a filter would no longer match them. The second pass deletes the events that were recorded since.
pub(super) async fn around<T, E: From<RequestError>>(
    executor: &Executor,
    caller: &Caller,
    jobs: Option<ForgetHistory>,
    recall: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let Some(jobs) = jobs else { return recall.await };
    let origins = origins(executor, &jobs).await?;
    forget(executor, caller, jobs.clone(), origins).await?;
    let outcome = recall.await?;
    forget(executor, caller, jobs, Stages::new()).await?;
    Ok(outcome)
}

/// Deletes the history of `jobs`, which need no recall.
pub(super) async fn finished(executor: &Executor, caller: &Caller, jobs: ForgetHistory) -> Result<(), RequestError> {
    forget(executor, caller, jobs, Stages::new()).await
}

/// Returns the stages from which the stored messages came. Their own queue's history may be disabled or trimmed.
async fn origins(executor: &Executor, jobs: &ForgetHistory) -> Result<Stages, RequestError> {
    let mut stages = Stages::new();
    let mut sequences = jobs.sequences.iter().copied();
    let mut after = (!jobs.message_id.is_empty()).then_some(0);
    let mut consistency = Consistency::Linearizable;
    loop {
        let queue = jobs.queue.clone();
        let id = jobs.message_id.clone();
        let sequence = sequences.next();
        if sequence.is_none() && after.is_none() {
            return Ok(stages);
        }
        let lookup = match sequence {
            Some(sequence) => Lookup::message(&queue, sequence),
            None => Lookup::messages_by_id(&queue, &id, after.unwrap_or(0)),
        };
        executor.prefetch(lookup).await;
        let permit = executor.read_permit(std::mem::replace(&mut consistency, Consistency::Stale)).await?;
        let read = permit.read(move |machine, store| -> Result<_, RequestError> {
            let (views, next) = match sequence {
                Some(sequence) => (Vec::from_iter(machine.message(store, &queue, sequence)?), after),
                None => match machine.messages_by_id(store, &queue, &id, after.unwrap_or(0))? {
                    Some(found) => {
                        let next = found.messages.last().filter(|_| found.has_more).map(|last| last.sequence);
                        (found.messages, next)
                    }
                    None => (Vec::new(), None),
                },
            };
            let moves = views.iter().filter_map(|view| view.record.moved_from.as_ref());
            Ok((moves.map(|from| machine.history_link(from.queue, from.sequence)).collect::<Vec<_>>(), next))
        });
        let (links, next) = read.await??;
        for (queue, sequence) in links.into_iter().filter_map(|link| Some((link.queue?, link.sequence))) {
            stages.entry((queue, Ordering::Less)).or_default().insert(sequence);
        }
        after = next;
    }
}

async fn forget(
    executor: &Executor,
    caller: &Caller,
    jobs: ForgetHistory,
    mut pending: Stages,
) -> Result<(), RequestError> {
    forget_in_queue(executor, jobs, Ordering::Equal, &mut pending).await?;
    while let Some(((queue, direction), sequences)) = pending.pop_first() {
        if !caller.meets(&Requirement::Recall(&queue)) {
            return Err(caller.deny(&Requirement::Recall(&queue)).into());
        }
        for sequences in Vec::from_iter(sequences).chunks(MUTATE_HANDLES_MAX) {
            let jobs = ForgetHistory { queue: queue.clone(), sequences: sequences.to_vec(), ..Default::default() };
            forget_in_queue(executor, jobs, direction, &mut pending).await?;
        }
    }
    Ok(())
}

/// Searches one queue's whole history, and adds the stages that lie further in `direction` to `pending`. A job gets a
/// higher sequence number with each move, so following one direction never leads in a circle.
async fn forget_in_queue(
    executor: &Executor,
    mut jobs: ForgetHistory,
    direction: Ordering,
    pending: &mut Stages,
) -> Result<(), RequestError> {
    loop {
        let Reply::HistoryForgotten { links, next } = executor.propose(Command::ForgetHistory(jobs.clone())).await?
        else {
            return Err(RequestError::UnexpectedReply);
        };
        for (sequence, queue, linked) in links {
            let towards = linked.cmp(&sequence);
            if towards.is_ne() && (direction.is_eq() || direction == towards) {
                pending.entry((queue, towards)).or_default().insert(linked);
            }
        }
        if next.is_none() {
            return Ok(());
        }
        jobs.before = next;
    }
}
