//! A hash of the entire state store, used to compare replicas.

use std::fmt;
use std::hash::Hasher as _;

use siphasher::sip128::{Hasher128 as _, SipHasher13};

use super::table::Table;

/// A 128-bit hash of all rows in the state store. The same data has the same digest on every platform and in every
/// version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateDigest {
    /// The hash of all rows.
    pub hash: [u8; 16],
    /// The number of rows.
    pub rows: u64,
    /// The total size of all keys and values.
    pub bytes: u64,
}

impl fmt::Display for StateDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hash.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A builder that computes a [`StateDigest`] one row at a time.
#[derive(Debug, Default)]
pub struct DigestBuilder {
    hasher: SipHasher13,
    rows: u64,
    bytes: u64,
}

impl DigestBuilder {
    /// Adds a row to the digest. Rows must be added in sorted order, first by table tag and then by key.
    pub fn add(&mut self, table: Table, key: &[u8], value: &[u8]) {
        // Length prefixes make the encoding unambiguous, and the fixed byte order makes it portable.
        self.hasher.write(&[table as u8]);
        self.hasher.write(&(key.len() as u64).to_be_bytes());
        self.hasher.write(key);
        self.hasher.write(&(value.len() as u64).to_be_bytes());
        self.hasher.write(value);
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// Returns the digest of the rows added so far.
    pub fn finish(&self) -> StateDigest {
        StateDigest { hash: self.hasher.finish128().as_bytes(), rows: self.rows, bytes: self.bytes }
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;

    use super::*;
    use crate::MemoryStore;
    use crate::Store as _;

    fn digest_of(rows: &[(Table, &'static str, &'static str)]) -> StateDigest {
        let mut store = MemoryStore::default();
        for (table, key, value) in rows {
            store.put(*table, key.as_bytes(), Bytes::from(*value));
        }
        store.digest()
    }

    #[test]
    fn the_digest_is_stable() {
        let digest = digest_of(&[(Table::Queues, "a", "b"), (Table::Schedules, "c", "")]);
        assert_eq!((digest.rows, digest.bytes), (2, 3));
        assert_eq!(digest.to_string(), "19e0fbeb4f3f24ebea3c7cece58fb3d5");
        assert_eq!(digest_of(&[]).to_string(), "0db4d9615d9334210333fb31d05e1cb9");
    }

    #[test]
    fn the_digest_ignores_write_order() {
        let rows = [(Table::Schedules, "c", "d"), (Table::Queues, "b", ""), (Table::Queues, "a", "")];
        let mut reversed = rows;
        reversed.reverse();
        assert_eq!(digest_of(&rows), digest_of(&reversed));
    }

    #[test]
    fn any_row_difference_changes_the_digest() {
        let original = digest_of(&[(Table::Queues, "ab", "cd"), (Table::Queues, "b", "c")]);
        for other in [
            vec![(Table::Queues, "ab", "cd")],
            vec![(Table::Queues, "ab", "cd"), (Table::Queues, "b", "c"), (Table::Queues, "c", "")],
            vec![(Table::Queues, "ab", "cd"), (Table::Queues, "b", "d")],
            vec![(Table::Queues, "ab", "cd"), (Table::Queues, "c", "c")],
            vec![(Table::Queues, "ab", "cd"), (Table::Meta, "b", "c")],
            // Only the boundary between key and value differs here.
            vec![(Table::Queues, "a", "bcd"), (Table::Queues, "b", "c")],
        ] {
            assert_ne!(digest_of(&other), original, "{other:?}");
        }
    }

    #[test]
    fn tables_are_in_the_order_of_their_tags() {
        assert!(Table::ALL.is_sorted_by_key(|table| *table as u8));
        assert!(Table::ALL.is_sorted());
    }
}
