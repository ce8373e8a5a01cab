//! Sends a batch to Dwell.
//!
//! Two relays may send the same batch at once, and must then make the same requests. Whether a request is sent therefore
//! depends only on outcomes that Dwell has stored.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;

use dwell_client::{
    Client, Error, ErrorReason, Mutation, MutationOutcome, ProducerSequence, PublishOutcome, SequencedOutcome,
    SequencedRequest, Target,
};
use dwell_proto::enums::ApiEnum as _;
use futures::future::try_join_all;

use crate::batch::{Batch, Cause, Results};
use crate::cursor::{Cursor, Cursors};
use crate::refusal::{Culprits, Refusal, dry_run};
use crate::requests::{Requests, are_related};
use crate::row::{Row, recall_destination};

/// Sends a batch. After an error, any part of it may have been applied, so it must be sent again.
pub(crate) async fn send(client: &Client, cursors: &Cursors, batch: &Batch) -> Result<Results, Error> {
    let partitions = cursors.0.len();
    let parts = cursors.0.iter().cloned().zip(batch.requests(partitions)).map(|(cursor, requests)| {
        let results = Results::default();
        Sender { client, cursor, partitions, batch, results, rejected: BTreeMap::new(), missed: Vec::new() }
            .send(requests)
    });

    let mut results = Results::default();
    for (cursor, part) in try_join_all(parts).await? {
        results.append(cursor, part);
    }
    Ok(results)
}

/// Sends the requests of one producer.
struct Sender<'a> {
    client: &'a Client,
    cursor: Cursor,
    /// The number of partitions, or 1.
    partitions: usize,
    batch: &'a Batch,
    results: Results,
    /// The rows for which a queue had no room, each with what fills it, by queue.
    rejected: BTreeMap<String, Vec<(&'a Row, String)>>,
    /// The missed rows that are not superseded.
    missed: Vec<&'a Row>,
}

impl<'a> Sender<'a> {
    async fn send(mut self, requests: Requests<'a>) -> Result<(Cursor, Results), Error> {
        for stage in requests.stages {
            if self.mutate(&stage.mutations).await?.is_break() || self.publish(&stage.publishes).await?.is_break() {
                break;
            }
        }
        self.record_rejected().await;
        Ok((self.cursor, self.results))
    }

