//! Publishes each line once.
//!
//! A batch is a transaction that also advances a durable producer's position, provided that the previous batch did.
//! The stored lines are therefore always a prefix of the input, and the position identifies that prefix.
//!
//! In a partitioned namespace, each partition has its own producer, and a prefix of its own lines.

use std::collections::VecDeque;
use std::io::{self, Read};

use dwell_client::{
    Client, ConflictOutcome, Consistency, Error, ErrorReason, Overflow, Pipeline, ProducerSequence, PublishOutcome,
    Queue, SequencedOutcome, SequencedRequest,
};
use dwell_partitions::pinned_producer_id;
use futures::future::join_all;
use tokio::sync::mpsc;
use twox_hash::XxHash3_64;

use crate::import_error::ImportError;
use crate::input::{Batch, Destination, Input, Position};
use crate::line::LineError;

/// The maximum number of batches in flight.
const WINDOW: usize = 4;

/// The message counts of a completed import.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    /// The messages that this run published.
    pub imported: u64,
    /// The messages that the queue discarded because of their `dedupe_id`, or because `on_conflict` is `keep`.
    pub duplicates: u64,
    /// The messages that earlier runs had imported.
    pub skipped: u64,
}

/// Publishes the lines of `input` to `queue`, after those that the user has already imported under `name`.
///
/// # Errors
/// Stops at the first line that is invalid or that the cluster does not accept. All earlier lines are then stored.
pub async fn import_messages(
    client: &Client,
    queue: &str,
    name: &str,
    input: impl Read + Send + 'static,
) -> Result<Imported, ImportError> {
    let queue = client.describe_queue(queue).await?;
    let destination = destination(&queue)?;
    let producer_id = producer_id(&queue, name);
    // The number of partitions never changes, and a stale read works while `default` has no leader.
    let local = client.with_consistency(Consistency::Stale);
    let producer_ids = match local.describe_namespace(local.namespace()).await?.partitions as usize {
        0 => vec![producer_id],
        count => (0..count).map(|partition| pinned_producer_id(&producer_id, partition)).collect(),
    };
    let mut senders = Vec::new();
    for producer_id in producer_ids {
        senders.push(Sender::resume(client, producer_id).await?);
    }

    let stored: Vec<Position> = senders.iter().map(|sender| sender.stored).collect();
    let (parsed, batches): (Vec<_>, Vec<_>) = senders.iter().map(|_| mpsc::channel(1)).unzip();
    // A blocking task would keep the runtime from shutting down while the input is silent.
    let reader = std::thread::spawn(move || {
        let mut input = Input::new(input, stored.len());
        let skipped = input.skip_to(&stored)?;
        let send = |partition: usize, batch| parsed[partition].blocking_send(batch).is_ok();
        input.read_batches(&destination, send).map(|()| skipped)
    });

    let results = join_all(senders.iter_mut().zip(batches).map(|(sender, batches)| sender.send_all(batches))).await;
    let skipped = match results.into_iter().filter_map(Result::err).min_by_key(line_of) {
        Some(error) => Err(error),
        None => reader.join().map_err(|_| io::Error::other("the reader panicked"))?,
    };
    let skipped = skipped.map_err(|error| match error {
        ImportError::Invalid(..)
        | ImportError::DifferentInput(_)
        | ImportError::Unconfirmed(_, Error::InvalidArgument(_))
            if senders.len() > 1 =>
        {
            ImportError::InPartition(Box::new(error))
        }
        error => error,
    })?;

    let imported = senders.iter().map(|sender| sender.counts.imported).sum();
    let duplicates = senders.iter().map(|sender| sender.counts.duplicates).sum();
    Ok(Imported { imported, duplicates, skipped })
}

fn line_of(error: &ImportError) -> Option<u64> {
    match error {
        ImportError::Invalid(line, _) | ImportError::Unconfirmed(line, _) => Some(*line),
        _ => None,
    }
}

fn destination(queue: &Queue) -> Result<Destination, ImportError> {
    if let Some(settings) = &queue.settings
        && matches!(settings.overflow(), Overflow::DropHead | Overflow::DeadLetterHead)
        && [settings.messages_max, settings.bytes_max, settings.ready_bytes_max] != [0; 3]
    {
        return Err(ImportError::Evicts(queue.name.clone()));
    }
    Ok(match queue.name.strip_suffix("@delayed").filter(|_| queue.is_holding_queue) {
        Some(exchange) => Destination::Exchange(exchange.to_owned()),
        None => Destination::Queue(queue.name.clone()),
    })
}

/// Returns an ID of at most 255 bytes. A queue that is deleted and declared again gets another one, and starts over.
fn producer_id(queue: &Queue, name: &str) -> String {
    let hash = XxHash3_64::oneshot(format!("{}\n{}\n{name}", queue.name, queue.created_at_ms).as_bytes());
    format!("import/{:.32}/{name:.24}/{hash:016x}", queue.name)
}

