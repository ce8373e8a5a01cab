//! Applies the [`StorageLimits`] to the data that the state machine adds by itself.
//!
//! A firing adds a message, so it waits whenever a publish would be rejected. Routing cannot wait that early, because a
//! backlog in a delayed exchange must be routed before it can be consumed. It uses the disk's reserve instead, and
//! when little of that remains, it proceeds only in small steps that the leader grants.

use super::error::ApplyResult;
use super::message::retention;
use super::step::Step;
use crate::command::StorageLimits;
use crate::record::QueueKind;
use crate::reply::Reply;
use crate::state::{Meta, Queue, Queues};
use crate::store::Store;

/// Replaces the limits, and resumes routing.
pub fn set(step: &mut Step<'_, impl Store>, limits: StorageLimits) -> ApplyResult {
    let was_paused = step.meta.is_routing_paused();
    step.meta.set_storage_limits(limits);
    if was_paused {
        retention::request_scan(step.meta);
        for queue in step.queues.unordered().filter(|queue| queue.kind() == QueueKind::Holding) {
            step.due.resume_releases(step.store, queue)?;
        }
    }
    Ok(Reply::Done)
}

/// Returns whether schedules may fire.
pub fn allow_firing(meta: &Meta, queues: &Queues) -> bool {
    let StorageLimits { is_at_watermark, messages_max, bytes_max, .. } = meta.storage_limits();
    !is_at_watermark
        && !meta.is_paused()
        && (messages_max == 0 || queues.occupancy().messages < messages_max)
        && (bytes_max == 0 || queues.occupancy().bytes < bytes_max)
}

/// Returns whether a queue's due messages must stay scheduled, because releasing them would copy them.
#[inline]
pub fn blocks_release(meta: &Meta, queue: &Queue) -> bool {
    meta.is_routing_paused() && queue.kind() == QueueKind::Holding
}
