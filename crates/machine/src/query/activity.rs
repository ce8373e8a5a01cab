//! Tells whether consumers have finished the work that is due, so that a manual clock can move on.

use super::machine::Machine;
use crate::state::Queue;

/// The work that is in progress or possible at the current time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activity {
    /// The queues that have work, in order of name.
    pub busy_queues: Vec<BusyQueue>,
    /// The number of deliveries that the existing queues have made.
    pub deliveries: u64,
    /// The earliest time at which a timer falls due or a push queue's pause ends.
    pub next_due_ms: Option<u64>,
}

/// A queue that has a leased message, or a message that a consumer could receive now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BusyQueue {
    /// The queue's name.
    pub name: String,
    /// The number of messages that consumers hold.
    pub leased: u64,
    /// Whether the leader is pushing the queue's messages.
    pub is_pushed: bool,
}

impl Machine {
    /// Returns the current activity. Visits every queue.
    pub fn activity(&self) -> Activity {
        let queues = || self.state.queues.names().values().map(|id| &self.state.queues[*id]);
        let pause_ends = queues().filter_map(|queue| self.push_held_until_ms(queue));

        Activity {
            busy_queues: queues().filter_map(|queue| self.busy_queue(queue)).collect(),
            deliveries: queues().map(|queue| queue.totals.delivered).sum(),
            next_due_ms: pause_ends.chain(self.next_wake_ms()).min(),
        }
    }

    fn busy_queue(&self, queue: &Queue) -> Option<BusyQueue> {
        let clock = &self.state.clock;
        let leased = queue.leases.count();
        let is_held = self.state.meta.is_paused() || self.push_held_until_ms(queue).is_some();
        let can_deliver = !is_held && queue.may_deliver(clock) && queue.has_deliverable(clock);
        let is_pushed = self.push_queue(queue.id).is_some_and(|push| push.suspension.is_none());

        (leased > 0 || can_deliver).then(|| BusyQueue { name: queue.name.clone(), leased, is_pushed })
    }

    /// Returns the end of the pause that a 429 response has caused, unless it has passed.
    fn push_held_until_ms(&self, queue: &Queue) -> Option<u64> {
        queue.push_record().map(|push| push.held_until_ms).filter(|until_ms| *until_ms > self.now_ms())
    }
}
