//! A hash chain over the contents of a group's log.
//!
//! Within one cluster, a log ID identifies an entry and all that precede it. A copy of the cluster, or one that was
//! rolled back, assigns the same IDs to other entries, so only the contents tell the two histories apart. The chain
//! detects such accidents. It is not cryptographic.

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::codec::{CodecError, decode_applied, decode_log_hash, entry_checksum, log_id_of};
use crate::types::{Entry, LogId};

/// A log entry, identified together with its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashedLogId {
    /// The entry's ID.
    pub log_id: LogId,
    /// The hash of the log up to and including the entry. It starts at 0, also after a restore or a salvage.
    pub hash: u64,
}

impl HashedLogId {
    /// Returns the last applied entry from the record of a state store, which is empty before the first commit.
    pub(crate) fn of_applied(record: &Bytes) -> Result<HashedLogId, CodecError> {
        let start = log_id_of(0, 0, 0);
        if record.is_empty() {
            return Ok(HashedLogId { log_id: start, hash: 0 });
        }
        let log_id = decode_applied(record.clone())?.last_log_id.unwrap_or(start);
        Ok(HashedLogId { log_id, hash: decode_log_hash(record.clone())? })
    }
}

/// Returns the hash of the log that ends with `entry`, given the hash of the log before it.
pub(crate) fn extend(before: u64, entry: &Entry) -> u64 {
    // Readers name the entry after which they start, so none of them can include the first one.
    if entry.log_id.index == 0 {
        return before;
    }
    // The checksum covers the whole entry, and costs no second pass over its payload.
    let words = [before, u64::from(entry_checksum(entry))];
    XxHash3_64::oneshot(words.map(u64::to_be_bytes).as_flattened())
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::Proposal;

    fn hash(payloads: [&'static str; 2]) -> u64 {
        (1..).zip(payloads).fold(0, |hash, (index, payload)| {
            let payload = EntryPayload::Normal(Proposal::new(payload.into()));
            extend(hash, &Entry { log_id: log_id_of(1, 1, index), payload })
        })
    }

    #[test]
    fn logs_with_the_same_ids_and_the_same_last_entry_differ_by_an_earlier_one() {
        assert_ne!(hash(["publish", "tick"]), hash(["recall", "tick"]));
    }

    #[test]
    fn the_hash_is_part_of_the_stored_format() {
        assert_eq!(hash(["publish", "tick"]), 14_711_151_346_419_453_372);
    }
}
