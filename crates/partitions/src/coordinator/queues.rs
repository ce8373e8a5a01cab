//! Descriptions and lists of queues.

use std::collections::BTreeMap;

use dwell_proto::limits::PAGE_SIZE_MAX;
use dwell_proto::v1::{self, QueueStatus, WaitCause};
use futures::future::try_join_all;
use tonic::Status;

use super::Coordinator;
use crate::error::{invalid_token, is_uncertain};
use crate::sum::Sum as _;

/// The statuses from worst to best.
const STATUSES: [QueueStatus; 7] = [
    QueueStatus::Stalled,
    QueueStatus::Failing,
    QueueStatus::Late,
    QueueStatus::Paused,
    QueueStatus::Closed,
    QueueStatus::Waiting,
    QueueStatus::Healthy,
];

impl Coordinator {
    /// Adds up the counts of all partitions.
    pub async fn get_queue_counts(
        &self,
        request: v1::GetQueueCountsRequest,
    ) -> Result<v1::GetQueueCountsResponse, Status> {
        let mut counts = None;
        self.call_all(request).await?.iter().for_each(|answer| counts.add(&answer.counts));
        Ok(v1::GetQueueCountsResponse { counts })
    }

    /// Describes a queue with the totals of all partitions, and the health of the worst.
    pub async fn describe_queue(&self, request: v1::DescribeQueueRequest) -> Result<v1::DescribeQueueResponse, Status> {
        if !request.allow_partial {
            let answers = self.call_all(request).await?.into_iter().enumerate();
            let queues = answers.filter_map(|(partition, answer)| Some(attributed(partition, answer.queue?)));
            return Ok(v1::DescribeQueueResponse { queue: queues.reduce(merged) });
        }

        let answers = self.call_each((0..self.count()).map(|partition| (partition, request.clone()))).await;
        let mut queues = Vec::new();
        let mut missing = Vec::new();
        for (partition, answer) in (0..).zip(answers) {
            match answer {
                Ok(answer) => queues.extend(answer.queue.map(|queue| attributed(partition as usize, queue))),
                Err(status) if is_uncertain(&status) && missing.len() + 1 < self.count() => missing.push(partition),
                Err(status) => return Err(status),
            }
        }

        // Partition 0 has every queue that another has.
        if missing.iter().any(|partition| *partition != 0) {
            self.await_declaration(request.queue).await?;
        }

        // Every partition has the same share of the limits.
        let settings = queues.first().and_then(|queue| queue.settings.clone());
        queues.resize(self.count(), v1::Queue { settings, ..v1::Queue::default() });
        let queue = queues.into_iter().reduce(merged).map(|queue| v1::Queue { missing_partitions: missing, ..queue });
        Ok(v1::DescribeQueueResponse { queue })
    }

    /// Lists the queues of partition 0, each as [`Self::describe_queue`] describes it.
    pub async fn list_queues(&self, request: v1::ListQueuesRequest) -> Result<v1::ListQueuesResponse, Status> {
        if request.unhealthy_first { self.queues_by_status(request).await } else { self.queues_by_name(request).await }
    }

    async fn queues_by_name(&self, request: v1::ListQueuesRequest) -> Result<v1::ListQueuesResponse, Status> {
        let mut page = self.first(request.clone()).await?;
        page.queues = page.queues.into_iter().map(|queue| attributed(0, queue)).collect();
        let Some(last) = page.queues.last().map(|queue| queue.name.clone()) else { return Ok(page) };

        let others = (1..self.count()).map(|partition| self.queues_through(partition, request.clone(), &last));
        for queue in try_join_all(others).await?.into_iter().flatten() {
            if let Ok(index) = page.queues.binary_search_by(|listed| listed.name.cmp(&queue.name)) {
                page.queues[index] = merged(std::mem::take(&mut page.queues[index]), queue);
            }
        }
        Ok(page)
    }

