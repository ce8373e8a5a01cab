//! Ready messages go to consumers with credit: so many in one entry, and the others by the next release steps.

use crate::limits::DISPATCHED_MAX;
use crate::machine::{Machine, Step};
use crate::state::Queue;
use crate::store::{Store, StoreError};

impl Machine {
    /// How many queues have ready messages, and consumers with credit, that were left to the next release steps.
    pub fn queues_behind(&self) -> usize {
        self.behind.len()
    }
}

impl<S: Store> Step<'_, S> {
    /// Gives ready messages to consumers with credit until one of the two is used up; or until one is to be delivered alone,
    /// and all consumers hold something. Then the others wait behind it: whoever is done first takes it.
    pub fn dispatch(&mut self, queue_id: u64) -> Result<(), StoreError> {
        self.dispatch_up_to(queue_id, self.leases_left())
    }

    /// How many leases this entry may still grant so.
    fn leases_left(&self) -> usize {
        if self.machine.has_turns() { DISPATCHED_MAX.saturating_sub(self.dispatched) } else { usize::MAX }
    }

    fn dispatch_up_to(&mut self, queue_id: u64, leases_max: usize) -> Result<(), StoreError> {
        for _ in 0..leases_max {
            let Some((position, ticket)) = self.take_ready(queue_id, Queue::has_available)? else { return Ok(()) };
            let Some(consumer_key) = self.queue(queue_id).next_consumer(&ticket) else {
                self.put_ready(queue_id, position, ticket);
                return Ok(());
            };
            self.dispatched += 1;
            self.deliver(queue_id, consumer_key, position, ticket, None)?;
        }
        if let Some(queue) =
            self.machine.changing(queue_id).filter(|queue| queue.has_deliverable() && queue.has_available())
        {
            queue.is_behind = true;
            self.machine.behind.insert(queue_id);
        }
        Ok(())
    }

    /// Goes on where entries before have left off, with an equal part for each queue.
    pub fn catch_up(&mut self) -> Result<(), StoreError> {
        let behind: Vec<u64> = self.machine.behind.iter().copied().take(self.leases_left()).collect();
        let part = self.leases_left() / behind.len().max(1);
        for queue_id in behind {
            self.machine.behind.remove(&queue_id);
            self.queue(queue_id).is_behind = false;
            self.dispatch_up_to(queue_id, part)?;
        }
        Ok(())
    }
}
