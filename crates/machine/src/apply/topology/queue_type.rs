//! The type of an AMQP queue, and the namespace's default for it.

use crate::apply::step::Step;
use crate::command::{DeclareQueue, QueueType};
use crate::state::Queue;

/// Returns `Classic` or `Quorum` for an AMQP queue, and `None` for any other queue.
pub fn of(queue: &Queue) -> Option<QueueType> {
    let is_quorum = queue.settings().amqp?.queue_type() == QueueType::Quorum;
    Some(if is_quorum { QueueType::Quorum } else { QueueType::Classic })
}

/// Adds the namespace's default queue type to an AMQP declaration that has no type. The redeclaration of a classic
/// queue is left unchanged, so that a new default does not break the applications that use the queue.
pub fn apply_default<S>(step: &Step<'_, S>, command: &mut DeclareQueue) {
    let DeclareQueue { queue, settings, .. } = command;
    if step.meta.row().default_queue_type() == QueueType::Quorum
        && !settings.auto_delete
        && step.queues.find(queue).is_none_or(|existing| of(existing) == Some(QueueType::Quorum))
        && let Some(amqp) = &mut settings.amqp
        && amqp.queue_type() == QueueType::Unspecified
    {
        amqp.set_queue_type(QueueType::Quorum);
    }
}
