//! Deletes the events of specific messages from a queue's history.

use std::collections::BTreeSet;

use crate::apply::error::ApplyResult;
use crate::apply::step::Step;
use crate::command::ForgetHistory;
use crate::record::HistoryEvent;
use crate::reply::Reply;
use crate::store::{Store, key};

/// The number of history segments after which a command ends.
const SEGMENTS_MAX: usize = 32;
/// The size of the rows after which a command starts no further segment.
const BYTES_MAX: u64 = 1 << 20;

/// Deletes the selected events from the next part of the history. Links stay, so that a repeated request still finds the
/// job's other queues. They contain only numbers.
pub fn history(step: &mut Step<'_, impl Store>, command: &ForgetHistory) -> ApplyResult {
    let Some(queue_id) = step.queues.find(&command.queue).map(|queue| queue.id) else {
        return Ok(Reply::HistoryForgotten { links: Vec::new(), next: None });
    };
    let sequences: BTreeSet<u64> = command.sequences.iter().copied().collect();
    let hash = (!command.message_id.is_empty()).then(|| key::hash(&command.message_id));
    let fingerprints: BTreeSet<u32> = sequences.iter().chain(&hash).map(|&value| value as u32).collect();
    let mut links = Vec::new();
    let mut keeps = |event: &HistoryEvent| {
        let is_selected = sequences.contains(&event.sequence) || Some(event.message_id_hash) == hash;
        let is_link = event.linked_queue != 0;
        if is_selected && is_link {
            links.push((event.sequence, event.linked_queue, event.linked_sequence));
        }
        is_link || !is_selected
    };
    let history = &mut step.queues.modify(queue_id).history;
    let first_page = history.row().first_page;
    let next_page = history.row().next_page;
    let mut before = command.before.unwrap_or(u64::MAX).min(next_page);
    let mut bytes_read = 0;
    for _ in 0..SEGMENTS_MAX {
        if before <= first_page || bytes_read >= BYTES_MAX {
            break;
        }
        let is_wanted = |fingerprint| fingerprints.contains(&fingerprint);
        before = history.retain_in_segment(step.store, is_wanted, before, &mut keeps, &mut bytes_read)?;
    }
    step.budget.charge_matches(0, usize::try_from(bytes_read).unwrap_or(usize::MAX));
    let named = |(sequence, queue_id, linked)| Some((sequence, step.queues.live(queue_id)?.name.clone(), linked));
    let links = links.into_iter().filter_map(named).collect();
    Ok(Reply::HistoryForgotten { links, next: (before > first_page).then_some(before) })
}
