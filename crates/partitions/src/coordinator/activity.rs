//! The consumers and the recent statistics of a queue.

use std::collections::{BTreeSet, HashMap};

use dwell_proto::limits::PAGE_SIZE_MAX;
use dwell_proto::v1::{self, ConsumerState, QueueRates, QueueSample};
use futures::future::try_join_all;
use tonic::Status;

use super::Coordinator;
use crate::sum::Sum as _;

/// The minimum time between two merged samples, except for the last two. A partition keeps no more than that either.
const SAMPLE_INTERVAL_MS_MIN: i64 = 15_000;

impl Coordinator {
    /// Lists the consumers of partition 0, with their leases in all partitions.
    pub async fn list_consumers(&self, request: v1::ListConsumersRequest) -> Result<v1::ListConsumersResponse, Status> {
        let mut page = self.first(request.clone()).await?;
        let others = (1..self.count()).map(|partition| self.leases_in(partition, &request.queue, &page.consumers));

        for leases in try_join_all(others).await? {
            page.consumers.iter_mut().zip(leases).for_each(|(consumer, leases)| consumer.leases += leases);
        }
        // To a partition, every consumer is busy, because its coordinator keeps the credit.
        for consumer in page.consumers.iter_mut().filter(|it| it.state() == ConsumerState::Busy && it.leases == 0) {
            consumer.set_state(ConsumerState::Available);
        }
        Ok(page)
    }

    /// Adds up the samples of all partitions, for the period that all of them cover.
    pub async fn get_queue_samples(
        &self,
        request: v1::GetQueueSamplesRequest,
    ) -> Result<v1::GetQueueSamplesResponse, Status> {
        let partitions: Vec<_> = self.call_all(request).await?.into_iter().map(|answer| answer.samples).collect();
        Ok(v1::GetQueueSamplesResponse { samples: merged_samples(&partitions) })
    }

    /// Returns the number of leases that each of `consumers` has in a partition.
    async fn leases_in(
        &self,
        partition: usize,
        queue: &str,
        consumers: &[v1::QueueConsumer],
    ) -> Result<Vec<u64>, Status> {
        let identity = |consumer: &v1::QueueConsumer| (consumer.user.clone(), consumer.consumer_id.clone());
        let mut wanted: HashMap<_, _> = consumers.iter().map(identity).zip(0..).collect();
        let mut leases = vec![0; consumers.len()];

        let mut next_token = Some(String::new());
        while let Some(page_token) = next_token.filter(|_| !wanted.is_empty()) {
            let request = v1::ListConsumersRequest { queue: queue.to_owned(), page_size: PAGE_SIZE_MAX, page_token };
            let page = self.call(partition, request).await?;
            for consumer in &page.consumers {
                if let Some(index) = wanted.remove(&identity(consumer)) {
                    leases[index] = consumer.leases;
                }
            }
            next_token = Some(page.next_page_token).filter(|token| !token.is_empty());
        }
        Ok(leases)
    }
}

fn merged_samples(partitions: &[Vec<QueueSample>]) -> Vec<QueueSample> {
    let start_ms = partitions.iter().filter_map(|samples| samples.first()).map(|first| first.at_ms).max().unwrap_or(0);
    let mut times: BTreeSet<i64> = partitions.iter().flatten().map(|sample| sample.at_ms).collect();
    let now_ms = times.pop_last();

    let mut times: Vec<i64> = times.split_off(&start_ms).into_iter().collect();
    times.dedup_by(|later, earlier| *later - *earlier < SAMPLE_INTERVAL_MS_MIN);
    times.extend(now_ms);

    let mut merged: Vec<QueueSample> = Vec::new();
    for at_ms in times {
        let mut total = QueueSample { at_ms, ..QueueSample::default() };
        for samples in partitions {
            let Some(latest) = samples.iter().rfind(|sample| sample.at_ms <= at_ms) else { continue };
            total.scheduled += latest.scheduled;
            total.ready += latest.ready;
            total.leased += latest.leased;
            total.lateness_ms = total.lateness_ms.max(latest.lateness_ms);
            total.rates.add(&merged.last().map(|previous| mean_rates(samples, previous.at_ms, at_ms)));
        }
        merged.push(total);
    }
    merged
}

/// Returns a partition's rates over a period that need not start or end at one of its samples.
fn mean_rates(samples: &[QueueSample], from_ms: i64, to_ms: i64) -> QueueRates {
    debug_assert!(from_ms < to_ms);
    let mut mean = QueueRates::default();
    for [earlier, later] in samples.array_windows() {
        let overlap_ms = (later.at_ms.min(to_ms) - earlier.at_ms.max(from_ms)).max(0);
        let weight = overlap_ms as f64 / (to_ms - from_ms) as f64;
        let rates = later.rates.unwrap_or_default();

        mean.published += rates.published * weight;
        mean.delivered += rates.delivered * weight;
        mean.acknowledged += rates.acknowledged * weight;
        mean.failed += rates.failed * weight;
    }
    mean
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(seconds: i64, ready: u64, published: Option<f64>) -> QueueSample {
        let rates = published.map(|published| QueueRates { published, ..QueueRates::default() });
        QueueSample { at_ms: seconds * 1000, ready, rates, ..QueueSample::default() }
    }

    #[test]
    fn samples_are_added_up_only_where_every_partition_has_some() {
        let old_leader = vec![sample(0, 1, None), sample(40, 2, Some(4.0)), sample(80, 3, Some(8.0))];
        let new_leader = vec![sample(20, 10, None), sample(41, 10, Some(1.0)), sample(80, 30, Some(1.0))];

        let expected = [sample(20, 11, None), sample(40, 12, Some(5.0)), sample(80, 33, Some(9.0))];
        assert_eq!(merged_samples(&[old_leader, new_leader]), expected);
    }
}
