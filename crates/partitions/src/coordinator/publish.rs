//! Publishes and transactions.

use std::collections::{BTreeMap, BTreeSet};

use dwell_proto::v1::batched_mutation::Request as Batched;
use dwell_proto::v1::batched_result::Outcome;
use dwell_proto::v1::{self, ErrorReason, Failure};
use tonic::{Code, Status};

use super::Coordinator;
use crate::error::{as_stored, incomplete, is_stored, is_uncertain, refusal};
use crate::key::{keyed_by, partition_of_key, partition_of_request, partition_of_sequence};
use crate::split::{by_partition, check_parts};

/// A partition's answer to its part of a publish.
pub type Answer = Result<v1::PublishResponse, Status>;

/// The way in which a publish is divided.
pub struct Division {
    /// The partition of each message.
    order: Vec<usize>,
    /// The partitions that have a part, in ascending order.
    pub partitions: Vec<usize>,
    producer: Option<v1::ProducerSequence>,
}

impl Coordinator {
    /// Sends each message to the partition of its key, and those without a key to one partition together.
    pub async fn publish(&self, request: v1::PublishRequest) -> Answer {
        let division = self.divide_publish(&request)?;
        if division.has_several_parts() {
            self.check_divided(&division, (self.check_publish)(&request)).await?;
        }

        let answers = self.call_each(division.parts(request)).await;
        self.merge_publish(&division, answers).await
    }

    /// Executes a transaction in the one partition of its leases and keys.
    pub async fn transact(&self, request: v1::TransactRequest) -> Result<v1::TransactResponse, Status> {
        let leases = request.acks.iter().flat_map(|ack| &ack.leases);
        let mut partitions: BTreeSet<_> = leases.map(|it| partition_of_sequence(it.sequence, self.count())).collect();
        partitions.extend(self.partitions_of(&request.messages)?.into_iter().flatten());
        if partitions.len() > 1 {
            let remedy = "acknowledge one message per transaction, and publish only with its key, as in `{key}id`";
            return Err(refusal("a transaction across partitions", remedy));
        }

        let keyless = || partition_of_request(request.producer.as_ref(), self.count());
        let partition = partitions.pop_first().unwrap_or_else(keyless);
        self.check_producer(request.producer.as_ref(), &[partition])?;
        self.call(partition, request).await
    }

    pub(super) fn divide_publish(&self, request: &v1::PublishRequest) -> Result<Division, Status> {
        let keyless = partition_of_request(request.producer.as_ref(), self.count());
        let order: Vec<_> =
            self.partitions_of(&request.messages)?.into_iter().map(|it| it.unwrap_or(keyless)).collect();
        let mut partitions = Vec::from_iter(BTreeSet::from_iter(order.iter().copied()));
        if partitions.is_empty() {
            partitions.push(keyless);
        }
        self.check_producer(request.producer.as_ref(), &partitions)?;

        // A producer that is closed in only some partitions could never complete a divided request.
        let producer = request.producer.clone().map(|it| v1::ProducerSequence { close_on_error: false, ..it });
        Ok(Division { order, partitions, producer })
    }

    /// Refuses a divided request as a whole if its check has failed, so that the client can send its valid messages again.
    ///
    /// An expiry can make a request invalid after an attempt has stored it. Such a retry must get its outcomes.
    pub(super) async fn check_divided(&self, division: &Division, validity: Result<(), Status>) -> Result<(), Status> {
        match validity {
            Err(status) if status.code() == Code::InvalidArgument && self.may_be_stored(division).await? => Ok(()),
            validity => validity,
        }
    }

    /// Returns whether one of a request's partitions has reached its number.
    pub(super) async fn may_be_stored(&self, division: &Division) -> Result<bool, Status> {
        let Some(producer) = &division.producer else { return Ok(false) };
        let mut is_reached = false;
        for last in self.last_sequences(producer, division.partitions.iter().copied()).await {
            match last {
                Ok(last) => is_reached |= last >= producer.sequence,
                // No request of this producer is valid.
                Err(status) if status.code() == Code::InvalidArgument => {}
                Err(status) => return Err(incomplete(&status)),
            }
        }
        Ok(is_reached)
    }

