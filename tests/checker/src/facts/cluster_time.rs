//! The bounds on cluster time that clients can infer.

use std::collections::BTreeSet;

/// Observations that relate cluster time to real time, as measured by the test clients.
#[derive(Debug, Default)]
pub struct ClusterTimes {
    /// Upper bounds on cluster time, as `(real time, cluster time)` pairs sorted by real time. Each pair holds a
    /// request's start time and the earliest cluster time at which that request or any later request was applied.
    pub(super) upper: Vec<(u64, i64)>,
    /// For each delayed message, its due time, the time at which it was first leased, and its partition. Sorted by due time.
    pub released: Vec<(i64, i64, usize)>,
    /// The cluster timestamps that clients received.
    pub readings: Vec<Reading>,
    /// The messages that were observed, either in a queue or as dead letters.
    pub(super) seen: BTreeSet<u64>,
    /// The batches that may have been recalled by filter, as pairs of queue name and batch number.
    pub(super) recalled_batches: BTreeSet<(String, u64)>,
}

/// A cluster timestamp from a response, with bounds on the real time at which it was taken.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// The earliest real time at which the timestamp could have been taken, or 0 if unknown.
    pub from_ns: u64,
    /// The latest real time at which the timestamp could have been taken.
    pub to_ns: u64,
    /// The cluster time, in milliseconds since the Unix epoch.
    pub cluster_ms: i64,
    /// The index of the call that produced the timestamp, in the list of all calls.
    pub call: usize,
}

impl ClusterTimes {
    /// Returns a lower bound on the cluster time at `at_ns` nanoseconds into the run, or `i64::MIN` if no bound is known.
    pub fn earliest_ms(&self, at_ns: u64) -> i64 {
        let earlier = self.readings.iter().filter(|reading| reading.to_ns <= at_ns);
        earlier.map(|reading| reading.cluster_ms).max().unwrap_or(i64::MIN)
    }

    /// Returns an upper bound on the cluster time at `at_ns` nanoseconds into the run, or `i64::MAX` if no bound is
    /// known.
    pub fn latest_ms(&self, at_ns: u64) -> i64 {
        let position = self.upper.partition_point(|(invoked_ns, _)| *invoked_ns < at_ns);
        self.upper.get(position).map_or(i64::MAX, |(_, at_ms)| *at_ms)
    }
}
