//! A completed bulk operation has changed or counted as skipped every matching message that stayed in the queue.

use super::scenario::{Request, Verb};
use super::trace::{Event, Message, Step, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for start in &trace.steps {
        let Event::BulkStarted(request) = start.event else { continue };
        let mut pending: Vec<&Message> = start.shown_in(request.queue).collect();
        for step in &trace.steps[start.index..] {
            let remains = |old| {
                follow(step, request, old)
                    .filter(|it| trace.selects(request, it) && !is_reached(request, start, step, old, it))
            };
            pending = pending.into_iter().filter_map(remains).collect();
            if let Event::BulkEnded { skipped } = step.event {
                let is_counted = skipped.is_none_or(|count| pending.len() as u64 <= count);
                ensure!(step, is_counted, "{request:?} skipped {skipped:?}, but missed {pending:?}");
                break;
            }
        }
    }
    Ok(())
}

/// Returns a message after a step, if the queue still shows it. Routing gives it a new sequence number.
fn follow<'a>(step: &'a Step, request: Request, old: &Message) -> Option<&'a Message> {
    let is_routed = |it: &Message| old.is_held() && it.job == old.job && it.copy == it.sequence;
    step.shown_in(request.queue).find(|it| it.sequence == old.sequence || is_routed(it))
}

/// Returns whether a message that is still in the queue needs no further change.
fn is_reached(request: Request, start: &Step, step: &Step, old: &Message, message: &Message) -> bool {
    match request.verb {
        Verb::Reschedule(delay_ms) => {
            let due_ms = start.now_ms + delay_ms;
            message.due_ms == due_ms || due_ms.max(message.due_ms) <= step.now_ms
        }
        // An expired dead letter may only have passed through a delay queue.
        Verb::Retry => !message.has_failed() && (old.has_failed() || !message.is_rejected),
        _ => false,
    }
}
