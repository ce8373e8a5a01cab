//! Sends a batch to Dwell.
//!
//! Two relays may send the same batch at once, and must then make the same requests. Whether a request is sent therefore
//! depends only on outcomes that Dwell has stored.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use dwell_client::{
    Client, Error, ErrorReason, Mutation, MutationOutcome, ProducerSequence, PublishOutcome, SequencedOutcome,
    SequencedRequest,
};
use dwell_proto::enums::ApiEnum as _;

use crate::batch::{Batch, Cursor, Results};
use crate::refusal::{Culprits, Refusal};
use crate::requests::are_related;
use crate::row::{Action, Row};

/// Sends a batch. After an error, any part of it may have been applied, so it must be sent again.
pub(crate) async fn send(client: &Client, cursor: &Cursor, batch: &Batch) -> Result<Results, Error> {
    let mut results = Results { next_sequence: cursor.next_sequence, ..Results::default() };
    for row in &batch.rows {
        if let Action::Invalid(reason) = &row.action {
            results.failed.push((row.id, reason.to_string()));
        }
    }
    let mut sender = Sender { client, cursor, batch, results, rejected: BTreeMap::new(), missed: Vec::new() };
    for stage in batch.requests().stages {
        sender.mutate(&stage.mutations).await?;
        if sender.publish(&stage.publishes).await?.is_break() {
            break;
        }
    }
    sender.record_rejected().await;
    Ok(sender.results)
}

struct Sender<'a> {
    client: &'a Client,
    cursor: &'a Cursor,
    batch: &'a Batch,
    results: Results,
    /// The rows for which a queue had no room, by queue.
    rejected: BTreeMap<String, Vec<&'a Row>>,
    /// The missed rows that are not superseded.
    missed: Vec<&'a Row>,
}

impl<'a> Sender<'a> {
    /// Sends recalls and reschedules at once. None stays in the outbox, so none can be overtaken.
    async fn mutate(&mut self, rows: &[&'a Row]) -> Result<(), Error> {
        let (batch, mut pipeline, mut sent) = (self.batch, self.client.pipeline(), Vec::new());
        for &row in rows {
            let producer = self.next_number(row);
            pipeline.push(producer.clone(), row.to_mutation(batch.clock_offset_ms));
            sent.push((producer, row));
        }
        for (producer, row) in sent {
            let mut result = pipeline.next().await.ok_or(Error::Closed)?;
            // The request may have arrived before an invalid predecessor was skipped.
            if result.as_ref().is_err_and(|error| error.reason() == Some(ErrorReason::SequenceGap)) {
                result = self.client.send_sequenced(producer.clone(), row.to_mutation(batch.clock_offset_ms)).await;
            }
            let outcome = self.make_final(producer.clone(), result).await?;
            self.record(producer, &[row], &[], outcome).await?;
        }
        Ok(())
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
            let outcome = self.make_final(producer.clone(), result).await?;
            let is_refused = matches!(outcome, SequencedOutcome::Refused(_));
            self.record(producer, rows, unsent, outcome).await?;
            if is_refused || !self.rejected.is_empty() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn next_number(&mut self, first: &Row) -> ProducerSequence {
        let (producer_id, sequence) = (self.cursor.producer_id.clone(), self.results.next_sequence);
        self.results.next_sequence += 1;
        ProducerSequence { producer_id, sequence, position: format!("row {}", first.id).into(), ..Default::default() }
    }

    /// Turns an error into a stored refusal by skipping the sequence number. Until then, another attempt may succeed or
    /// may have succeeded, for example with other permissions.
    async fn make_final(
        &self,
        producer: ProducerSequence,
        result: Result<SequencedOutcome, Error>,
    ) -> Result<SequencedOutcome, Error> {
        match result {
            Err(error) if Refusal::of(&error).is_some() => {
                match self.client.send_sequenced(producer, SequencedRequest::Skip).await {
                    Ok(_) => Ok(SequencedOutcome::Refused(error)),
                    Err(skip) if skip.reason() == Some(ErrorReason::SequenceReused) => Err(error),
                    Err(skip) => Err(skip),
                }
            }
            result => result,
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
            SequencedOutcome::Mutated(mutation) => self.record_mutation(&producer, rows[0], &mutation),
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
                self.results.explanations.insert(row.destination(), explanation);
                self.rejected.entry(queue).or_default().push(row);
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
        // Unlike a missed row, this one leaves a message that will be delivered, so it stays until someone deletes it.
        if let Some(queue) = mutation.holding_queue() {
            let error = format!(
                "a delayed exchange holds the message, and it was not changed; to change it for all its destinations, \
                 insert the row again with the queue `{queue}`, where the relay needs the recall permission"
            );
            self.results.failed.push((row.id, error));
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

    async fn record_refusal(
        &mut self,
        refused: ProducerSequence,
        rows: &[&Row],
        unsent: &[&Row],
        error: &Error,
    ) -> Result<(), Error> {
        match Refusal::of(error) {
            Some(Refusal::AlreadySkipped) if rows[0].is_mutation() => {
                let error =
                    "Dwell refused the row before the relay restarted, but might accept it now; insert it again";
                self.results.failed.push((rows[0].id, error.into()));
            }
            _ if rows[0].is_mutation() => self.results.failed.push((rows[0].id, error.to_string())),
            Some(Refusal::AlreadySkipped) => {}
            Some(Refusal::NoRoom) => rows.iter().for_each(|row| self.results.defer(row)),
            _ => {
                let search = Culprits { client: self.client, refused, clock_offset_ms: self.batch.clock_offset_ms };
                let mut culprits = search.find(error, &[rows, unsent].concat()).await?;
                if let [row] = rows {
                    culprits.insert(row.id, error.to_string());
                }
                self.results.refused_rows = culprits.is_empty().then_some(rows.len());
                self.results.failed.extend(culprits);
            }
        }
        Ok(())
    }

    /// Lets the rejected rows wait, except for those that can never fit.
    async fn record_rejected(&mut self) {
        for (queue, rows) in std::mem::take(&mut self.rejected) {
            // If the relay cannot see the limits, waiting is the safe choice.
            let settings = self.client.describe_queue(queue).await.ok().and_then(|queue| queue.settings);
            for row in rows {
                match settings.as_ref().and_then(|settings| row.exceeded_limit(settings)) {
                    Some(error) => self.results.failed.push((row.id, error)),
                    None => self.results.defer(row),
                }
            }
        }
    }
}
