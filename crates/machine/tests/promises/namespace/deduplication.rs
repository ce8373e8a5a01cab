//! A publish is a duplicate exactly if its queue has confirmed the same ID within the window, or still stores the
//! unique original. A recall frees the ID.

use super::removal::{self, Removal};
use super::scenario::{DEDUPE_WINDOW_MS, Dedupe};
use super::trace::{Event, Message, Receipt, Step, Trace};
use crate::promises::trace::{Checked, ensure};

/// A confirmed message with a deduplication ID.
struct Original<'a> {
    message: &'a Message,
    /// Whether the message has failed or left its queue. A recall then no longer has to free its window, and a unique
    /// ID is reserved again only if it is free.
    has_left: bool,
}

pub fn check(trace: &Trace) -> Checked {
    let mut originals: Vec<Original> = Vec::new();
    for (before, step) in trace.transitions() {
        if let Event::Published(number, receipt) = step.event {
            check_receipt(trace, before, step, &originals, number, receipt)?;
            let stored = step.messages.iter().find(|it| it.job == number && trace.job(it).dedupe.is_some());
            originals.extend(stored.map(|message| Original { message, has_left: false }));
        }
        originals.retain_mut(|it| {
            let Message { sequence, queue, .. } = *it.message;
            let is_recalled = before.find(sequence).is_some_and(|old| {
                step.find_copy(old.copy).is_none() && removal::reason(trace, step, old) == Some(Removal::Recalled)
            });
            let is_freed = is_recalled && !it.has_left;
            it.has_left |= step.find(sequence).is_none_or(|new| new.state.is_parked());
            !is_freed && !matches!(step.event, Event::Deleted { queue: deleted, .. } if deleted == queue)
        });
    }
    Ok(())
}

fn check_receipt(
    trace: &Trace,
    before: &Step,
    step: &Step,
    originals: &[Original],
    number: usize,
    receipt: Receipt,
) -> Checked {
    let job = trace.jobs[number].job;
    let is_same = |it: &Message| it.queue == job.queue && trace.job(it).dedupe == job.dedupe;
    let mut originals = originals.iter().filter(|it| is_same(it.message));
    let (is_required, is_allowed) = match job.dedupe {
        None => (false, false),
        Some(Dedupe::Unique) => {
            (originals.any(|it| !it.has_left), before.messages.iter().any(|it| is_same(it) && !it.has_failed()))
        }
        Some(Dedupe::Window) => {
            let last = originals.rfind(|it| step.now_ms < trace.jobs[it.message.job].at_ms + DEDUPE_WINDOW_MS);
            (last.is_some_and(|it| !was_recalled(trace, step, it.message)), last.is_some())
        }
    };
    let is_true = if receipt == Receipt::Duplicate { is_allowed } else { !is_required };
    ensure!(step, is_true, "the receipt of job {number} is {receipt:?}");
    Ok(())
}

fn was_recalled(trace: &Trace, until: &Step, message: &Message) -> bool {
    trace.transitions().take(until.index).any(|(before, step)| {
        before.find(message.sequence).is_some_and(|old| removal::reason(trace, step, old) == Some(Removal::Recalled))
    })
}