    /// Sends recalls and reschedules, and stops where later rows could overtake one that stays in the outbox.
    async fn mutate(&mut self, mut unsent: &[&'a Row]) -> Result<ControlFlow<()>, Error> {
        while !unsent.is_empty() {
            let mut seen = HashSet::new();
            let unrelated = unsent.iter().take_while(|row| seen.insert(&row.message.message_id)).count();
            let (rows, rest) = unsent.split_at(unrelated);
            if self.mutate_unrelated(rows).await?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            unsent = rest;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Sends the recalls and reschedules of different messages in one call.
    async fn mutate_unrelated(&mut self, rows: &[&'a Row]) -> Result<ControlFlow<()>, Error> {
        let offset_ms = self.batch.clock_offset_ms;
        let numbered: Vec<_> = rows.iter().map(|&row| (self.next_number(row), row)).collect();
        let requests = numbered.iter().map(|(producer, row)| (producer.clone(), row.to_mutation(offset_ms)));
        let results = match self.client.send_sequenced_mutations(requests.collect::<Vec<_>>()).await {
            // The IDs are very long, so each row needs a call of its own.
            Err(error) if error.reason() == Some(ErrorReason::RequestTooLarge) => Vec::new(),
            results => results?,
        };

        let mut results = results.into_iter();
        let mut flow = ControlFlow::Continue(());
        for (producer, row) in numbered {
            // A request meets a gap if its predecessor was refused without using its number, and is skipped only here.
            let result = match results.next() {
                Some(Err(error)) if error.reason() != Some(ErrorReason::SequenceGap) => Err(error),
                Some(Ok(outcome)) => Ok(outcome),
                _ => self.client.send_sequenced(producer.clone(), row.to_mutation(offset_ms)).await,
            };
            let outcome = self.make_final(&producer, &[row], result).await?;
            if !matches!(&outcome, SequencedOutcome::Mutated(mutation) if mutation.holding_queue().is_none()) {
                flow = ControlFlow::Break(());
            }
            self.record(producer, &[row], &[], outcome).await?;
        }
        Ok(flow)
    }

    /// Sends the publishes in order, and stops where later ones would overtake rows that stay in the outbox.
    async fn publish(&mut self, mut unsent: &[&'a Row]) -> Result<ControlFlow<()>, Error> {
        let batch = self.batch;
        for rows in unsent.chunks(batch.request_rows) {
            unsent = &unsent[rows.len()..];
            let producer = self.next_number(rows[0]);
            let messages = rows.iter().map(|row| row.to_message(batch.clock_offset_ms)).collect();
            // Outside a transaction, a queue can reject one message and still store a later, smaller one.
            let request = if are_related(rows) {
                SequencedRequest::Transact(messages)
            } else {
                SequencedRequest::Publish(messages)
            };
            let result = self.client.send_sequenced(producer.clone(), request).await;
            let outcome = self.make_final(&producer, rows, result).await?;
            let is_refused = matches!(outcome, SequencedOutcome::Refused(_));
            self.record(producer, rows, unsent, outcome).await?;
            if is_refused || !self.rejected.is_empty() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn next_number(&mut self, first: &Row) -> ProducerSequence {
        let producer_id = self.cursor.producer_id.clone();
        let sequence = self.cursor.next_sequence;
        self.cursor.next_sequence += 1;
        ProducerSequence { producer_id, sequence, position: format!("row {}", first.id).into(), ..Default::default() }
    }

    /// Turns an error into a stored refusal by skipping the sequence number. Until then, another attempt may succeed or
    /// may have succeeded, for example with other permissions.
    async fn make_final(
        &self,
        producer: &ProducerSequence,
        rows: &[&Row],
        result: Result<SequencedOutcome, Error>,
    ) -> Result<SequencedOutcome, Error> {
        let error = match result {
            Err(error) if Refusal::of(&error).is_some() => error,
            result => return result,
        };
        match self.client.send_sequenced(producer.clone(), SequencedRequest::Skip).await {
            Ok(_) => return Ok(SequencedOutcome::Refused(error)),
            Err(skip) if skip.reason() != Some(ErrorReason::SequenceReused) => return Err(skip),
            // The number belongs to another request, so the journal is wrong.
            Err(_) if error.reason() == Some(ErrorReason::SequenceReused) => return Err(error),
            Err(_) => {}
        }
        // An earlier attempt got through, as before a permission was revoked.
        let is_mutation = rows[0].is_mutation();
        match self.client.applied_outcome(producer).await? {
            None => Ok(SequencedOutcome::Refused(error)),
            Some(SequencedOutcome::Published(outcomes)) if !is_mutation && outcomes.len() == rows.len() => {
                Ok(SequencedOutcome::Published(outcomes))
            }
            Some(SequencedOutcome::Mutated(mutation)) if is_mutation => Ok(SequencedOutcome::Mutated(mutation)),
            Some(_) => Err(error),
        }
    }

    async fn record(
        &mut self,
        producer: ProducerSequence,
        rows: &[&'a Row],
        unsent: &[&'a Row],
        outcome: SequencedOutcome,
    ) -> Result<(), Error> {
        match outcome {
            SequencedOutcome::Published(outcomes) => {
                for (&row, outcome) in rows.iter().zip(outcomes) {
                    self.record_publish(&producer, row, outcome);
                }
            }
            SequencedOutcome::Mutated(mutation) => match mutation.holding_queue() {
                Some(queue) => self.record_held(&producer, rows[0], queue).await?,
                None => self.record_mutation(&producer, rows[0], &mutation),
            },
            SequencedOutcome::Refused(error) => self.record_refusal(producer, rows, unsent, &error).await?,
        }
        Ok(())
    }

    fn record_publish(&mut self, producer: &ProducerSequence, row: &'a Row, outcome: PublishOutcome) {
        match outcome.stored() {
            Ok(_) => {
                self.results.applied.push(row.id);
                self.results.record_position(row, producer.sequence);
                self.results.superseded.extend(self.missed.extract_if(.., |it| row.may_match(it)).map(|it| it.id));
            }
            Err(Error::Rejected { queue, explanation }) => {
                self.rejected.entry(queue).or_default().push((row, explanation))
            }
            Err(error) => self.results.failed.push((row.id, error.to_string())),
        }
    }

    fn record_mutation(&mut self, producer: &ProducerSequence, row: &'a Row, mutation: &Mutation) {
        if mutation.has_more {
            let error = "too many messages have this ID; change the rest with `dwell recall` or `dwell reschedule`";
            self.results.failed.push((row.id, error.into()));
            return;
        }
        self.results.record_position(row, producer.sequence);
        let outcome = mutation.outcome();
        if outcome == MutationOutcome::Done {
            self.results.applied.push(row.id);
        } else {
            // This includes the recall of a job that a handler has received (`Revoked`, `RetryCancelled` or `Failed`).
            // Those outcomes can also describe an earlier message with the ID.
            self.results.missed.push((row.id, outcome.public_name().unwrap_or("unknown").into()));
            self.missed.push(row);
        }
    }

    /// Records that a message in the holding queue of a delayed exchange was not changed, and will be delivered.
    async fn record_held(&mut self, producer: &ProducerSequence, row: &Row, queue: &str) -> Result<(), Error> {
        let recall = SequencedRequest::Recall(Target::message_id(queue, &row.message.message_id));
        match dry_run(self.client, producer, recall).await? {
            Some(error) => self.results.defer(row.id, recall_destination(queue), Cause::Refused(error.to_string())),
            // The permission may have been granted after the attempt.
            None if row.was_refused => self.results.defer(row.id, recall_destination(queue), Cause::Full(None)),
            None => {
                let error = format!(
                    "a delayed exchange holds the message, and it was not changed; to change it for all its \
                     destinations, set the row's queue to `{queue}`"
                );
                self.results.failed.push((row.id, error));
            }
        }
        Ok(())
    }

    /// Lets a row that Dwell has refused wait, or sets it aside.
    fn record_error(&mut self, row: &Row, error: &Error) {
        let is_denied = error.reason() == Some(ErrorReason::PermissionDenied);
        let destination = if is_denied { row.denied_destination() } else { row.destination() };
        match Refusal::of(error) {
            Some(Refusal::Lacking) => self.results.defer(row.id, destination, Cause::Refused(error.to_string())),
            _ => self.results.failed.push((row.id, error.to_string())),
        }
    }

    async fn record_refusal(
        &mut self,
        refused: ProducerSequence,
        rows: &[&Row],
        unsent: &[&Row],
        error: &Error,
    ) -> Result<(), Error> {
        match Refusal::of(error) {
            Some(Refusal::AlreadySkipped) => {}
            Some(Refusal::NoRoom) => {
                for row in rows {
                    self.results.defer(row.id, row.destination(), Cause::Full(Some(error.to_string())));
                }
            }
            _ if rows[0].is_mutation() => self.record_error(rows[0], error),
            _ => {
                let search = Culprits { client: self.client, refused, clock_offset_ms: self.batch.clock_offset_ms };
                let suspects = [rows, unsent].concat();
                let mut culprits = search.find(error, &suspects).await?;
                if let [row] = rows {
                    culprits.insert(row.id, error.clone());
                }
                self.results.refused_rows = culprits.is_empty().then_some(rows.len());
                for row in suspects {
                    if let Some(error) = culprits.get(&row.id) {
                        self.record_error(row, error);
                    }
                }
            }
        }
        Ok(())
    }

    /// Lets the rejected rows wait, except for those that can never fit.
    async fn record_rejected(&mut self) {
        for (queue, rows) in std::mem::take(&mut self.rejected) {
            // If the relay cannot see the limits, waiting is the safe choice.
            let settings = self.client.describe_queue(queue).await.ok().and_then(|queue| queue.settings);
            for (row, explanation) in rows {
                match settings.as_ref().and_then(|settings| row.exceeded_limit(settings, self.partitions)) {
                    Some(error) => self.results.failed.push((row.id, error)),
                    None => self.results.defer(row.id, row.destination(), Cause::Full(Some(explanation))),
                }
            }
        }
    }
}
