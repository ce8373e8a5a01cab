//! The encoding of database keys. Integers are big-endian, so that byte order matches numeric order.

use std::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::error::{StoreResult, malformed};
use super::row_key::RowKey;
use super::table::Table;

/// The key of the only row in the `Meta` table.
pub(crate) const META: &[u8] = b"machine";

/// The key of the only row in the `Zones` table.
pub(crate) const ZONES: &[u8] = b"zones";

/// Returns the key of a `Queues`, `Consumers`, `Exchanges`, `Bindings`, `Bodies`, `BodyShares` or `Schedules` row.
pub(crate) fn id(id: u64) -> [u8; 8] {
    id.to_be_bytes()
}

/// Returns a key for the `Places` table, or for a table of numbered runs or pages.
#[inline]
pub(crate) fn message(queue: u64, sequence: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&queue.to_be_bytes());
    key[8..].copy_from_slice(&sequence.to_be_bytes());
    key
}

/// Parses the queue ID and sequence number from a [`message`] key. Returns `None` if the key is malformed.
pub(crate) fn parse_message(key: &[u8]) -> Option<(u64, u64)> {
    let (queue, sequence) = key.split_at_checked(8)?;
    Some((u64::from_be_bytes(queue.try_into().ok()?), u64::from_be_bytes(sequence.try_into().ok()?)))
}

/// The key of a `Messages` row. Within a queue, the keys without a due time sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordKey {
    pub queue: u64,
    /// The message's original due time, or 0 if the message is stored in publish order.
    pub due_ms: u64,
    pub sequence: u64,
}

impl RecordKey {
    /// The byte that precedes a due time. No sequence number is large enough to start with it.
    const DUE_MARKER: u8 = 0xff;

    #[inline]
    pub fn encode(self) -> RowKey {
        if self.due_ms == 0 {
            return message(self.queue, self.sequence)[..].into();
        }
        let mut key = [Self::DUE_MARKER; 25];
        key[..8].copy_from_slice(&id(self.queue));
        key[9..].copy_from_slice(&message(self.due_ms, self.sequence));
        key[..].into()
    }

    pub fn parse(key: &[u8]) -> StoreResult<RecordKey> {
        let parsed =
            match key.split_first_chunk() {
                Some((queue, [Self::DUE_MARKER, rest @ ..])) => parse_message(rest)
                    .map(|(due_ms, sequence)| RecordKey { queue: u64::from_be_bytes(*queue), due_ms, sequence }),
                _ => parse_message(key).map(|(queue, sequence)| RecordKey { queue, due_ms: 0, sequence }),
            };
        parsed.ok_or_else(|| malformed(Table::Messages, key))
    }
}

/// A message's position in the queue. Within a priority level, messages are ordered by ready time and then by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub due_at_ms: u64,
    pub sequence: u64,
}

impl Position {
    pub const MIN: Position = Position { due_at_ms: 0, sequence: 0 };
    pub const MAX: Position = Position { due_at_ms: u64::MAX, sequence: u64::MAX };

    /// Returns the position in a message's index keys, given its [rank offset](crate::MessageRecord::rank_offset).
    #[inline]
    pub fn ranked(self, offset: u64) -> Position {
        Position { sequence: self.sequence.wrapping_sub(offset), ..self }
    }

    /// Reverses [`Position::ranked`].
    #[inline]
    pub fn unranked(self, offset: u64) -> Position {
        Position { sequence: self.sequence.wrapping_add(offset), ..self }
    }

    /// Returns the smallest position after this one.
    pub fn successor(self) -> Position {
        Position { sequence: self.sequence.saturating_add(1), ..self }
    }
}

/// Parses the position at the end of a key. Returns `None` if the key is too short.
pub(crate) fn parse_position(key: &[u8]) -> Option<Position> {
    let (due_at_ms, sequence) = parse_message(key.last_chunk::<16>()?)?;
    Some(Position { due_at_ms, sequence })
}

/// Returns the key of a `Ready`, `Due`, `Overdue`, `Waiting`, `Turns` or `SuspectTurns` row. Higher priorities sort first.
#[inline]
pub(crate) fn ready(queue: u64, priority: u8, position: Position) -> [u8; 25] {
    let mut key = [0; 25];
    key[..8].copy_from_slice(&queue.to_be_bytes());
    key[8] = !priority;
    key[9..17].copy_from_slice(&position.due_at_ms.to_be_bytes());
    key[17..].copy_from_slice(&position.sequence.to_be_bytes());
    key
}

