//! Limits the work done to apply one log entry. Work is measured in deterministic cost units; see
//! [`crate::limits::ROUTING_COST_MAX`].

use crate::limits::{BACKGROUND_COST_MAX, BYTES_PER_COST_UNIT, COST_PER_COPY, DISPATCHED_MAX, RELEASE_IN_PLACE_MAX};

/// The cost of storing one additional copy of a message, which takes about 2 µs. The body is shared between copies.
const COST_PER_ADDITIONAL_COPY: usize = 20;
/// The cost of forwarding a held message to its only target, apart from its size and its routing.
const COST_PER_FORWARDED: usize = 60;
/// The cost that counts as one release in place.
const COST_PER_RELEASE_IN_PLACE: usize = 20;

/// Tracks the work done so far while applying the current log entry.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The cost of routing published messages, and of checking whether full queues can make room for them.
    pub routing: usize,
    /// The cost of storing the additional copies of messages that are routed to several queues.
    copying: usize,
    /// The cost of finding and mutating messages by their ID.
    matching: usize,
    /// The cost of background work, such as dead-lettering messages and firing schedules.
    pub background: usize,
    /// The cost of firing schedules. This is also included in `background`.
    pub firings: usize,
    /// The number of ready messages that were dequeued and leased to consumers.
    pub dispatched: usize,
    /// The number of delayed messages that were released without writing a row, plus the equivalent of the forwarded
    /// ones.
    pub released_in_place: usize,
    /// The number of held messages that were forwarded to a queue which this log entry had already changed.
    pub forwarded: usize,
    /// The number of group members that dispatch has found expired.
    pub expired: usize,
    /// The number of messages that were dead-lettered from full queues to make room for incoming dead letters.
    pub displaced: usize,
    /// The number of messages trimmed from AMQP queues, beyond one for each message that became ready.
    pub trimmed: usize,
    /// The number of long series of evictions that the current publish request has previewed.
    pub long_previews: usize,
}

impl Budget {
    /// Returns the total cost of the commands applied so far in this log entry. This is the sum of
    /// [`crate::Applied::costs`].
    pub fn command_cost(&self) -> usize {
        self.routing.saturating_add(self.copying).saturating_add(self.matching)
    }

    /// Charges the budget for messages that were found by their ID, and for the bytes that were read.
    pub fn charge_matches(&mut self, messages: usize, bytes: usize) {
        self.matching += messages * COST_PER_COPY + bytes / BYTES_PER_COST_UNIT;
    }

    /// Charges the budget for the additional copies of published messages.
    pub fn charge_copies(&mut self, copies: usize, bytes: usize) {
        self.copying += copies * COST_PER_ADDITIONAL_COPY + bytes / BYTES_PER_COST_UNIT;
    }

    /// Adds the cost of background work to the total. `routing` is the routing cost, `messages` is the number of
    /// messages stored or removed, and `bytes` is the number of bytes read or written.
    pub fn charge_background(&mut self, routing: usize, messages: usize, bytes: usize) {
        self.background =
            self.background.saturating_add(routing + messages * COST_PER_COPY + bytes / BYTES_PER_COST_UNIT);
    }

    /// Charges the budget for a forwarded message. `is_modified` tells whether the entry has already changed its target.
    pub fn charge_forwarded(&mut self, bytes: usize, is_modified: bool) {
        self.charge_background(COST_PER_FORWARDED, 0, bytes);
        self.forwarded += usize::from(is_modified);
    }

    /// Counts background work of the given cost as releases in place.
    pub fn count_as_released_in_place(&mut self, cost: usize) {
        self.released_in_place += cost / COST_PER_RELEASE_IN_PLACE;
    }

    /// Returns whether the work budget is used up. If it is, further background work must wait for a later log entry.
    pub fn is_exhausted(&self) -> bool {
        self.background >= BACKGROUND_COST_MAX
    }

    /// Returns whether work that runs before the timers must stop, to leave them a share of the budget.
    pub fn is_half_used(&self) -> bool {
        self.background >= BACKGROUND_COST_MAX / 2
    }

    /// Returns whether further timers and releases must wait for the next tick.
    pub fn ends_tick(&self) -> bool {
        self.is_exhausted() || self.released_in_place >= RELEASE_IN_PLACE_MAX
    }

    pub fn dispatches_left(&self) -> usize {
        DISPATCHED_MAX.saturating_sub(self.dispatched)
    }
}
