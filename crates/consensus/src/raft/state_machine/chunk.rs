//! Groups log entries into chunks that are applied and written to the state store together.

use std::io;

use dwell_machine::{Batch, Command, Lookup, Stamp};
use futures::{FutureExt, Stream, StreamExt};
use openraft::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder};

use crate::types::{Entry, TypeConfig};

/// The maximum number of entries in a chunk. It bounds latency, because the first entry's effects and replies wait
/// until the last entry is applied.
pub(super) const ENTRIES_MAX: usize = 256;
/// The total payload size at which a chunk of log entries is full. It bounds the memory used by changes that have not
/// been written to the state store yet.
const BYTES_FULL: usize = 2 << 20;
/// The number of published messages at which a chunk is full. Decoded, a small message takes many times its encoded size.
const MESSAGES_FULL: usize = 4096;
/// The number of lookups at which a chunk is full. Their blocks must stay in the cache until the chunk is applied.
pub(super) const LOOKUPS_FULL: usize = 128;

/// A log entry that is ready to be applied.
pub(super) struct Decoded {
    pub entry: Entry,
    pub responder: Option<ApplyResponder<TypeConfig>>,
    /// The contents of a normal entry.
    pub batch: Option<(Stamp, Vec<Command>)>,
    /// The number of lookups of the commands.
    pub lookups: usize,
}

/// One or more consecutive log entries that are applied together.
#[derive(Default)]
pub(super) struct Chunk {
    pub entries: Vec<Decoded>,
    /// The total payload size of the entries, in bytes.
    pub bytes: usize,
    messages: usize,
    lookups: usize,
}

impl Chunk {
    /// Reads the next chunk. Waits for one log entry, then adds further entries that are already available, up to and
    /// including index `last`. Returns `None` at the end of the stream.
    pub async fn next<S>(stream: &mut S, last: Option<u64>) -> io::Result<Option<Chunk>>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
    {
        let Some(first) = stream.next().await else {
            return Ok(None);
        };
        let mut chunk = Chunk::default();
        chunk.push(first?)?;
        while !chunk.is_full() && !chunk.ends_at(last) {
            match stream.next().now_or_never() {
                Some(Some(entry)) => chunk.push(entry?)?,
                Some(None) | None => break,
            }
        }
        Ok(Some(chunk))
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
            || self.bytes >= BYTES_FULL
            || self.messages >= MESSAGES_FULL
            || self.lookups >= LOOKUPS_FULL
    }

    fn ends_at(&self, last: Option<u64>) -> bool {
        last.is_some() && self.entries.last().map(|decoded| decoded.entry.log_id.index) == last
    }

    fn push(&mut self, (entry, responder): EntryResponder<TypeConfig>) -> io::Result<()> {
        let mut batch = None;
        let mut lookups = 0;
        if let EntryPayload::Normal(proposal) = &entry.payload {
            // A committed entry cannot be rejected. If this node cannot decode the entry, the node halts until it is
            // upgraded to a compatible version.
            let (stamp, commands) = Batch::decode(proposal.batch().clone())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            for command in &commands {
                lookups += Lookup::count(command);
                if let Command::Publish(publish) = command {
                    self.messages += publish.messages.len();
                }
            }
            self.bytes += proposal.batch().len();
            batch = Some((stamp, commands));
        }

        self.lookups += lookups;
        self.entries.push(Decoded { entry, responder, batch, lookups });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{Content, Mutate, Publish, PublishMessage};

    use super::*;
    use crate::raft::codec::log_id_of;
    use crate::types::Proposal;

    fn entry(index: u64, bytes: usize) -> io::Result<EntryResponder<TypeConfig>> {
        let content = Content { body: vec![0; bytes].into(), ..Content::default() };
        let messages = vec![PublishMessage { content, ..PublishMessage::default() }];
        entry_with(index, Command::Publish(Publish { messages, producer: None }))
    }

    fn entry_with(index: u64, command: Command) -> io::Result<EntryResponder<TypeConfig>> {
        let payload = EntryPayload::Normal(Proposal::new(Batch::encode(1, [command])));
        Ok((Entry { log_id: log_id_of(1, 1, index), payload }, None))
    }

    async fn chunk_lengths(entries: Vec<io::Result<EntryResponder<TypeConfig>>>) -> Vec<usize> {
        let mut stream = futures::stream::iter(entries);
        let mut lengths = Vec::new();
        while let Some(chunk) = Chunk::next(&mut stream, None).await.unwrap() {
            lengths.push(chunk.entries.len());
        }
        lengths
    }

    #[tokio::test]
    async fn chunks_are_bounded_in_entries_and_in_bytes() {
        assert_eq!(chunk_lengths(Vec::new()).await, [0; 0]);
        assert_eq!(chunk_lengths((0..300).map(|index| entry(index, 1)).collect()).await, [256, 44]);
        assert_eq!(chunk_lengths((0..3).map(|index| entry(index, BYTES_FULL - 100)).collect()).await, [2, 1]);
        assert_eq!(chunk_lengths((0..2).map(|index| entry(index, 3 * BYTES_FULL)).collect()).await, [1, 1]);
    }

    #[tokio::test]
    async fn chunks_are_bounded_in_messages_and_in_lookups() {
        let publish = Publish { messages: vec![PublishMessage::default(); MESSAGES_FULL / 2], producer: None };
        let mutate = Mutate { sequences: vec![1; LOOKUPS_FULL / 2], ..Mutate::default() };
        for command in [Command::Publish(publish), Command::Mutate(mutate)] {
            assert_eq!(chunk_lengths((0..3).map(|index| entry_with(index, command.clone())).collect()).await, [2, 1]);
        }
    }

    #[tokio::test]
    async fn a_chunk_does_not_wait_for_more_entries() {
        let mut stream = futures::stream::iter([entry(1, 1), entry(2, 1)]).chain(futures::stream::pending());
        assert_eq!(Chunk::next(&mut stream, None).await.unwrap().unwrap().entries.len(), 2);
    }

    #[tokio::test]
    async fn a_chunk_ends_at_the_requested_index() {
        let mut stream = futures::stream::iter((5..9).map(|index| entry(index, 1)));
        let mut lengths = Vec::new();
        for last in [Some(6), Some(7), None] {
            lengths.push(Chunk::next(&mut stream, last).await.unwrap().unwrap().entries.len());
        }
        assert_eq!(lengths, [2, 1, 1]);
    }

    #[tokio::test]
    async fn an_entry_that_cannot_be_read_is_an_error() {
        let mut stream = futures::stream::iter([entry(1, 1), Err(io::Error::other("torn"))]);
        assert!(Chunk::next(&mut stream, None).await.is_err());
    }
}