/// Hashes a message ID or an ordering group name using SipHash-1-3 with an all-zero key. The result is never 0 and does
/// not depend on any state.
///
/// Indexes cannot distinguish two names that have the same hash. If the difference matters, the caller must compare the
/// names themselves.
pub(crate) fn hash(name: &str) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(name.as_bytes());
    hasher.finish().max(1)
}

/// Returns the key of a `MessageIds` row.
#[inline]
pub(crate) fn message_id(queue: u64, hash: u64, sequence: u64) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&queue.to_be_bytes());
    key[8..16].copy_from_slice(&hash.to_be_bytes());
    key[16..].copy_from_slice(&sequence.to_be_bytes());
    key
}

/// Returns the key of a `FailedOrder` row, or the cursor of a scan in due order.
#[inline]
pub(crate) fn due(queue: u64, position: Position) -> [u8; 24] {
    message_id(queue, position.due_at_ms, position.sequence)
}

/// Parses the last two integers from a [`message_id`] or [`due`] key. Returns `None` if the key is malformed.
pub(crate) fn parse_triple(key: &[u8]) -> Option<(u64, u64)> {
    if key.len() != 24 {
        return None;
    }
    parse_message(&key[8..])
}

/// Returns the key of a `DueCounts` row.
pub(crate) fn due_count(queue: u64, level: u8, page: u64) -> [u8; 17] {
    let mut key = [0; 17];
    key[..8].copy_from_slice(&queue.to_be_bytes());
    key[8] = level;
    key[9..].copy_from_slice(&page.to_be_bytes());
    key
}

/// Returns the page number in the key of a `DueCounts` row.
pub(crate) fn parse_due_count(row_key: &[u8]) -> StoreResult<u64> {
    parse_id(Table::DueCounts, row_key.get(9..).unwrap_or_default())
}

/// Returns the key of a `Groups` row.
pub(crate) fn group(queue: u64, group: u64) -> [u8; 16] {
    message(queue, group)
}

/// Returns the key of a `GroupMembers` row. Keys within a group sort in delivery order.
pub(crate) fn member(queue: u64, group: u64, priority: u8, position: Position) -> [u8; 33] {
    let mut key = [0; 33];
    key[..8].copy_from_slice(&queue.to_be_bytes());
    key[8..16].copy_from_slice(&group.to_be_bytes());
    key[16] = !priority;
    key[17..25].copy_from_slice(&position.due_at_ms.to_be_bytes());
    key[25..].copy_from_slice(&position.sequence.to_be_bytes());
    key
}

/// Returns the key of a `Dedupe` row. The dedupe ID comes last, so it needs no terminator.
pub(crate) fn dedupe(queue: u64, dedupe_id: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(8 + dedupe_id.len());
    key.extend_from_slice(&queue.to_be_bytes());
    key.extend_from_slice(dedupe_id.as_bytes());
    key
}

/// Returns the key of an `Outboxes` row. A user name contains no control characters, so a zero byte terminates it.
pub(crate) fn outbox(user: &str, name: &str) -> Vec<u8> {
    [user.as_bytes(), &[0], name.as_bytes()].concat()
}

/// Returns the key of a `FileObjects` row. A file's name contains no control characters, so a zero byte terminates it.
pub(crate) fn file_object(file: &str, object: &[u8]) -> Vec<u8> {
    [file.as_bytes(), &[0], object].concat()
}

/// The action that a timer performs. Timers with the same due time fire in the order of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum TimerKind {
    /// Makes a scheduled message ready for delivery. It is stored as the message's `Due` row, never in `Timers`.
    Release = 1,
    /// Expires a message that is not leased.
    Expire = 2,
    /// Expires a deduplication ID. The timer's `sequence` field identifies the original message.
    Dedupe = 3,
    /// Removes a producer if it is idle. The timer's `sequence` field holds the producer number.
    Producer = 4,
    /// Fires a schedule, or deletes a finished schedule after its retention period. The timer's `queue` field holds the
    /// schedule ID.
    Schedule = 5,
    /// Deletes a queue if it is idle.
    IdleQueue = 6,
    /// Resumes dead-lettering that was deferred because a log entry reached its work limit.
    Death = 7,
    /// Resumes delivery when a queue's rate limit has a token again.
    Throttle = 8,
    /// Resumes a rate-limited group, or deletes its full bucket. The timer's `sequence` field holds the group.
    Group = 9,
    /// Deletes a queue's oldest history.
    History = 10,
    /// Starts or ends the draining of a consumer for a suspect.
    Drain = 11,
    /// Deletes a queue's oldest failed messages.
    Failed = 12,
    /// Deletes a queue's garbage.
    Sweep = 13,
    /// Opens or closes a queue that has a calendar, or ends its pause.
    Gate = 14,
}