struct Sender {
    pipeline: Pipeline,
    producer_id: String,
    /// The sequence number of the first pending batch.
    sequence: u64,
    stored: Position,
    /// The unconfirmed batches. The first ones are in the pipeline.
    pending: VecDeque<Batch>,
    counts: Imported,
}

impl Sender {
    async fn resume(client: &Client, producer_id: String) -> Result<Sender, ImportError> {
        let producer = client.producer(&producer_id).await?;
        let stored = Position::decode(&producer.position).ok_or_else(|| ImportError::Conflict(producer_id.clone()))?;
        Ok(Sender {
            pipeline: client.pipeline(),
            producer_id,
            sequence: producer.next_sequence,
            stored,
            pending: VecDeque::new(),
            counts: Imported::default(),
        })
    }

    async fn send_all(&mut self, mut batches: mpsc::Receiver<Batch>) -> Result<(), ImportError> {
        let mut window = WINDOW;
        loop {
            while self.pipeline.len() < window.min(self.pending.len()) {
                self.send_next();
            }
            let result = tokio::select! {
                Some(batch) = batches.recv(), if self.pending.len() < window => {
                    self.pending.push_back(batch);
                    continue;
                }
                Some(result) = self.pipeline.next() => result,
                else => return Ok(()),
            };
            self.sequence += u64::from(result.is_ok());
            match result {
                Ok(SequencedOutcome::Published(outcomes)) => self.confirm(&outcomes),
                Ok(SequencedOutcome::Mutated(_)) => return Err(ImportError::Conflict(self.producer_id.clone())),
                Ok(SequencedOutcome::Refused(error)) | Err(error) => {
                    self.split_first(error)?;
                    // The later requests fail too, because they depend on this one's position.
                    while self.pipeline.next().await.is_some() {}
                    window = 1;
                }
            }
        }
    }

    fn send_next(&mut self) {
        let index = self.pipeline.len();
        let previous = if index == 0 { self.stored } else { self.end_of(index - 1) };
        let producer = ProducerSequence {
            producer_id: self.producer_id.clone(),
            sequence: self.sequence + index as u64,
            position: self.end_of(index).encode(),
            previous_position: previous.encode(),
            ..Default::default()
        };
        let messages = self.pending[index].iter().map(|(_, message)| message.clone()).collect();
        self.pipeline.push(producer, SequencedRequest::Transact(messages));
    }

    fn end_of(&self, index: usize) -> Position {
        let batch = &self.pending[index];
        batch[batch.len() - 1].0
    }

    fn confirm(&mut self, outcomes: &[PublishOutcome]) {
        self.stored = self.end_of(0);
        self.pending.pop_front();
        let duplicates = outcomes.iter().filter(|outcome| is_discarded(outcome)).count();
        self.counts.duplicates += duplicates as u64;
        self.counts.imported += (outcomes.len() - duplicates) as u64;
    }

    /// Halves the batch that failed, to find the first line that the cluster refuses and store those before it.
    fn split_first(&mut self, error: Error) -> Result<(), ImportError> {
        use ErrorReason::{PositionMismatch, SequenceGap, SequenceReused, SequenceTooOld};

        if matches!(error.reason(), Some(PositionMismatch | SequenceGap | SequenceReused | SequenceTooOld)) {
            return Err(ImportError::Conflict(self.producer_id.clone()));
        }
        let is_outage = error.is_outcome_unknown()
            || matches!(error, Error::Unavailable { .. } | Error::Unauthenticated(_))
            || error.reason() == Some(ErrorReason::Overloaded);
        let first = &mut self.pending[0];
        if is_outage || first.len() == 1 {
            return Err(at_line(first[0].0.line, error));
        }
        let rest = first.split_off(first.len() / 2);
        self.pending.insert(1, rest);
        Ok(())
    }
}

fn is_discarded(outcome: &PublishOutcome) -> bool {
    let PublishOutcome::Stored(stored) = outcome else { return true };
    stored.conflict.as_ref().is_some_and(|conflict| conflict.outcome() == ConflictOutcome::Kept)
}

/// Attributes an error to a line, and gives an invalid field the name that it has there.
fn at_line(line: u64, error: Error) -> ImportError {
    let Some(violation) = error.failure().and_then(|failure| failure.field_violations.first()) else {
        return ImportError::Unconfirmed(line, error);
    };
    let path = ["messages[0].", "message.", "message_", "timing."];
    let field = path.into_iter().fold(violation.field.as_str(), |field, part| field.trim_start_matches(part));
    ImportError::Invalid(line, LineError(format!("`{}` {}", field.trim_end_matches("_ms"), violation.description)))
}
