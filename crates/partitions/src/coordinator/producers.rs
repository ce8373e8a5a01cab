//! The state of producers.
//!
//! A durable producer stores its position atomically with its messages, so it must be *pinned* to one partition. The
//! outbox and imports use one for each partition.

use dwell_proto::v1;
use tonic::Status;

use super::Coordinator;
use crate::error::refusal;
use crate::key::{partition_of_producer, pinned_producer_id};

impl Coordinator {
    /// Returns the state of a producer in the partition that has seen its latest request.
    pub async fn get_producer(&self, request: v1::GetProducerRequest) -> Result<v1::GetProducerResponse, Status> {
        if let Some(partition) = partition_of_producer(&request.producer_id, self.count()) {
            return self.call(partition, request).await;
        }
        Ok(self.call_all(request).await?.into_iter().max_by_key(|known| known.next_sequence).unwrap_or_default())
    }

    /// Returns an outcome of a pinned producer. The parts of another's request cannot be put back in their order.
    pub async fn get_outcome(&self, request: v1::GetOutcomeRequest) -> Result<v1::GetOutcomeResponse, Status> {
        let partition = partition_of_producer(&request.producer_id, self.count());
        self.call(partition.ok_or_else(|| unpinned("`GetOutcome` for a producer"))?, request).await
    }

    /// Lists the durable producers of all partitions.
    pub async fn list_producers(&self, request: v1::ListProducersRequest) -> Result<v1::ListProducersResponse, Status> {
        let mut producers: Vec<_> = self.call_all(request).await?.into_iter().flat_map(|it| it.producers).collect();
        producers.sort_by(|one, other| (&one.user, &one.producer_id).cmp(&(&other.user, &other.producer_id)));
        Ok(v1::ListProducersResponse { producers })
    }

    /// Deletes a durable producer. Partition 0 gives the error for an ID that is not pinned.
    pub async fn delete_producer(
        &self,
        request: v1::DeleteProducerRequest,
    ) -> Result<v1::DeleteProducerResponse, Status> {
        self.call(partition_of_producer(&request.producer_id, self.count()).unwrap_or(0), request).await
    }

    /// Returns the last number that each of `partitions` has from a producer, or 0.
    pub(super) async fn last_sequences(
        &self,
        producer: &v1::ProducerSequence,
        partitions: impl IntoIterator<Item = usize>,
    ) -> Vec<Result<u64, Status>> {
        let request = v1::GetProducerRequest { producer_id: producer.producer_id.clone() };
        let requests: Vec<_> = partitions.into_iter().map(|partition| (partition, request.clone())).collect();
        let answers = self.call_each(requests).await.into_iter();
        answers.map(|answer| answer.map(|known| known.next_sequence.saturating_sub(1))).collect()
    }

    /// Checks that a producer may send a request to `partitions`.
    pub(super) fn check_producer(
        &self,
        producer: Option<&v1::ProducerSequence>,
        partitions: &[usize],
    ) -> Result<(), Status> {
        let Some(producer) = producer else { return Ok(()) };
        let Some(pinned) = partition_of_producer(&producer.producer_id, self.count()) else {
            return if producer.position.is_empty() { Ok(()) } else { Err(unpinned("a durable producer")) };
        };

        let Some(other) = partitions.iter().find(|partition| **partition != pinned) else { return Ok(()) };
        let what = format_args!("a request for partition {other} from a producer that is pinned to partition {pinned}");
        Err(refusal(what, "use one producer for each partition"))
    }
}

fn unpinned(what: &str) -> Status {
    let remedy = format!("use one producer for each partition, with an ID such as `{}`", pinned_producer_id("name", 0));
    refusal(format_args!("{what} that is not pinned to a partition"), &remedy)
}