/// The decoded key of a `Timers` row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timer {
    pub at_ms: u64,
    pub kind: TimerKind,
    pub queue: u64,
    pub sequence: u64,
}

impl Timer {
    /// Returns the timer that makes a scheduled message ready at its due time.
    pub fn release(queue: u64, position: Position) -> Timer {
        Timer { at_ms: position.due_at_ms, kind: TimerKind::Release, queue, sequence: position.sequence }
    }

    /// Returns the timer that expires a message.
    pub fn expiry(queue: u64, sequence: u64, at_ms: u64) -> Timer {
        Timer { at_ms, kind: TimerKind::Expire, queue, sequence }
    }

    pub fn key(self) -> [u8; 25] {
        let mut key = [0; 25];
        key[..8].copy_from_slice(&self.at_ms.to_be_bytes());
        key[8] = self.kind as u8;
        key[9..17].copy_from_slice(&self.queue.to_be_bytes());
        key[17..].copy_from_slice(&self.sequence.to_be_bytes());
        key
    }

    /// Parses a timer key. Returns `None` if the key is malformed.
    pub fn parse(key: &[u8]) -> Option<Timer> {
        if key.len() != 25 {
            return None;
        }
        let number = |range: std::ops::Range<usize>| key[range].try_into().ok().map(u64::from_be_bytes);
        let kind = match key[8] {
            1 => TimerKind::Release,
            2 => TimerKind::Expire,
            3 => TimerKind::Dedupe,
            4 => TimerKind::Producer,
            5 => TimerKind::Schedule,
            6 => TimerKind::IdleQueue,
            7 => TimerKind::Death,
            8 => TimerKind::Throttle,
            9 => TimerKind::Group,
            10 => TimerKind::History,
            11 => TimerKind::Drain,
            12 => TimerKind::Failed,
            13 => TimerKind::Sweep,
            14 => TimerKind::Gate,
            _ => return None,
        };
        Some(Timer { at_ms: number(0..8)?, kind, queue: number(9..17)?, sequence: number(17..25)? })
    }
}

/// Returns a lower bound on the keys of the timers that are due at or after `at_ms`.
pub(crate) fn timers_from(at_ms: u64) -> [u8; 8] {
    at_ms.to_be_bytes()
}

/// An exclusive upper bound on all `Timers` keys.
pub(crate) const TIMERS_END: [u8; 9] = [0xff; 9];

