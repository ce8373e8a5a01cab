//! Updates the status of outboxes.

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{OutboxId, OutboxReport};
use crate::reply::Reply;
use crate::store::Store;

#[cold]
pub fn report(step: &mut Step<'_, impl Store>, report: OutboxReport) -> ApplyResult {
    step.outboxes.report(step.store, step.quotas, report)?;
    Ok(Reply::Done)
}

#[cold]
pub fn mark_absent(step: &mut Step<'_, impl Store>, id: &OutboxId) -> Reply {
    step.outboxes.mark_absent(step.store, id, step.clock.now_ms());
    Reply::Done
}

#[cold]
pub fn delete(step: &mut Step<'_, impl Store>, id: OutboxId) -> ApplyResult {
    step.outboxes.delete(step.store, step.quotas, id)?;
    Ok(Reply::Done)
}
