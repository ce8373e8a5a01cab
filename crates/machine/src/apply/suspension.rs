//! Records the leader's decision whether a schedule or a push may run for its owner.

use super::schedule;
use super::step::Step;
use super::topology::push;
use crate::command::{SetSuspension, WorkKind};
use crate::reply::Reply;
use crate::store::Store;

/// Suspends work or lifts its suspension, unless the work is gone or has another owner.
pub fn set(step: &mut Step<'_, impl Store>, command: &SetSuspension) -> Reply {
    let suspension = command.suspension.map(|_| command.suspension());
    match command.kind() {
        WorkKind::Schedule => {
            let id = step.schedules.names().get(&command.name).copied();
            if let Some(id) = id.filter(|id| step.schedules[*id].row().owner() == command.owner) {
                schedule::set_suspension(step, id, suspension);
            }
        }
        WorkKind::Push => {
            let queue = step.queues.find(&command.name);
            let queue = queue.filter(|queue| queue.push_record().is_some_and(|push| push.owner() == command.owner));
            if let Some(id) = queue.map(|queue| queue.id) {
                push::set_suspension(step, id, suspension);
            }
        }
    }
    Reply::Done
}
