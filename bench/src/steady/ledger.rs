//! Tracks the orders that become due during the run, and detects deliveries that break a guarantee.

use anyhow::{Context as _, bail, ensure};
use dwell_client::MutationOutcome;

/// The number of the first tracked order. Lower numbers belong to the backlog.
const FIRST_NUMBER: u64 = 1 << 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Pending,
    Recalled,
    /// A consumer has received the order, or may do so although the order is gone.
    Delivered,
}

#[derive(Debug)]
struct Entry {
    due_us: u64,
    state: State,
}

/// The due time and state of each tracked order.
#[derive(Debug, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
    /// The number of orders that were recalled.
    pub recalled: u64,
    /// The number of orders that were delivered.
    pub delivered: u64,
    /// The number of orders that were recalled too late, from a lease whose delivery had not arrived.
    revoked: u64,
    /// The number of deliveries of an order after its first.
    pub repeated: u64,
    /// The latest due time, in microseconds since the Unix epoch.
    pub last_due_us: u64,
}

impl Ledger {
    /// Tracks a new order, and returns its number.
    pub fn add(&mut self, due_us: u64) -> u64 {
        let number = FIRST_NUMBER + self.entries.len() as u64;
        self.entries.push(Entry { due_us, state: State::Pending });
        self.last_due_us = self.last_due_us.max(due_us);
        number
    }

    /// Records the outcome of a recall. An order that was not recalled must still be delivered.
    pub fn recall(&mut self, number: u64, outcome: MutationOutcome, now_us: u64) -> anyhow::Result<()> {
        let entry = self.entry(number)?;
        match outcome {
            MutationOutcome::Done => {
                ensure!(entry.state == State::Pending, "order {number} was recalled after its delivery");
                entry.state = State::Recalled;
                self.recalled += 1;
            }
            // A failover can delay a recall beyond the due time.
            MutationOutcome::Leased | MutationOutcome::Acknowledged | MutationOutcome::Gone
                if now_us >= entry.due_us => {}
            MutationOutcome::Revoked if now_us >= entry.due_us => {
                if entry.state == State::Pending {
                    entry.state = State::Delivered;
                    self.revoked += 1;
                }
            }
            _ => bail!("the recall of order {number} had the outcome {outcome:?}"),
        }
        Ok(())
    }

    /// Records a delivery. Returns its lateness in microseconds, unless the order was delivered before.
    pub fn deliver(&mut self, number: u64, now_us: u64) -> anyhow::Result<Option<u64>> {
        let entry = self.entry(number)?;
        let Some(lateness_us) = now_us.checked_sub(entry.due_us) else {
            bail!("order {number} was delivered {} µs early", entry.due_us - now_us);
        };

        match entry.state {
            State::Pending => {
                entry.state = State::Delivered;
                self.delivered += 1;
                Ok(Some(lateness_us))
            }
            State::Delivered => {
                self.repeated += 1;
                Ok(None)
            }
            State::Recalled => bail!("order {number} was delivered after a successful recall"),
        }
    }

    /// Returns the number of orders that were neither recalled nor delivered.
    pub fn pending(&self) -> u64 {
        self.entries.len() as u64 - self.recalled - self.delivered - self.revoked
    }

    fn entry(&mut self, number: u64) -> anyhow::Result<&mut Entry> {
        let entry = number.checked_sub(FIRST_NUMBER).and_then(|position| self.entries.get_mut(position as usize));
        entry.with_context(|| format!("order {number} is not due during this run"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_pending_until_it_is_recalled_or_delivered() {
        let mut ledger = Ledger::default();
        let recalled = ledger.add(100);
        let missed = ledger.add(100);
        ledger.recall(recalled, MutationOutcome::Done, 50).unwrap();
        ledger.recall(missed, MutationOutcome::Leased, 101).unwrap();
        assert_eq!(ledger.pending(), 1);

        assert_eq!(ledger.deliver(missed, 103).unwrap(), Some(3));
        assert_eq!(ledger.deliver(missed, 200).unwrap(), None);
        assert_eq!(ledger.pending(), 0);
    }

    #[test]
    fn broken_guarantees_are_errors() {
        let mut ledger = Ledger::default();
        let recalled = ledger.add(100);
        let delivered = ledger.add(100);
        assert!(ledger.deliver(delivered, 99).is_err(), "early");
        assert!(ledger.deliver(7, 100).is_err(), "from the backlog");
        assert!(ledger.recall(recalled, MutationOutcome::Gone, 99).is_err(), "lost");

        ledger.recall(recalled, MutationOutcome::Done, 99).unwrap();
        assert!(ledger.deliver(recalled, 100).is_err(), "delivered after its recall");
        ledger.deliver(delivered, 100).unwrap();
        assert!(ledger.recall(delivered, MutationOutcome::Done, 101).is_err(), "recalled after its delivery");
    }
}
