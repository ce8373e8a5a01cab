//! Recalls, reschedules, expiries and retries of messages that are named by ID or by handle.

use std::collections::HashMap;

use dwell_proto::api::Operation;
use dwell_proto::v1::batched_mutation::Request as Batched;
use dwell_proto::v1::batched_result::Outcome;
use dwell_proto::v1::target::By;
use dwell_proto::v1::{self, ErrorReason, Failure};
use tonic::Status;

use super::Coordinator;
use crate::error::incomplete;
use crate::key::{partition_of_key, partition_of_request, partition_of_sequence};
use crate::split::{by_partition, check_parts};

/// The maximum number of sequence numbers in a target. Dividing a longer one would hide that it is invalid.
const SEQUENCES_MAX: usize = 1000;

/// A request with a [`v1::Target`].
pub trait Mutation: Clone {
    /// Returns the target and the producer.
    fn parts(&mut self) -> (Option<&mut v1::Target>, Option<&v1::ProducerSequence>);
}

macro_rules! mutations {
    ($($request:ident),*) => {$(
        impl Mutation for v1::$request {
            fn parts(&mut self) -> (Option<&mut v1::Target>, Option<&v1::ProducerSequence>) {
                (self.target.as_mut(), self.producer.as_ref())
            }
        }
    )*};
}

mutations!(RecallRequest, RescheduleRequest, ExpireNowRequest, RetryRequest);

impl Mutation for v1::BatchedMutation {
    fn parts(&mut self) -> (Option<&mut v1::Target>, Option<&v1::ProducerSequence>) {
        match &mut self.request {
            Some(Batched::Recall(recall)) => recall.parts(),
            Some(Batched::Reschedule(reschedule)) => reschedule.parts(),
            None => (None, None),
        }
    }
}

/// The way in which a mutation was divided.
struct Plan {
    /// The partitions that have a part, in ascending order.
    partitions: Vec<usize>,
    /// The partition of each sequence number, if there are several parts.
    order: Vec<usize>,
}

impl Coordinator {
    /// Sends a mutation by ID to the partition of its key, and divides one by handles.
    pub async fn mutate<M>(&self, request: M) -> Result<v1::MutationResponse, Status>
    where
        M: Mutation + Operation<Response = v1::MutationResponse>,
    {
        let (plan, parts) = self.divide(request)?;
        plan.merge(self.call_each(plan.partitions.iter().copied().zip(parts)).await)
    }

    /// Sends each partition a batch with its parts of the mutations, in their order.
    pub async fn mutate_batch(&self, request: v1::MutateBatchRequest) -> Result<v1::MutateBatchResponse, Status> {
        if request.mutations.is_empty() {
            return self.first(request).await;
        }
        let mut plans = Vec::new();
        let mut all_parts = Vec::new();
        for mutation in request.mutations {
            let (plan, parts) = self.divide(mutation)?;
            all_parts.extend(plan.partitions.iter().copied().zip(parts));
            plans.push(plan);
        }

        let batches = by_partition(all_parts);
        let partitions: Vec<usize> = batches.keys().copied().collect();
        let requests =
            batches.into_iter().map(|(partition, mutations)| (partition, v1::MutateBatchRequest { mutations }));
        let answers = self.call_each(requests).await;
        check_parts(&answers)?;

        let mut results = HashMap::new();
        for (partition, answer) in partitions.into_iter().zip(answers) {
            results.insert(partition, answer.map_err(|status| incomplete(&status))?.results.into_iter());
        }
        let mut merged = Vec::new();
        for plan in plans {
            let answer_of = |partition| match results.get_mut(partition).and_then(|it| it.next()?.outcome) {
                Some(Outcome::Response(response)) => Ok(response),
                Some(Outcome::Refused(failure)) => Err(failure.into()),
                None => Err(too_few_results()),
            };
            let outcome = match plan.merge(plan.partitions.iter().map(answer_of).collect()) {
                Ok(response) => Outcome::Response(response),
                Err(status) if status.code() == tonic::Code::Unavailable => return Err(status),
                Err(status) => Outcome::Refused(Failure::from(&status)),
            };
            merged.push(v1::BatchedResult { outcome: Some(outcome) });
        }
        Ok(v1::MutateBatchResponse { results: merged })
    }

    fn divide<M: Mutation>(&self, request: M) -> Result<(Plan, Vec<M>), Status> {
        let (plan, mut parts) = self.by_target(request);
        let producer = parts.first_mut().and_then(|part| part.parts().1);
        self.check_producer(producer, &plan.partitions)?;
        Ok((plan, parts))
    }

    fn by_target<M: Mutation>(&self, mut request: M) -> (Plan, Vec<M>) {
        let count = self.count();
        let (target, producer) = request.parts();
        let keyless = partition_of_request(producer, count);
        let whole = |partition, request| (Plan { partitions: vec![partition], order: Vec::new() }, vec![request]);

        let sequences = match target.and_then(|target| target.by.as_mut()) {
            Some(By::MessageId(id)) => return whole(partition_of_key(id, count), request),
            Some(By::Sequences(list)) if (1..=SEQUENCES_MAX).contains(&list.sequences.len()) => {
                std::mem::take(&mut list.sequences)
            }
            // Any partition can say what is wrong with it.
            _ => return whole(keyless, request),
        };

        let order: Vec<usize> = sequences.iter().map(|sequence| partition_of_sequence(*sequence, count)).collect();
        let groups = by_partition(order.iter().copied().zip(sequences));
        let plan = Plan { partitions: groups.keys().copied().collect(), order };
        let part_of = |sequences| {
            let mut part = request.clone();
            if let (Some(target), _) = part.parts() {
                target.by = Some(By::Sequences(v1::Sequences { sequences }));
            }
            part
        };
        (plan, groups.into_values().map(part_of).collect())
    }
}

impl Plan {
    fn merge(&self, mut answers: Vec<Result<v1::MutationResponse, Status>>) -> Result<v1::MutationResponse, Status> {
        if let [_] = answers[..] {
            return answers.remove(0);
        }
        check_parts(&answers)?;

        let mut merged = v1::MutationResponse { duplicate: true, ..v1::MutationResponse::default() };
        let mut results = HashMap::new();
        for (partition, answer) in self.partitions.iter().zip(answers) {
            let response = answer.map_err(|status| partly_applied(&status))?;
            merged.duplicate &= response.duplicate;
            merged.due_at_ms = merged.due_at_ms.max(response.due_at_ms);
            results.insert(partition, response.mutated.into_iter());
        }
        let mutated: Option<_> = self.order.iter().map(|partition| results.get_mut(partition)?.next()).collect();
        Ok(v1::MutationResponse { mutated: mutated.ok_or_else(too_few_results)?, ..merged })
    }
}

/// Returns the error for a mutation that some partitions have applied, and that another has refused for good.
fn partly_applied(refusal: &Status) -> Status {
    let mut failure = Failure::from(refusal);
    failure.message.push_str("; the request was applied to the messages in other partitions");
    failure.into()
}

fn too_few_results() -> Status {
    ErrorReason::Internal.status("a partition returned too few results")
}
