//! Reads the lines that an import has not stored yet.

use std::io::{BufRead as _, BufReader, Read};

use bytes::Bytes;
use dwell_client::PublishMessage;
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

/// The end of a line, with a hash of the input up to it.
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

pub struct Input<R> {
    reader: BufReader<R>,
    text: Vec<u8>,
    position: Position,
}

impl<R: Read> Input<R> {
    pub fn new(reader: R) -> Input<R> {
        Input { reader: BufReader::with_capacity(BATCH_BYTES, reader), text: Vec::new(), position: Position::default() }
    }

    /// Skips the lines up to `stored`, and returns the number of their messages. Fails if they have changed.
    pub fn skip_to(&mut self, stored: Position) -> Result<u64, ImportError> {
        let mut messages = 0;
        while self.position.line < stored.line && self.advance()? {
            messages += 1;
        }
        if self.position == stored { Ok(messages) } else { Err(ImportError::DifferentInput(stored.line)) }
    }

    /// Passes the remaining messages to `send` until it returns `false`. Those before an invalid line are all passed.
    pub fn read_batches(&mut self, to: &Destination, mut send: impl FnMut(Batch) -> bool) -> Result<(), ImportError> {
        loop {
            let mut batch = Vec::with_capacity(BATCH_MESSAGES_MAX);
            let has_more = self.fill(&mut batch, to);
            let is_wanted = batch.is_empty() || send(batch);
            if !has_more? || !is_wanted {
                return Ok(());
            }
        }
    }

    /// Reads one batch. Returns `false` at the end of the input.
    fn fill(&mut self, batch: &mut Batch, to: &Destination) -> Result<bool, ImportError> {
        let mut bytes = 0;
        while batch.len() < BATCH_MESSAGES_MAX && bytes < BATCH_BYTES {
            if !self.advance()? {
                return Ok(false);
            }
            let parsed = line::parse(self.text.trim_ascii());
            let message = parsed.map_err(|error| ImportError::Invalid(self.position.line, error))?;
            batch.push((self.position, to.address(message)));
            bytes += self.text.len();
        }
        Ok(true)
    }

    /// Reads the next line that is not blank. Returns `false` at the end of the input.
    fn advance(&mut self) -> Result<bool, ImportError> {
        loop {
            self.text.clear();
            let bytes = self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut self.text)?;
            if bytes == 0 {
                return Ok(false);
            }
            self.position.line += 1;
            if bytes as u64 == LINE_BYTES_MAX {
                let error = LineError(format!("a line must be shorter than {} MiB", LINE_BYTES_MAX >> 20));
                return Err(ImportError::Invalid(self.position.line, error));
            }
            let text = self.text.trim_ascii();
            if !text.is_empty() {
                self.position.hash = XxHash3_64::oneshot_with_seed(self.position.hash, text);
                return Ok(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_lines_are_skipped() {
        let mut last = Position::default();
        let send = |batch: Batch| {
            last = batch[batch.len() - 1].0;
            true
        };
        let result = Input::new(&b"{}\n\n{ }\nbad"[..]).read_batches(&Destination::Queue("q".into()), send);
        assert!(matches!(result, Err(ImportError::Invalid(4, _))));

        let skipped = |text: &str| Input::new(text.as_bytes()).skip_to(Position::decode(&last.encode()).unwrap()).ok();
        assert_eq!(["{}\n\n{ }", "{}\r\n\r\n{ }\r\n{}"].map(skipped), [Some(2); 2]);
        assert_eq!(["", "{}\n", "{ }\n\n{ }", "{ }\n\n{}", "{}\n{}\n{ }"].map(skipped), [None; 5]);
    }
}
