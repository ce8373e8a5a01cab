//! Lookups of single messages, and totals of messages.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dwell_proto::api::Operation;
use dwell_proto::peer;
use dwell_proto::v1;
use futures::future::try_join_all;
use tonic::Status;

use super::Coordinator;
use crate::key::{partition_of_key, partition_of_sequence};
use crate::sum::Sum as _;

/// The maximum length of [`v1::ListDelayQueuesResponse::delay_queues`].
const DELAY_QUEUES_MAX: usize = 100;
/// The maximum length of [`v1::GetTimelineResponse::queues`].
const TIMELINE_QUEUES_MAX: usize = 50;

/// A request about the messages with an ID, or about one message.
pub trait NamesMessage: Operation {
    /// Returns the message ID, which is empty if the request has none, and the sequence number.
    fn message(&self) -> (&str, u64);
}

macro_rules! names_message {
    ($($request:ident),*) => {$(
        impl NamesMessage for v1::$request {
            fn message(&self) -> (&str, u64) {
                (&self.message_id, self.sequence)
            }
        }
    )*};
}

names_message!(GetMessageRequest, GetHistoryRequest, GetJobHistoryRequest);

impl Coordinator {
    /// Executes the operation in the message's partition.
    pub async fn by_message<O: NamesMessage>(&self, request: O) -> Result<O::Response, Status> {
        let partition = match request.message() {
            ("", sequence) => partition_of_sequence(sequence, self.count()),
            (message_id, _) => partition_of_key(message_id, self.count()),
        };
        self.call(partition, request).await
    }

    /// Adds up the messages in each delay queue.
    pub async fn list_delay_queues(
        &self,
        request: v1::ListDelayQueuesRequest,
    ) -> Result<v1::ListDelayQueuesResponse, Status> {
        let lists = self.call_all(request).await?;
        // Beyond this name, a partition has queues that it has not listed.
        let end = lists
            .iter()
            .filter(|list| list.truncated)
            .filter_map(|list| list.delay_queues.last())
            .map(|last| &last.name)
            .min();

        let mut totals = BTreeMap::<_, u64>::new();
        for queue in lists.iter().flat_map(|list| &list.delay_queues).filter(|it| end.is_none_or(|end| it.name <= *end))
        {
            *totals.entry(queue.name.clone()).or_default() += queue.messages;
        }
        let truncated = end.is_some() || totals.len() > DELAY_QUEUES_MAX;
        let delay_queues = totals.into_iter().map(|(name, messages)| v1::DelayQueue { name, messages });
        Ok(v1::ListDelayQueuesResponse { delay_queues: delay_queues.take(DELAY_QUEUES_MAX).collect(), truncated })
    }

    /// Adds up the forecasts of all partitions.
    pub async fn forecast(&self, request: v1::ForecastRequest) -> Result<v1::ForecastResponse, Status> {
        let merge = |mut total: v1::ForecastResponse, other: v1::ForecastResponse| {
            total.counts.add(&other.counts);
            for (total, other) in total.due.iter_mut().zip(other.due) {
                total.messages += other.messages;
                total.firings += other.firings;
                total.exact &= other.exact;
            }
            total
        };
        Ok(self.call_all(request).await?.into_iter().reduce(merge).unwrap_or_default())
    }

    /// Adds up the work that a queue has for an autoscaler.
    pub async fn get_workload(&self, request: peer::GetWorkloadRequest) -> Result<peer::GetWorkloadResponse, Status> {
        let add = |one: peer::GetWorkloadResponse, other: peer::GetWorkloadResponse| peer::GetWorkloadResponse {
            waiting: one.waiting + other.waiting,
            leased: one.leased + other.leased,
            blocked: one.blocked + other.blocked,
        };
        Ok(self.call_all(request).await?.into_iter().fold(peer::GetWorkloadResponse::default(), add))
    }

    /// Adds up the timelines of all partitions.
    pub async fn get_timeline(&self, request: v1::GetTimelineRequest) -> Result<v1::GetTimelineResponse, Status> {
        // Each partition would otherwise start at its own "now", which can be in another bucket.
        let mut total = self.first(request.clone()).await?;
        let request = v1::GetTimelineRequest { from_ms: request.from_ms.or(Some(total.now_ms)), ..request };

        let mut is_cut = total.queues.len() >= TIMELINE_QUEUES_MAX;
        let mut queues: BTreeMap<_, _> = total.queues.drain(..).map(|queue| (queue.name, queue.messages)).collect();
        for other in try_join_all((1..self.count()).map(|partition| self.call(partition, request.clone()))).await? {
            for (bucket, other) in total.buckets.iter_mut().zip(other.buckets) {
                bucket.messages += other.messages;
                bucket.firings += other.firings;
            }
            is_cut |= other.queues.len() >= TIMELINE_QUEUES_MAX;
            other.queues.into_iter().for_each(|queue| *queues.entry(queue.name).or_default() += queue.messages);
            total.counts.add(&other.counts);
            total.firings_estimated |= other.firings_estimated;
            total.messages_estimated |= other.messages_estimated;
            total.truncated |= other.truncated;
        }

        // A queue that a partition has not listed lacks that partition's messages.
        total.truncated |= is_cut;
        total.queues = queues.into_iter().map(|(name, messages)| v1::TimelineQueue { name, messages }).collect();
        total.queues.sort_by_key(|queue| Reverse(queue.messages));
        total.queues.truncate(TIMELINE_QUEUES_MAX);
        Ok(total)
    }

    /// Reports a pause if any partition is paused, with the oldest recovery point.
    pub async fn get_pause_status(
        &self,
        request: v1::GetPauseStatusRequest,
    ) -> Result<v1::GetPauseStatusResponse, Status> {
        let merge = |one: v1::PauseStatus, other: v1::PauseStatus| v1::PauseStatus {
            recovery_point_ms: one.recovery_point_ms.min(other.recovery_point_ms),
            messages_due: one.messages_due + other.messages_due,
            messages_expiring: one.messages_expiring + other.messages_expiring,
            schedules_due: one.schedules_due + other.schedules_due,
            exact: one.exact && other.exact,
        };
        let pauses = self.call_all(request).await?.into_iter().filter_map(|answer| answer.pause);
        Ok(v1::GetPauseStatusResponse { pause: pauses.reduce(merge) })
    }
}
