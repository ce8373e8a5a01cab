//! Records when each message was published and removed, and checks a restored queue against that record.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::ensure;

/// An operation on one message. Unless it is confirmed, it may take effect at any time after it was first sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Operation {
    sent: Option<SystemTime>,
    confirmed: Option<SystemTime>,
}

impl Operation {
    pub fn send(&mut self) {
        self.sent.get_or_insert_with(SystemTime::now);
    }

    pub fn confirm(&mut self) {
        self.confirmed.get_or_insert_with(SystemTime::now);
    }
}

/// The operations on one message.
#[derive(Debug, Clone, Copy, Default)]
pub struct Record {
    pub publish: Operation,
    pub ack: Operation,
    pub recall: Operation,
}

impl Record {
    /// Adds the unconfirmed operations of `other`, whose client may still retry them.
    pub fn adopt_unconfirmed(&mut self, other: &Record) {
        let pairs = [(&mut self.publish, other.publish), (&mut self.ack, other.ack), (&mut self.recall, other.recall)];
        for (own, other) in pairs.into_iter().filter(|(_, other)| other.confirmed.is_none()) {
            own.sent = own.sent.or(other.sent);
        }
    }
}

/// Checks that `found`, a list of indexes into `records`, reflects every operation that was confirmed before
/// `recovery_point`, and none that was sent after `horizon`.
///
/// Returns the numbers of publishes, acknowledgements and recalls that had to be in effect.
pub fn check(
    records: &[Record],
    found: &[usize],
    recovery_point: SystemTime,
    horizon: SystemTime,
) -> anyhow::Result<[usize; 3]> {
    let required = |operation: Operation| operation.confirmed.is_some_and(|time| time < recovery_point);
    let allowed = |operation: Operation| operation.sent.is_some_and(|time| time <= horizon);
    let mut present = BTreeSet::new();
    for &id in found {
        ensure!(id < records.len() && present.insert(id), "message {id} is duplicated or was never sent");
    }
    let mut counts = [0; 3];
    for (id, record) in records.iter().enumerate() {
        let Record { publish, ack, recall } = *record;
        if present.contains(&id) {
            ensure!(allowed(publish), "message {id} was published after {horizon:?}: {record:?}");
            ensure!(!required(ack) && !required(recall), "message {id} is back at {recovery_point:?}: {record:?}");
        } else {
            let may_be_absent = !required(publish) || allowed(ack) || allowed(recall);
            ensure!(may_be_absent, "message {id} is lost at {recovery_point:?}: {record:?}");
        }
        for (count, operation) in counts.iter_mut().zip([publish, ack, recall]) {
            *count += usize::from(required(operation));
        }
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_unconfirmed_operations_and_those_between_the_recovery_point_and_the_horizon_are_optional() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let [before, between, after] =
            [1, 3, 5].map(|time| Operation { sent: Some(at(time)), confirmed: Some(at(time)) });
        let unknown = Operation { confirmed: None, ..before };
        let never = Operation::default();
        for (publish, removal, may_be_present, may_be_absent) in [
            (before, never, true, false),
            (between, never, true, true),
            (unknown, never, true, true),
            (after, never, false, true),
            (before, before, false, true),
            (before, between, true, true),
            (before, unknown, true, true),
            (before, after, true, false),
        ] {
            for (ack, recall) in [(removal, never), (never, removal)] {
                let record = Record { publish, ack, recall };
                let accepts = |found: &[usize]| check(&[record], found, at(2), at(4)).is_ok();
                assert_eq!((accepts(&[0]), accepts(&[])), (may_be_present, may_be_absent), "{record:?}");
                assert!(!accepts(&[0, 0]) && !accepts(&[0, 1]));
            }
        }
    }
}
