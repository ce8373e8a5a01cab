//! Transactions, which acknowledge and publish messages atomically.

use std::collections::{BTreeMap, BTreeSet};

use super::accept::Limits;
use super::{accept, route};
use crate::apply::consume::settle;
use crate::apply::error::ApplyResult;
use crate::apply::step::Step;
use crate::command::{Ack, Overflow, PublishMessage};
use crate::limits::DEDUPE_ENTRIES_MAX;
use crate::refusal::Refusal;
use crate::reply::PublishResult;
use crate::state::{Load, Queues};
use crate::store::Store;

/// Runs a transaction. Checks that all leases are still valid and that the target queues have room, then applies the
/// acks and publishes the messages.
pub fn run(
    step: &mut Step<'_, impl Store>,
    acks: &[Ack],
    messages: Vec<PublishMessage>,
) -> ApplyResult<Vec<PublishResult>> {
    let leaving = check_acks(step.queues, acks)?;
    let mut incoming: BTreeMap<u64, Load> = BTreeMap::new();
    let mut conflicting = BTreeSet::new();
    for (message, route) in messages.iter().zip(route::all(step, &messages)?) {
        for queue_id in route.queues() {
            let queue = &step.queues[queue_id];
            if queue.dedupe.find(step.store, step.clock, &message.dedupe_id)?.is_none() {
                // One transaction may exceed the limit by its own IDs.
                if !message.dedupe_id.is_empty() && queue.dedupe.count() >= DEDUPE_ENTRIES_MAX {
                    return Err(Refusal::QueueFull { queue: queue.name.clone() }.into());
                }
                let size = accept::growth(step, queue_id, message)?.unwrap_or_else(|| Load::from(&message.content));
                if size.messages == 0 {
                    conflicting.insert(queue_id);
                }
                // A replacement that adds nothing fits even if the queue is already over its limit.
                if size.messages > 0 || size.bytes > 0 {
                    incoming.entry(queue_id).or_default().add(size);
                }
            }
        }
    }
    for (queue_id, incoming) in incoming {
        let queue = &step.queues[queue_id];
        let leaving = leaving.get(&queue_id).copied().unwrap_or_default();
        // Only the `Reject` policy can fail the transaction. The other overflow policies make room by evicting
        // messages.
        if queue.settings().overflow() == Overflow::Reject && !queue.fits(incoming, leaving) {
            return Err(Refusal::QueueFull { queue: queue.name.clone() }.into());
        }
    }
    // If an ack let a waiting message be delivered, its replacement would become a successor and need more room.
    step.scratch.suspended = conflicting;
    let acked = acks.iter().try_for_each(|ack| settle::ack(step, ack).map(drop));
    let results = acked.and_then(|()| accept::all(step, messages, Limits::Checked));
    step.scratch.unblocked.append(&mut step.scratch.suspended);
    results
}

/// Returns the number and total size of the messages that `acks` would remove from each queue.
///
/// # Errors
/// Fails if a queue does not exist, or if a lease is no longer valid or is listed twice.
fn check_acks(queues: &Queues, acks: &[Ack]) -> Result<BTreeMap<u64, Load>, Refusal> {
    let mut named = BTreeSet::new();
    let mut leaving: BTreeMap<u64, Load> = BTreeMap::new();
    for ack in acks {
        let queue_id = queues.resolve(&ack.queue)?;
        for lease in &ack.leases {
            let row = queues[queue_id].leases.verify(lease).filter(|_| named.insert((queue_id, lease.sequence)));
            let Some(row) = row else {
                return Err(Refusal::LeaseLost { queue: ack.queue.clone(), sequence: lease.sequence });
            };
            leaving.entry(queue_id).or_default().add(Load::from(&row.ticket));
        }
    }
    Ok(leaving)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, DeclareQueue, Publish, Transact};
    use crate::record::QueueRecord;
    use crate::reply::Reply;
    use crate::store::{ReadExt as _, Table, WriteExt as _};
    use crate::{Machine, MemoryStore};

    #[test]
    fn a_transaction_cannot_add_to_a_full_dedupe_index() {
        let mut store = MemoryStore::default();
        let declare = Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..Default::default() });
        Machine::open(&store).unwrap().apply(&mut store, 1, vec![declare]).unwrap();
        let key = store.rows().find(|row| row.0 == Table::Queues).unwrap().1.to_vec();
        let record: QueueRecord = store.get_record(Table::Queues, &key).unwrap().unwrap();
        store.put_record(Table::Queues, &key, &QueueRecord { dedupe_entries: DEDUPE_ENTRIES_MAX - 1, ..record });

        let commands = ["last", "last", "", "new"].map(|id| {
            let messages = vec![PublishMessage { routing_key: "q".into(), dedupe_id: id.into(), ..Default::default() }];
            Command::Transact(Transact { acks: Vec::new(), publish: Publish { messages, producer: None } })
        });
        let replies = Machine::open(&store).unwrap().apply(&mut store, 1, commands.into()).unwrap().replies;
        assert_eq!(replies.iter().position(|reply| matches!(reply, Reply::Refused(_))), Some(3));
    }
}