    /// Returns the answer to a request, given those to its parts in the order of their partitions.
    pub(super) async fn merge_publish(&self, division: &Division, mut answers: Vec<Answer>) -> Answer {
        if !division.has_several_parts() {
            return answers.remove(0);
        }
        if check_parts(&answers).is_err_and(|status| is_uncertain(&status)) {
            for (partition, answer) in division.partitions.iter().zip(&mut answers) {
                if let Err(status) = answer
                    && self.withdraw(*partition, division.producer.as_ref(), status).await
                {
                    *status = as_stored(status);
                }
            }
        }
        check_parts(&answers)?;

        let mut parts: BTreeMap<_, _> = BTreeMap::new();
        for (partition, answer) in division.partitions.iter().zip(answers) {
            parts.insert(partition, answer.map(|response| response.results.into_iter()));
        }
        let result_of = |partition| match parts.get_mut(partition)? {
            Ok(results) => results.next(),
            Err(refusal) => Some(rejected(refusal)),
        };
        let results: Option<_> = division.order.iter().map(result_of).collect();
        let results = results.ok_or_else(|| ErrorReason::Internal.status("a partition returned too few results"))?;
        Ok(v1::PublishResponse { results })
    }

    /// Uses up the number of a part that no retry would store, such as one with a message that has expired on its way.
    /// Returns whether it has done so. The request could otherwise never be completed.
    async fn withdraw(&self, partition: usize, producer: Option<&v1::ProducerSequence>, refusal: &Status) -> bool {
        let Some(producer) = producer.cloned() else { return !is_uncertain(refusal) };
        // A part that was withdrawn before meets its own withdrawal.
        let is_lasting =
            refusal.code() == Code::InvalidArgument || Failure::from(refusal).reason() == ErrorReason::SequenceReused;
        if !is_lasting || is_stored(refusal) {
            return false;
        }

        // A batched request without a target only uses up its number (P12), and then fails with this reason.
        let withdrawal = Batched::Recall(v1::RecallRequest { target: None, producer: Some(producer) });
        let batch = v1::MutateBatchRequest { mutations: vec![v1::BatchedMutation { request: Some(withdrawal) }] };
        let outcome = self.call(partition, batch).await.ok().and_then(|mut response| response.results.pop()?.outcome);
        matches!(outcome, Some(Outcome::Refused(failure)) if failure.reason() == ErrorReason::InvalidField)
    }

    fn partitions_of(&self, messages: &[v1::PublishMessage]) -> Result<Vec<Option<usize>>, Status> {
        let partition_of = |message| Ok(keyed_by(message, "")?.map(|text| partition_of_key(text, self.count())));
        messages.iter().map(partition_of).collect()
    }
}

impl Division {
    pub fn has_several_parts(&self) -> bool {
        self.partitions.len() > 1
    }

    /// Returns the parts of the request, each with its partition.
    pub fn parts(&self, mut request: v1::PublishRequest) -> Vec<(usize, v1::PublishRequest)> {
        let part_of = |messages| v1::PublishRequest { messages, producer: self.producer.clone() };
        if let [partition] = self.partitions[..] {
            return vec![(partition, part_of(request.messages))];
        }

        // Atomicity is lost, so a missing target must not take the other messages of its part with it.
        request.messages.iter_mut().for_each(|message| message.independent = true);
        let parts = by_partition(self.order.iter().copied().zip(request.messages));
        parts.into_iter().map(|(partition, messages)| (partition, part_of(messages))).collect()
    }
}

/// Returns the result for a message of a refused request.
pub fn rejected(refusal: &Status) -> v1::PublishResult {
    v1::PublishResult {
        outcome: v1::PublishOutcome::Rejected.into(),
        explanation: refusal.message().to_owned(),
        ..v1::PublishResult::default()
    }
}
