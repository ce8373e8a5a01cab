//! Reads the lines that an import has not stored yet.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek as _, Write as _};

use bytes::Bytes;
use dwell_client::PublishMessage;
use dwell_partitions::partition_of_message;
use dwell_proto::v1;
use twox_hash::XxHash3_64;

use crate::import_error::ImportError;
use crate::line::{self, LineError};

/// The size limit of a line. It fits a body of 16 MiB in which every byte is escaped.
const LINE_BYTES_MAX: u64 = 128 << 20;
/// The most messages that a request can have.
const BATCH_MESSAGES_MAX: usize = 1000;
/// The size of input at which a batch ends early.
const BATCH_BYTES: usize = 1 << 20;

/// The end of a line, with a hash of the lines up to it that belong to the same partition.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    hash: u64,
}

impl Position {
    /// Returns the position as text, or nothing for the start of the input.
    pub fn encode(self) -> Bytes {
        if self.line == 0 { Bytes::new() } else { format!("line {} {:016x}", self.line, self.hash).into() }
    }

    pub fn decode(bytes: &[u8]) -> Option<Position> {
        if bytes.is_empty() {
            return Some(Position::default());
        }
        let (line, hash) = std::str::from_utf8(bytes).ok()?.strip_prefix("line ")?.split_once(' ')?;
        Some(Position { line: line.parse().ok()?, hash: u64::from_str_radix(hash, 16).ok()? })
    }
}

/// Consecutive messages, each with the position after its line. A batch is never empty.
pub type Batch = Vec<(Position, PublishMessage)>;

/// The place that receives the messages.
pub enum Destination {
    Queue(String),
    /// A delayed exchange, which routes only what was published through it.
    Exchange(String),
}

impl Destination {
    fn address(&self, mut message: v1::PublishMessage) -> PublishMessage {
        match self {
            Destination::Exchange(name) => {
                message.exchange.clone_from(name);
                message.timing.get_or_insert_default().was_held = true;
                // The exchange could be replaced by one that retains nothing.
                message.mandatory = true;
            }
            Destination::Queue(name) if message.exchange.is_empty() => {
                // The keys would name other queues.
                message.routing_key = name.clone();
                message.additional_routing_keys = Vec::new();
            }
            Destination::Queue(name) => message.queue.clone_from(name),
        }
        message.into()
    }
}

/// The lines of an import, each of which belongs to one partition. An ordinary namespace counts as one partition.
pub struct Input {
    reader: Box<dyn BufRead>,
    text: Vec<u8>,
    line: u64,
    /// The position after the last line of each partition.
    positions: Vec<Position>,
}

impl Input {
    pub fn new(reader: impl Read + 'static, partitions: usize) -> Input {
        let reader = Box::new(BufReader::with_capacity(BATCH_BYTES, reader));
        Input { reader, text: Vec::new(), line: 0, positions: vec![Position::default(); partitions] }
    }

    /// Skips each partition's lines up to its `stored` position, and returns their number. Fails if they have changed.
    pub fn skip_to(&mut self, stored: &[Position]) -> Result<u64, ImportError> {
        let last_line = stored.iter().map(|position| position.line).max().unwrap_or(0);
        let mut messages = 0;
        let mut unstored = None;
        while self.line < last_line && self.advance()? {
            // An invalid line is reported when it is read again.
            let message = (stored.len() > 1).then(|| line::parse(self.text.trim_ascii()).ok()).flatten();
            let partition = self.partition_of(message.as_ref());
            if self.line <= stored[partition].line {
                self.pass(partition);
                messages += 1;
            } else {
                let mut lines = unstored.map_or_else(|| Unstored::create(self.line), Ok)?;
                lines.push(self.line, self.text.trim_ascii())?;
                unstored = Some(lines);
            }
        }
        if self.positions != stored {
            return Err(ImportError::DifferentInput(last_line));
        }

        if let Some(lines) = unstored {
            let next_line = std::mem::replace(&mut self.line, lines.first_line - 1) + 1;
            let rest = std::mem::replace(&mut self.reader, Box::new(io::empty()));
            self.reader = Box::new(lines.into_reader(next_line)?.chain(rest));
        }
        Ok(messages)
    }

    /// Passes the remaining messages to `send`, with their partitions, until it returns `false`. All that have been read
    /// by then are still passed, as are those before an invalid line.
    pub fn read_batches(
        &mut self,
        to: &Destination,
        mut send: impl FnMut(usize, Batch) -> bool,
    ) -> Result<(), ImportError> {
        let mut batches = vec![(Batch::new(), 0); self.positions.len()];
        let result = loop {
            let (partition, message) = match self.next_message() {
                Ok(Some(next)) => next,
                end => break end.map(drop),
            };

            let (batch, bytes) = &mut batches[partition];
            batch.push((self.pass(partition), to.address(message)));
            *bytes += self.text.len();
            let is_full = batch.len() >= BATCH_MESSAGES_MAX || *bytes >= BATCH_BYTES;
            if is_full && !send(partition, std::mem::take(&mut batches[partition]).0) {
                break Ok(());
            }
        };

        for (partition, (batch, _)) in batches.into_iter().enumerate().filter(|(_, (batch, _))| !batch.is_empty()) {
            send(partition, batch);
        }
        result
    }

