//! Keeps the IDs that clients hold from matching anything new after committed entries were lost.

use crate::apply::step::{Step, System};
use crate::command::AdvanceIds;
use crate::effect::Effect;
use crate::record::LostDeliveriesRecord;
use crate::reply::Reply;
use crate::store::Store;

/// Advances the ID counters. After an accepted data loss, also does what a restore does offline.
pub fn advance(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: &AdvanceIds) -> Reply {
    let is_loss = step.meta.record_loss(command);
    if step.meta.awaits_first_leader() {
        record_lost_deliveries(step, command);
    }
    step.meta.advance_ids(command, step.clock);
    if is_loss {
        // A restore needs no such step, because files of the old cluster have another cluster ID.
        system.catalog.skip_groups(step.store, step.meta.row().last_queue);
        let queue_ids: Vec<u64> = step.queues.names().values().copied().collect();
        for queue_id in queue_ids {
            step.lease_handler(queue_id).invalidate_all();
        }
        // The lost entries may have ended a session.
        if !system.console_sessions.end(step.store, |_| true).is_empty() {
            step.emit(Effect::UsersChanged);
        }
    }
    Reply::Done
}

/// Records that the messages that are due by now may have been delivered, so that a recall does not deny it.
fn record_lost_deliveries(step: &mut Step<'_, impl Store>, command: &AdvanceIds) {
    // Cluster time may still be catching up with the nodes' clocks.
    let until_ms = step.clock.now_ms().max(command.wall_ms);
    let lost = LostDeliveriesRecord { last_sequence: step.meta.row().last_sequence, until_ms };
    let queue_ids: Vec<u64> = step.queues.names().values().copied().collect();
    for queue_id in queue_ids {
        step.queues.modify(queue_id).lost_deliveries = Some(lost);
    }
}