    /// Reads all queues for each page, because a queue's place depends on its status in every partition.
    async fn queues_by_status(&self, request: v1::ListQueuesRequest) -> Result<v1::ListQueuesResponse, Status> {
        let page_size = Self::page_size(request.page_size)?;
        let start = match request.page_token.split_once(':') {
            Some((rank, name)) => Some((rank.parse::<u8>().map_err(|_| invalid_token())?, name.to_owned())),
            None if request.page_token.is_empty() => None,
            None => return Err(invalid_token()),
        };

        let by_name = v1::ListQueuesRequest { page_size: PAGE_SIZE_MAX, unhealthy_first: false, ..request };
        let mut next_token = Some(String::new());
        let mut first = BTreeMap::new();
        let mut has_more = false;
        while let Some(page_token) = next_token {
            let page = self.queues_by_name(v1::ListQueuesRequest { page_token, ..by_name.clone() }).await?;
            next_token = Some(page.next_page_token).filter(|token| !token.is_empty());
            for queue in page.queues {
                let rank = queue.health.as_ref().and_then(|health| health.status().harm_rank());
                let key = (rank.unwrap_or(u8::MAX), queue.name.clone());
                if start.as_ref().is_none_or(|start| key > *start) {
                    first.insert(key, queue);
                }
                if first.len() > page_size {
                    first.pop_last();
                    has_more = true;
                }
            }
        }

        let last = first.keys().next_back().filter(|_| has_more);
        let next_page_token = last.map(|(rank, name)| format!("{rank}:{name}")).unwrap_or_default();
        Ok(v1::ListQueuesResponse { queues: first.into_values().collect(), next_page_token })
    }

    /// Lists a partition's queues at least up to the name `last`. Its pages can end elsewhere than those of partition 0.
    async fn queues_through(
        &self,
        partition: usize,
        mut request: v1::ListQueuesRequest,
        last: &str,
    ) -> Result<Vec<v1::Queue>, Status> {
        let mut queues: Vec<v1::Queue> = Vec::new();
        loop {
            let page = self.call(partition, request.clone()).await?;
            queues.extend(page.queues.into_iter().map(|queue| attributed(partition, queue)));
            if page.next_page_token.is_empty() || queues.last().is_some_and(|queue| *queue.name >= *last) {
                return Ok(queues);
            }
            request.page_token = page.next_page_token;
        }
    }
}

/// Names the partition in the explanation of a problem, whose numbers are not those of the whole queue.
fn attributed(partition: usize, mut queue: v1::Queue) -> v1::Queue {
    if let Some(health) = &mut queue.health
        && matches!(health.status(), QueueStatus::Stalled | QueueStatus::Failing | QueueStatus::Late)
    {
        health.explanation = format!("In partition {partition}: {}", health.explanation);
    }
    queue
}

fn merged(mut total: v1::Queue, other: v1::Queue) -> v1::Queue {
    total.counts.add(&other.counts);
    total.totals.add(&other.totals);
    total.rates.add(&other.rates);
    if let (Some(total), Some(other)) = (&mut total.settings, &other.settings) {
        total.messages_max += other.messages_max;
        total.bytes_max += other.bytes_max;
        total.ready_bytes_max += other.ready_bytes_max;
    }
    total.deliverable += other.deliverable;
    total.history_bytes += other.history_bytes;
    total.has_suspect |= other.has_suspect;
    // A consumer attaches to every partition.
    total.consumers = total.consumers.max(other.consumers);
    total.oldest_due_at_ms =
        [total.oldest_due_at_ms, other.oldest_due_at_ms].into_iter().filter(|at_ms| *at_ms != 0).min().unwrap_or(0);

    total.health = [total.health, other.health].into_iter().flatten().reduce(merged_health);
    for warning in other.warnings {
        if !total.warnings.contains(&warning) {
            total.warnings.push(warning);
        }
    }
    total
}

/// Returns the worse of two healths, with the attempts of both.
fn merged_health(one: v1::QueueHealth, other: v1::QueueHealth) -> v1::QueueHealth {
    let recent_attempts = one.recent_attempts + other.recent_attempts;
    let recent_failures = one.recent_failures + other.recent_failures;
    // A partition does not see the workers that are busy with the messages of another.
    let rank = |health: &v1::QueueHealth| {
        (STATUSES.iter().position(|status| *status == health.status()), health.cause() == WaitCause::NoConsumers)
    };
    v1::QueueHealth { recent_attempts, recent_failures, ..std::cmp::min_by_key(one, other, rank) }
}