/// Returns a key for the `Outcomes` table. The producer ID is encoded by escaping its zero bytes and appending a
/// terminator. This ensures that IDs of different lengths sort correctly, and that no encoded ID is a prefix of
/// another.
pub(crate) fn outcome(producer_id: &str, sequence: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(producer_id.len() + 10);
    for byte in producer_id.bytes() {
        key.push(byte);
        if byte == 0 {
            key.push(0xff);
        }
    }
    key.extend_from_slice(&[0, 0]);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

/// Parses a key encoded by [`id`].
pub(crate) fn parse_id(table: Table, row_key: &[u8]) -> StoreResult<u64> {
    row_key.try_into().map(u64::from_be_bytes).map_err(|_| malformed(table, row_key))
}

/// Converts a stored priority to the single byte that is used in keys.
#[inline]
pub(crate) fn priority(priority: u32) -> u8 {
    u8::try_from(priority).unwrap_or(u8::MAX)
}

/// Returns the smallest key that sorts after `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn timer() -> impl Strategy<Value = Timer> {
        let kind = prop_oneof![
            Just(TimerKind::Release),
            Just(TimerKind::Expire),
            Just(TimerKind::Dedupe),
            Just(TimerKind::Producer),
            Just(TimerKind::Schedule),
            Just(TimerKind::IdleQueue),
        ];
        (any::<u64>(), kind, any::<u64>(), any::<u64>()).prop_map(|(at_ms, kind, queue, sequence)| Timer {
            at_ms,
            kind,
            queue,
            sequence,
        })
    }

    #[test]
    fn the_hash_of_a_name_is_the_same_in_every_version() {
        assert_eq!(hash("order-17"), 15_630_414_760_807_243_356);
    }

    proptest! {
        #[test]
        fn record_keys_round_trip_and_preserve_order(
            parts in prop::array::uniform2((0..2_u64, prop_oneof![0..3_u64, any::<u64>()], 0..1_u64 << 63)),
        ) {
            let [one, two] = parts.map(|(queue, due_ms, sequence)| RecordKey { queue, due_ms, sequence });
            prop_assert_eq!(RecordKey::parse(&one.encode()).unwrap(), one);
            prop_assert_eq!(one.encode().cmp(&two.encode()), one.cmp(&two));
        }

        #[test]
        fn timer_keys_preserve_order_and_round_trip(a in timer(), b in timer()) {
            prop_assert_eq!(a.key().cmp(&b.key()), a.cmp(&b));
            prop_assert_eq!(Timer::parse(&a.key()), Some(a));
        }

        #[test]
        fn ready_keys_sort_by_priority_then_position(
            a in (any::<u8>(), 0u64..4, 0u64..4), b in (any::<u8>(), 0u64..4, 0u64..4), queue: u64,
        ) {
            let position = |(_, due_at_ms, sequence)| Position { due_at_ms, sequence };
            let order = b.0.cmp(&a.0).then(position(a).cmp(&position(b)));
            let left = ready(queue, a.0, position(a));
            let right = ready(queue, b.0, position(b));
            prop_assert_eq!(left.cmp(&right), order);
            prop_assert_eq!(parse_position(&left), Some(position(a)));
        }

        #[test]
        fn message_keys_sort_by_queue_then_sequence(a: (u64, u64), b: (u64, u64)) {
            prop_assert_eq!(message(a.0, a.1).cmp(&message(b.0, b.1)), a.cmp(&b));
            prop_assert_eq!(parse_message(&message(a.0, a.1)), Some(a));
        }

        #[test]
        fn three_part_keys_sort_lexicographically(a: (u64, u64, u64), b: (u64, u64, u64)) {
            prop_assert_eq!(message_id(a.0, a.1, a.2).cmp(&message_id(b.0, b.1, b.2)), a.cmp(&b));
            prop_assert_eq!(parse_triple(&message_id(a.0, a.1, a.2)), Some((a.1, a.2)));
        }

        #[test]
        fn due_counts_sort_by_level_then_page(a: (u64, u8, u64), b: (u64, u8, u64)) {
            prop_assert_eq!(due_count(a.0, a.1, a.2).cmp(&due_count(b.0, b.1, b.2)), a.cmp(&b));
        }

        #[test]
        fn member_keys_sort_by_group_then_priority_then_position(
            a in (0u64..3, any::<u8>(), 0u64..4, 0u64..4), b in (0u64..3, any::<u8>(), 0u64..4, 0u64..4), queue: u64,
        ) {
            let position = |(_, _, due_at_ms, sequence)| Position { due_at_ms, sequence };
            let order = a.0.cmp(&b.0).then(b.1.cmp(&a.1)).then(position(a).cmp(&position(b)));
            let left = member(queue, a.0, a.1, position(a));
            let right = member(queue, b.0, b.1, position(b));
            prop_assert_eq!(left.cmp(&right), order);
            prop_assert_eq!(parse_position(&left), Some(position(a)));
        }

        #[test]
        fn dedupe_keys_sort_by_queue_then_id_of_any_length(
            a in (0u64..3, "[\0ab]{0,4}"), b in (0u64..3, "[\0ab]{0,4}"),
        ) {
            prop_assert_eq!(dedupe(a.0, &a.1).cmp(&dedupe(b.0, &b.1)), a.cmp(&b));
        }

        #[test]
        fn outcome_keys_sort_by_name_of_any_length_then_sequence(
            a in ("[\0ab]{0,4}", 0u64..3), b in ("[\0ab]{0,4}", 0u64..3),
        ) {
            prop_assert_eq!(outcome(&a.0, a.1).cmp(&outcome(&b.0, b.1)), a.cmp(&b));
        }
    }
}
