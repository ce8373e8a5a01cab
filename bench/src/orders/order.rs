//! Generates orders from their numbers, so that a backlog of any size needs no memory.

use std::ops::RangeInclusive;

use dwell_client::PublishMessage;
use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

/// The queue that holds the orders.
pub const QUEUE: &str = "orders";

const BODY_BYTES: RangeInclusive<usize> = 100..=300;
const DAY_MS: i64 = 24 * 3_600_000;
/// The delays in the backlog. They span 30 days, and none ends during a measurement.
const DELAYS_MS: RangeInclusive<i64> = DAY_MS..=31 * DAY_MS;

/// An order's timeout message. Everything in it is a pseudorandom function of the order's number.
pub struct Order {
    /// The message ID, of 32 characters.
    pub id: String,
    /// The body, which starts with the order's number.
    pub body: Vec<u8>,
    delay_ms: i64,
}

impl Order {
    /// Generates the order with the given number.
    pub fn new(number: u64) -> Order {
        let mut random = SmallRng::seed_from_u64(number);
        let id = format!("{:032x}", random.random::<u128>());
        let delay_ms = random.random_range(DELAYS_MS);

        // Only half of the body is random, so that it compresses about as well as JSON with identifiers does.
        let length = random.random_range(BODY_BYTES);
        let mut body = vec![b' '; length];
        random.fill_bytes(&mut body[..length / 2]);
        body[..size_of::<u64>()].copy_from_slice(&number.to_be_bytes());

        Order { id, body, delay_ms }
    }

    /// Returns the number at the start of a body.
    pub fn number_in(body: &[u8]) -> Option<u64> {
        body.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Returns the message for the backlog, which is due in a day or more.
    pub fn in_backlog(self) -> PublishMessage {
        PublishMessage::new(QUEUE, self.body).message_id(self.id).delay_ms(self.delay_ms)
    }

    /// Returns the message with the given due time.
    pub fn due_at_ms(self, due_ms: i64) -> PublishMessage {
        PublishMessage::new(QUEUE, self.body).message_id(self.id).due_at_ms(due_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_order_depends_only_on_its_number() {
        let mut ids = BTreeSet::new();
        for number in 0..1000 {
            let order = Order::new(number);
            assert_eq!(order.id, Order::new(number).id);
            assert_eq!(order.id.len(), 32);
            assert_eq!(Order::number_in(&order.body), Some(number));
            assert!(ids.insert(order.id));
        }
    }
}
