//! Collects exported messages in a temporary file, and writes them in the order in which they are due.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;
use prost::Message as _;
use twox_hash::XxHash3_64;

use crate::line;

/// The number of messages that an export wrote, and of those that it left out.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Exported {
    /// The messages written.
    pub written: u64,
    /// The messages in states that were not selected.
    pub unselected: u64,
    /// The messages whose place another one with the same ID takes.
    pub superseded: u64,
    /// The messages that expire before they can be delivered.
    pub expiring: u64,
}

/// A message's sort keys, and its place in the file.
#[derive(Clone, Copy)]
struct Entry {
    due_at_ms: i64,
    rank: u64,
    sequence: u64,
    id_hash: u64,
    group_hash: u64,
    blocks_group: bool,
    offset: u64,
    bytes: usize,
}

pub struct Spool<'a> {
    states: &'a [v1::MessageState],
    file: BufWriter<File>,
    entries: Vec<Entry>,
    /// The sequence numbers and origins of held messages, which reappear if they are routed during the export.
    held: HashSet<u64>,
    /// The due time of the message that occupies each group, by the hash of the group.
    blocked_until_ms: HashMap<u64, i64>,
    /// The hashes of the IDs with a conflict action, which only a holding queue exports.
    contested: HashSet<u64>,
    counts: Exported,
}

