//! The assignment of tables to RocksDB column families.

use dwell_machine::Table;

/// A column family. Rows with similar lifetimes and access patterns share memtables and files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    /// Small rows that are read by key.
    Default,
    /// Message bodies, which make up most of the data. They are written in key order, read by key, and eventually
    /// deleted.
    Messages,
    /// Small index entries that are scanned and deleted in ascending key order.
    Index,
}

impl Family {
    pub const ALL: [Family; 3] = [Family::Default, Family::Messages, Family::Index];

    /// Returns the name of the column family. These names are stored on disk and must never change.
    pub fn name(self) -> &'static str {
        match self {
            Family::Default => rocksdb::DEFAULT_COLUMN_FAMILY_NAME,
            Family::Messages => "messages",
            Family::Index => "index",
        }
    }

    /// Returns the column family of a table. The mapping must never change, or existing rows would become unreachable.
    pub fn of(table: Table) -> Family {
        match table {
            // Bodies shared by several messages have the same access pattern as bodies stored inline.
            Table::Messages | Table::Bodies => Family::Messages,
            Table::Ready
            | Table::Timers
            | Table::Outcomes
            | Table::Due
            | Table::Overdue
            | Table::MessageIds
            | Table::Waiting
            | Table::GroupMembers
            | Table::Turns
            | Table::SuspectTurns
            | Table::Retained
            | Table::Failed
            | Table::FailedOrder
            | Table::Windows => Family::Index,
            Table::Meta
            | Table::Queues
            | Table::Consumers
            | Table::Producers
            | Table::Positions
            | Table::Files
            | Table::TopologyChanges
            | Table::FileObjects
            | Table::Outboxes
            | Table::Leases
            | Table::Places
            | Table::LastFailures
            | Table::Exchanges
            | Table::Bindings
            | Table::BodyShares
            // These counters are mostly read by key and then overwritten.
            | Table::DueCounts
            | Table::Groups
            | Table::Versions
            // Most deduplication IDs are new, so most lookups find nothing. This column family's Bloom filter makes
            // such lookups cheap.
            | Table::Dedupe
            | Table::Schedules
            | Table::Users
| Table::ConsoleSessions
            | Table::Zones
            | Table::Catalog
            | Table::Policies
            | Table::Calendars
            | Table::WriteGrants
            | Table::Garbage
            | Table::History
            | Table::HistoryIndex
            // In `Endings`, each queue repeatedly overwrites the same key.
            | Table::Endings => Family::Default,
        }
    }
}

/// The key prefix reserved for the last applied log position. No table may use this prefix.
pub(super) const APPLIED_TAG: u8 = 0;

/// The size of the stack buffer used to prepend the table prefix to a key without allocating. It is large enough for
/// all of the state machine's fixed-length keys.
const STACK_KEY_BYTES: usize = 96;

/// Calls `read` with the on-disk form of a key: the one-byte table prefix `tag`, followed by `key`.
pub(super) fn with_tagged<R>(tag: u8, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> R {
    let mut buffer = [0; STACK_KEY_BYTES];
    match buffer.get_mut(..=key.len()) {
        Some(tagged) => {
            tagged[0] = tag;
            tagged[1..].copy_from_slice(key);
            read(tagged)
        }
        None => read(&tagged(tag, key)),
    }
}

/// Returns the on-disk form of a key: the one-byte table prefix `tag`, followed by `key`.
pub(super) fn tagged(tag: u8, key: &[u8]) -> Vec<u8> {
    let mut tagged = Vec::with_capacity(1 + key.len());
    tagged.push(tag);
    tagged.extend_from_slice(key);
    tagged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_and_heap_tagging_agree_for_all_key_lengths() {
        for length in [0, 1, STACK_KEY_BYTES - 1, STACK_KEY_BYTES, STACK_KEY_BYTES + 1, 1000] {
            let key = vec![7; length];
            with_tagged(3, &key, |short| assert_eq!(short, tagged(3, &key), "{length} bytes"));
        }
    }

    #[test]
    fn no_table_has_the_tag_of_the_applied_record() {
        assert!(Table::ALL.iter().all(|table| *table as u8 != APPLIED_TAG));
    }
}
