//! Mutations of all messages that match a filter.

use std::collections::VecDeque;

use dwell_proto::api::{MessageStream, Operation};
use dwell_proto::v1;
use futures::stream;
use tonic::Status;

use super::Coordinator;
use crate::key::{partition_of_key, partition_of_sequence};
use crate::split::by_partition;
use crate::sum::Sum as _;

/// The maximum length of [`v1::MutationProgress::holding_queues`].
const HOLDING_QUEUES_MAX: usize = 20;

/// A request with a [`v1::Selection`].
pub trait Bulk: Operation<Response = MessageStream<v1::MutationProgress>> + Clone {
    /// Returns the selection.
    fn selection(&mut self) -> &mut Option<v1::Selection>;
}

macro_rules! bulk {
    ($($request:ident),*) => {$(
        impl Bulk for v1::$request {
            fn selection(&mut self) -> &mut Option<v1::Selection> {
                &mut self.selection
            }
        }
    )*};
}

bulk!(
    RecallMatchingRequest,
    RescheduleMatchingRequest,
    ExpireMatchingRequest,
    RetryMatchingRequest,
    MoveMatchingRequest
);

impl Coordinator {
    /// Visits the partitions in turn, and reports the progress of all. The call is `done` only when the last one is.
    pub async fn mutate_matching<B: Bulk>(&self, request: B) -> Result<MessageStream<v1::MutationProgress>, Status> {
        let mut parts = self.parts_of(request);
        let Some((partition, first)) = parts.pop_front() else { return Ok(MessageStream::new(stream::empty())) };
        let updates = self.call(partition, first).await?;

        let state = (self.clone(), parts, Some(updates), v1::MutationProgress::default());
        Ok(MessageStream::new(stream::try_unfold(state, async |(coordinator, mut parts, updates, mut finished)| {
            let mut updates = match updates {
                Some(updates) => updates,
                None if let Some((partition, request)) = parts.pop_front() => {
                    coordinator.call(partition, request).await?
                }
                None => return Ok(None),
            };
            // A stream that ends before it is done also ends the whole call before it is done.
            let Some(update) = updates.message().await? else { return Ok(None) };

            let total = v1::MutationProgress { done: update.done && parts.is_empty(), ..added(&finished, &update) };
            if update.done {
                finished = total.clone();
            }
            Ok(Some((total, (coordinator, parts, (!update.done).then_some(updates), finished))))
        })))
    }

    /// Returns the partitions that can have a message with a filter's ID.
    pub(super) fn candidates(&self, filter: Option<&v1::Filter>) -> VecDeque<usize> {
        match filter.filter(|filter| !filter.message_id.is_empty()) {
            Some(filter) => [partition_of_key(&filter.message_id, self.count())].into(),
            None => (0..self.count()).collect(),
        }
    }

    fn parts_of<B: Bulk>(&self, mut request: B) -> VecDeque<(usize, B)> {
        let selection = request.selection().clone().unwrap_or_default();
        if selection.handles.is_empty() {
            let partitions = self.candidates(selection.filter.as_ref());
            return partitions.into_iter().map(|partition| (partition, request.clone())).collect();
        }

        let partition_of = |handle: &v1::Handle| partition_of_sequence(handle.sequence, self.count());
        let groups = by_partition(selection.handles.iter().map(|handle| (partition_of(handle), handle.clone())));
        let part_of = |(partition, handles)| {
            let mut part = request.clone();
            *part.selection() = Some(v1::Selection { handles, ..selection.clone() });
            (partition, part)
        };
        groups.into_iter().map(part_of).collect()
    }
}

fn added(finished: &v1::MutationProgress, current: &v1::MutationProgress) -> v1::MutationProgress {
    let mut total = finished.clone();
    total.add(current);
    total.may_be_incomplete |= current.may_be_incomplete;
    // The partitions have the same queues.
    total.queues_denied = total.queues_denied.max(current.queues_denied);
    total.due_at_ms = total.due_at_ms.max(current.due_at_ms);

    total.holding_queues.extend_from_slice(&current.holding_queues);
    total.holding_queues.sort_unstable();
    total.holding_queues.dedup();
    total.holding_queues.truncate(HOLDING_QUEUES_MAX);
    total
}