impl<'a> Spool<'a> {
    /// Creates a spool that keeps the messages in `states`.
    pub fn new(states: &'a [v1::MessageState]) -> io::Result<Spool<'a>> {
        Ok(Spool {
            states,
            file: BufWriter::new(tempfile::tempfile()?),
            entries: Vec::new(),
            held: HashSet::new(),
            blocked_until_ms: HashMap::new(),
            contested: HashSet::new(),
            counts: Exported::default(),
        })
    }

    pub fn push(&mut self, message: v1::ExportedMessage) -> io::Result<()> {
        let numbers = [message.sequence, message.origin];
        if !message.held && numbers.iter().any(|number| self.held.contains(number)) {
            return Ok(());
        }
        if !self.states.contains(&message.state()) {
            self.counts.unselected += 1;
            return Ok(());
        }
        if message.superseded || message.expired {
            self.counts.superseded += u64::from(message.superseded);
            self.counts.expiring += u64::from(message.expired);
            return Ok(());
        }
        if message.held {
            self.held.extend(numbers);
        }
        let v1::ExportedMessage { publish, sequence, rank, blocks_group, .. } = message;
        let publish = publish.unwrap_or_default();
        let Some(Visible::DueAtMs(due_at_ms)) = publish.timing.and_then(|timing| timing.visible) else {
            return Err(io::Error::other("the server sent a message without a due time"));
        };
        let group_hash = XxHash3_64::oneshot(publish.group.as_bytes());
        let encoded = publish.encode_to_vec();
        if blocks_group {
            let until_ms = self.blocked_until_ms.entry(group_hash).or_default();
            *until_ms = due_at_ms.max(*until_ms);
        }
        let id_hash = XxHash3_64::oneshot(publish.message.as_ref().map_or(&[], |it| it.message_id.as_bytes()));
        if publish.on_conflict.is_some() {
            self.contested.insert(id_hash);
        }
        let offset = self.entries.last().map_or(0, |last| last.offset + last.bytes as u64);
        self.entries.push(Entry {
            due_at_ms,
            rank,
            sequence,
            id_hash,
            group_hash,
            blocks_group,
            offset,
            bytes: encoded.len(),
        });
        self.file.write_all(&encoded)
    }

    /// Writes the messages as lines. Those that wait behind a retry in their group get its due time and follow it.
    pub fn write(self, output: impl Write) -> io::Result<Exported> {
        let Spool { mut file, mut entries, blocked_until_ms, contested, mut counts, .. } = self;
        file.flush()?;
        let start_ms = |it: &Entry| it.due_at_ms.max(blocked_until_ms.get(&it.group_hash).copied().unwrap_or(0));
        entries.sort_unstable_by_key(|it| (start_ms(it), !it.blocks_group, it.due_at_ms, it.rank));
        restore_versions(&mut entries, &contested);
        let mut output = BufWriter::new(output);
        for entry in &entries {
            let mut encoded = vec![0_u8; entry.bytes];
            file.get_ref().read_exact_at(&mut encoded, entry.offset)?;
            let publish = v1::PublishMessage::decode(Bytes::from(encoded)).map_err(io::Error::other)?;
            if publish.timing.and_then(|timing| timing.expires_at_ms).is_some_and(|at_ms| at_ms <= start_ms(entry)) {
                counts.expiring += 1;
            } else {
                line::write(&mut output, publish, start_ms(entry))?;
                counts.written += 1;
            }
        }
        output.flush()?;
        Ok(counts)
    }
}

/// Puts the messages with each contested ID in publish order, because an import takes a later line for a newer version.
/// All other messages keep their places, so those that are overdue at the import are still routed in due order.
fn restore_versions(entries: &mut [Entry], contested: &HashSet<u64>) {
    let mut places: Vec<usize> = (0..entries.len()).filter(|at| contested.contains(&entries[*at].id_hash)).collect();
    places.sort_by_key(|at| entries[*at].id_hash);
    let mut versions: Vec<Entry> = places.iter().map(|at| entries[*at]).collect();
    versions.sort_unstable_by_key(|it| (it.id_hash, it.sequence));
    for (at, version) in places.into_iter().zip(versions) {
        entries[at] = version;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(sequence: u64, due_at_ms: i64, group: &str) -> v1::ExportedMessage {
        let visible = Some(Visible::DueAtMs(due_at_ms));
        let publish = Some(v1::PublishMessage {
            message: Some(v1::Message { message_id: sequence.to_string(), ..Default::default() }),
            timing: Some(v1::Timing { visible, expires_at_ms: Some(1000), ..Default::default() }),
            group: group.to_owned(),
            ..Default::default()
        });
        let state = v1::MessageState::Scheduled.into();
        v1::ExportedMessage { publish, state, sequence, rank: sequence, ..Default::default() }
    }

    /// Returns the IDs of the written messages, concatenated.
    fn written(messages: Vec<v1::ExportedMessage>) -> (String, Exported) {
        let mut spool = Spool::new(&[v1::MessageState::Scheduled]).unwrap();
        let mut output = Vec::new();
        for message in messages {
            spool.push(message).unwrap();
        }
        let counts = spool.write(&mut output).unwrap();
        let text = String::from_utf8(output).unwrap();
        (text.lines().map(|it| line::parse(it.as_bytes()).unwrap().message.unwrap().message_id).collect(), counts)
    }

    #[test]
    fn a_group_stays_behind_its_retry() {
        let retry = v1::ExportedMessage { blocks_group: true, ..message(1, 90, "g") };
        assert_eq!(written(vec![message(2, 30, "g"), message(3, 20, "g"), retry, message(4, 50, "")]).0, "4132");
    }

    #[test]
    fn a_message_that_cannot_run_again_is_left_out_and_does_not_block_its_group() {
        let superseded = v1::ExportedMessage { superseded: true, blocks_group: true, ..message(1, 2000, "g") };
        let expired = v1::ExportedMessage { expired: true, ..message(2, 10, "g") };
        let counts = Exported { written: 1, superseded: 1, expiring: 1, ..Exported::default() };
        assert_eq!(written(vec![superseded, expired, message(3, 20, "g")]), ("3".to_owned(), counts));
    }

    #[test]
    fn a_message_that_is_routed_during_the_export_is_written_once() {
        let held = |sequence| v1::ExportedMessage { held: true, origin: sequence, ..message(sequence, 10, "") };
        let routed = |sequence, origin| v1::ExportedMessage { origin, ..message(sequence, 10, "") };
        assert_eq!(written(vec![held(1), held(2), routed(2, 0), routed(4, 0), routed(5, 1), routed(6, 3)]).0, "1246");
    }

    #[test]
    fn versions_that_have_yet_to_conflict_are_written_in_publish_order() {
        for has_action in [[true, false], [false, true], [true, true]] {
            let mut spool = Spool::new(&[v1::MessageState::Scheduled]).unwrap();
            for (sequence, due_at_ms, has_action) in [(1, 30, has_action[0]), (2, 10, has_action[1])] {
                let mut version = message(sequence, due_at_ms, "");
                let publish = version.publish.as_mut().unwrap();
                publish.message.as_mut().unwrap().message_id = "key".to_owned();
                let keep = v1::OnConflict { action: v1::ConflictAction::Keep.into(), max_wait_ms: 0 };
                publish.on_conflict = has_action.then_some(keep);
                spool.push(version).unwrap();
            }
            spool.push(message(3, 5, "")).unwrap();
            let mut output = Vec::new();
            spool.write(&mut output).unwrap();
            let text = String::from_utf8(output).unwrap();
            let due = text.lines().map(|it| line::parse(it.as_bytes()).unwrap().timing.unwrap().visible.unwrap());
            assert_eq!(due.collect::<Vec<_>>(), [5, 30, 10].map(Visible::DueAtMs));
        }
    }

    #[test]
    fn omitted_messages_are_counted() {
        let failed = v1::ExportedMessage { state: v1::MessageState::Failed.into(), ..message(1, 10, "") };
        let counts = Exported { written: 0, unselected: 1, superseded: 0, expiring: 1 };
        assert_eq!(written(vec![failed, message(3, 1000, "")]), (String::new(), counts));
    }
}