    fn next_message(&mut self) -> Result<Option<(usize, v1::PublishMessage)>, ImportError> {
        if !self.advance()? {
            return Ok(None);
        }
        let message = line::parse(self.text.trim_ascii()).map_err(|error| ImportError::Invalid(self.line, error))?;
        Ok(Some((self.partition_of(Some(&message)), message)))
    }

    /// Returns the partition of the current line. Without a key, it depends only on the line's number, so that a
    /// correction does not move the line to a partition that has passed it.
    fn partition_of(&self, message: Option<&v1::PublishMessage>) -> usize {
        let count = self.positions.len();
        let keyed = message.and_then(|message| partition_of_message(message, count));
        keyed.unwrap_or(self.line as usize % count)
    }

    /// Moves a partition's position past the current line.
    fn pass(&mut self, partition: usize) -> Position {
        let hash = XxHash3_64::oneshot_with_seed(self.positions[partition].hash, self.text.trim_ascii());
        self.positions[partition] = Position { line: self.line, hash };
        self.positions[partition]
    }

    /// Reads the next line that is not blank. Returns `false` at the end of the input.
    fn advance(&mut self) -> Result<bool, ImportError> {
        loop {
            self.text.clear();
            let bytes = self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut self.text)?;
            if bytes == 0 {
                return Ok(false);
            }
            self.line += 1;
            if bytes as u64 == LINE_BYTES_MAX {
                let error = LineError(format!("a line must be shorter than {} MiB", LINE_BYTES_MAX >> 20));
                return Err(ImportError::Invalid(self.line, error));
            }
            if !self.text.trim_ascii().is_empty() {
                return Ok(true);
            }
        }
    }
}

/// The lines that are not stored although later ones are, in a temporary file. Nothing may be sent before all stored
/// lines have been compared. Blank lines stand for those, so that the others keep their numbers.
struct Unstored {
    file: BufWriter<File>,
    first_line: u64,
    next_line: u64,
}

impl Unstored {
    fn create(first_line: u64) -> io::Result<Unstored> {
        Ok(Unstored { file: BufWriter::new(tempfile::tempfile()?), first_line, next_line: first_line })
    }

    fn push(&mut self, line: u64, text: &[u8]) -> io::Result<()> {
        self.skip_to(line)?;
        self.file.write_all(text)
    }

    fn into_reader(mut self, next_line: u64) -> io::Result<impl BufRead> {
        self.skip_to(next_line)?;
        let mut file = self.file.into_inner()?;
        file.rewind()?;
        Ok(BufReader::new(file))
    }

    fn skip_to(&mut self, line: u64) -> io::Result<()> {
        let breaks = line - std::mem::replace(&mut self.next_line, line);
        io::copy(&mut io::repeat(b'\n').take(breaks), &mut self.file).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_lines_are_skipped() {
        let mut last = Position::default();
        let send = |_, batch: Batch| {
            last = batch[batch.len() - 1].0;
            true
        };
        let result = Input::new(&b"{}\n\n{ }\nbad"[..], 1).read_batches(&Destination::Queue("q".into()), send);
        assert!(matches!(result, Err(ImportError::Invalid(4, _))));

        let skipped = |text: &'static str| {
            Input::new(text.as_bytes(), 1).skip_to(&[Position::decode(&last.encode()).unwrap()]).ok()
        };
        assert_eq!(["{}\n\n{ }", "{}\r\n\r\n{ }\r\n{}"].map(skipped), [Some(2); 2]);
        assert_eq!(["", "{}\n", "{ }\n\n{ }", "{ }\n\n{}", "{}\n{}\n{ }"].map(skipped), [None; 5]);
    }

    #[test]
    fn a_line_can_be_corrected_after_other_partitions_have_passed_it() {
        let ids_in = |partition| {
            (0..).filter(move |id: &u32| dwell_partitions::partition_of_key(&id.to_string(), 2) == partition)
        };
        let [a, b] = [0, 1].map(|partition| ids_in(partition).next().unwrap());
        let read = |bodies: [&str; 5], stored: &[Position]| {
            let lines = [a, b, a, b, a].into_iter().zip(bodies);
            let text: String = lines.map(|(id, body)| format!("{{\"id\":\"{id}\",\"body\":\"{body}\"}}\n")).collect();
            let mut input = Input::new(io::Cursor::new(text), 2);
            let skipped = input.skip_to(stored).ok()?;

            let mut positions = Vec::new();
            let send = |_, batch: Batch| {
                positions.extend(batch.iter().map(|it| it.0));
                true
            };
            input.read_batches(&Destination::Queue("q".into()), send).unwrap();
            positions.sort_by_key(|position| position.line);
            Some((skipped, positions))
        };

        let (_, all) = read(["1", "2", "3", "4", "5"], &[Position::default(); 2]).unwrap();
        let stored = [all[0], all[3]];
        assert_eq!(read(["1", "2", "3", "4", "5"], &stored), Some((3, vec![all[2], all[4]])));
        assert_eq!(read(["1", "2", "corrected", "4", "5"], &stored).unwrap().0, 3);
        assert_eq!(read(["1", "changed", "3", "4", "5"], &stored), None);
    }
}
