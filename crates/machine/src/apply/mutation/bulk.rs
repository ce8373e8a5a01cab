//! Recalls, reschedules, expires, retries or moves all messages that match a filter. Each command processes one batch of
//! messages.

use super::action::{self, Rank};
use crate::apply::error::ApplyResult;
use crate::apply::step::Step;
use crate::command::{MoveMatching, MutateMatching};
use crate::limits::{BACKGROUND_COST_MAX, MUTATE_BYTES_MAX, MUTATE_STEP_MAX};
use crate::state::mutation_rules::{Action, Reserved};
use crate::state::{FilterScan, Visit};
use crate::store::Store;

/// Changes the next batch of messages that match the command's filter.
pub fn mutate(step: &mut Step<'_, impl Store>, command: &MutateMatching) -> ApplyResult {
    run(step, FilterScan::mutation(step.queues, step.meta, step.clock.now_ms(), command)?)
}

/// Moves the next batch of messages that match the command's filter.
pub fn move_messages(step: &mut Step<'_, impl Store>, command: &MoveMatching) -> ApplyResult {
    run(step, FilterScan::moving(step.queues, step.meta, step.clock.now_ms(), command)?)
}

fn run(step: &mut Step<'_, impl Store>, mut scan: FilterScan<'_>) -> ApplyResult {
    let queue_id = scan.request.queue_id;
    let rank = if scan.is_ordered() { Rank::Last } else { Rank::Keep };
    let cost_before = step.budget.background;
    let mut bytes_read = 0;
    let reserved = Reserved::default();
    scan.begin(step.contents(queue_id));
    'batch: while scan.counts.examined < MUTATE_STEP_MAX as u64 {
        let Some(page) = scan.next_page(step.store, step.contents(queue_id))? else {
            return Ok(scan.reply(step.contents(queue_id), false));
        };
        let page_end = page.last().map(|last| last.key().to_vec()).unwrap_or_default();
        for candidate in page {
            let (contents, mut context) = step.decision_context(queue_id, &reserved, &mut bytes_read);
            match scan.visit(&mut context, contents, candidate)? {
                Visit::Passed => {}
                Visit::Refused(refusal) if scan.counts.mutated + scan.counts.skipped.superseded == 0 => {
                    return Err(refusal.into());
                }
                // Report the changes of this batch before the next one is refused.
                Visit::Refused(_) => break 'batch,
                Visit::Change(change) => {
                    let is_reschedule = matches!(change.action, Action::Reschedule(_));
                    let source = change.queue_id;
                    let sequence = change.found.position.sequence;
                    let outcome = action::apply(step, &scan.request, change, rank)?;
                    scan.count(outcome);
                    if is_reschedule {
                        scan.discount_revisit(step.store, step.contents(queue_id), source, sequence, &page_end)?;
                    }
                }
            }
            if bytes_read >= MUTATE_BYTES_MAX || step.budget.background - cost_before >= BACKGROUND_COST_MAX {
                break 'batch;
            }
        }
    }
    Ok(scan.reply(step.contents(queue_id), true))
}
