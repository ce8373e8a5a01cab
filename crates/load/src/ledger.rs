//! Tracks whether each message was confirmed and received.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

const CONFIRMED: u8 = 1;
const RECEIVED: u8 = 2;

/// The state of every message in a run, shared by all producers and consumers.
#[derive(Debug, Default)]
pub struct Ledger {
    producers: Vec<Mutex<Vec<u8>>>,
    confirmed: AtomicU64,
    failed: AtomicU64,
    received: AtomicU64,
    duplicates: AtomicU64,
    /// Confirmed messages that have not been received.
    outstanding: AtomicU64,
}

impl Ledger {
    /// Creates an empty ledger for the given number of producers.
    pub fn new(producers: u32) -> Ledger {
        Ledger::expecting(&vec![0; producers as usize])
    }

    /// Creates a ledger for consuming the messages that an earlier run published. `messages` lists the number of
    /// confirmed messages from each producer.
    pub fn expecting(messages: &[u64]) -> Ledger {
        Ledger {
            producers: messages.iter().map(|count| Mutex::new(vec![CONFIRMED; *count as usize])).collect(),
            outstanding: AtomicU64::new(messages.iter().sum()),
            ..Ledger::default()
        }
    }

    /// Records a confirmed publish.
    pub fn confirm(&self, producer: u32, number: u64) {
        let before = self.mark(producer, number, CONFIRMED);
        self.confirmed.fetch_add(1, Ordering::Relaxed);
        if before & RECEIVED == 0 {
            self.outstanding.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a failed publish.
    pub fn fail(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a delivery. Returns true if the message has not been received before.
    pub fn receive(&self, producer: u32, number: u64) -> bool {
        let before = self.mark(producer, number, RECEIVED);
        if before & RECEIVED != 0 {
            self.duplicates.fetch_add(1, Ordering::Relaxed);
            return false;
        }
        self.received.fetch_add(1, Ordering::Relaxed);
        // Only confirmed messages count as outstanding, and a message can be delivered before its publish is confirmed.
        if before & CONFIRMED != 0 {
            self.outstanding.fetch_sub(1, Ordering::Relaxed);
        }
        true
    }

    fn mark(&self, producer: u32, number: u64, what: u8) -> u8 {
        let Some(messages) = self.producers.get(producer as usize) else { return 0 };
        let mut messages = messages.lock();
        let position = number as usize;
        if position >= messages.len() {
            messages.resize(position + 1, 0);
        }
        let before = messages[position];
        messages[position] = before | what;
        before
    }

    /// Returns the number of confirmed publishes.
    pub fn confirmed(&self) -> u64 {
        self.confirmed.load(Ordering::Relaxed)
    }

    /// Returns the number of publishes that were rejected or have an unknown outcome.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns the number of distinct messages received.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Returns the number of duplicate deliveries.
    pub fn duplicates(&self) -> u64 {
        self.duplicates.load(Ordering::Relaxed)
    }

    /// Returns the number of confirmed messages not yet received.
    pub fn outstanding(&self) -> u64 {
        self.outstanding.load(Ordering::Relaxed)
    }

    /// Scans the ledger and counts the messages that were confirmed but never received.
    pub fn lost(&self) -> u64 {
        let lost = |messages: &Mutex<Vec<u8>>| {
            messages.lock().iter().filter(|state| **state & (CONFIRMED | RECEIVED) == CONFIRMED).count() as u64
        };
        self.producers.iter().map(lost).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmed_message_counts_as_lost_until_received() {
        let ledger = Ledger::new(2);
        ledger.confirm(0, 0);
        ledger.confirm(1, 5);
        ledger.receive(1, 5);
        ledger.fail();
        assert_eq!((ledger.lost(), ledger.outstanding(), ledger.confirmed(), ledger.failed()), (1, 1, 2, 1));
        ledger.receive(0, 0);
        assert_eq!((ledger.lost(), ledger.outstanding(), ledger.received()), (0, 0, 2));
    }

    #[test]
    fn a_message_may_arrive_before_its_confirm_or_twice() {
        let ledger = Ledger::new(1);
        assert!(ledger.receive(0, 3));
        ledger.confirm(0, 3);
        assert!(!ledger.receive(0, 3));
        assert_eq!((ledger.lost(), ledger.outstanding()), (0, 0));
        assert_eq!((ledger.received(), ledger.duplicates()), (1, 1));
    }

    #[test]
    fn messages_of_an_earlier_run_are_expected() {
        let ledger = Ledger::expecting(&[2, 1]);
        assert_eq!((ledger.outstanding(), ledger.confirmed()), (3, 0));
        ledger.receive(0, 1);
        assert_eq!((ledger.lost(), ledger.outstanding()), (2, 2));
    }
}
