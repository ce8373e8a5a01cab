//! Derives the longest apply from the `dwell_apply_seconds` histogram.
//!
//! A stall can exceed the largest finite bucket. The histogram is therefore sampled often, so that the growth of its
//! sum between two samples gives a second upper bound.

use std::time::Duration;

use anyhow::Context as _;
use dwell_local_cluster::http_get;

use crate::workloads::measure::LoadEnded;

const INTERVAL: Duration = Duration::from_millis(250);
/// A stalled node may be slow to respond.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns an upper bound for the longest apply on any node until the load ends, in seconds.
pub async fn longest_seconds(addresses: Vec<String>, mut ended: LoadEnded) -> anyhow::Result<f64> {
    let mut earlier = scrape(&addresses).await?;
    let mut longest = 0.0_f64;
    loop {
        let has_ended = tokio::time::timeout(INTERVAL, &mut ended).await.is_ok();
        let later = scrape(&addresses).await?;
        longest = later.iter().zip(&earlier).map(|(new, old)| new.longest_since(old)).fold(longest, f64::max);
        if has_ended {
            return Ok(longest);
        }
        earlier = later;
    }
}

async fn scrape(addresses: &[String]) -> anyhow::Result<Vec<Histogram>> {
    let mut histograms = Vec::new();
    for address in addresses {
        let (_, text) = http_get(address, "/metrics", TIMEOUT).await.map_err(anyhow::Error::msg)?;
        histograms.push(Histogram::parse(&text).with_context(|| format!("{address} has no `dwell_apply_seconds`"))?);
    }
    Ok(histograms)
}

struct Histogram {
    /// The upper bound and cumulative count of each bucket, in ascending order.
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: f64,
}

impl Histogram {
    fn parse(text: &str) -> Option<Histogram> {
        let bucket = |line: &str| -> Option<(f64, u64)> {
            let (bound, count) = line.strip_prefix("dwell_apply_seconds_bucket{le=\"")?.split_once("\"} ")?;
            Some((bound.parse().ok()?, count.parse().ok()?))
        };
        let buckets: Vec<(f64, u64)> = text.lines().filter_map(bucket).collect();
        let count = buckets.last()?.1;
        let sum = text.lines().find_map(|line| line.strip_prefix("dwell_apply_seconds_sum "))?.parse().ok()?;
        Some(Histogram { buckets, count, sum })
    }

    fn longest_since(&self, earlier: &Histogram) -> f64 {
        let mut buckets = self.buckets.iter().zip(&earlier.buckets);
        let containing_all = buckets.find(|(new, old)| new.1 - old.1 == self.count - earlier.count);
        containing_all.map_or(f64::INFINITY, |(new, _)| new.0).min(self.sum - earlier.sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram([short, medium, all]: [u64; 3], sum: f64) -> Histogram {
        let text = format!(
            "dwell_apply_seconds_bucket{{le=\"0.5\"}} {short}\n\
             dwell_apply_seconds_bucket{{le=\"1\"}} {medium}\n\
             dwell_apply_seconds_bucket{{le=\"+Inf\"}} {all}\n\
             dwell_apply_seconds_sum {sum}\n"
        );
        Histogram::parse(&text).unwrap()
    }

    #[test]
    fn the_longest_apply_is_bounded_by_its_bucket_and_by_the_sum() {
        let earlier = histogram([1, 1, 2], 5.0);
        assert_eq!(earlier.longest_since(&earlier), 0.0);
        assert_eq!(histogram([9, 9, 10], 7.0).longest_since(&earlier), 0.5);
        assert_eq!(histogram([1, 2, 3], 5.75).longest_since(&earlier), 0.75);
        assert_eq!(histogram([2, 2, 4], 15.5).longest_since(&earlier), 10.5);
    }
}
