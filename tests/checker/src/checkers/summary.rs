//! Computes summary statistics from a history.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::facts::{Ending, Facts};
use crate::history::{Answer, ClusterEvent, Event, Function, History, Kind, PUNCTUAL, Value};

const NANOSECONDS_MS: f64 = 1e6;
/// The shortest gap between two confirmed writes that counts as an outage.
const OUTAGE_NS: u64 = 1_000_000_000;
/// The latency threshold at which a slow publish is reported as a pause.
const PAUSE_NS: u64 = 250_000_000;

/// Operation counts and timing statistics for a run.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Summary {
    /// The number of calls that succeeded, failed or had an unknown outcome, keyed by operation name.
    pub calls: BTreeMap<&'static str, [u64; 3]>,
    /// The number of stored messages that clients observed, including dead letters. A message counts once for each
    /// queue that stored it.
    pub copies: u64,
    /// The number of messages whose publish was confirmed, counted once per destination queue.
    pub confirmed: u64,
    /// The number of deliveries that clients received.
    pub delivered: u64,
    /// The number of deliveries that were redeliveries.
    pub redelivered: u64,
    /// The number of stored messages known to be in each final state: acknowledged, recalled, dead, and still queued.
    pub endings: [u64; 4],
    /// The number of schedule firings that were delivered.
    pub fired: u64,
    /// The time between a message's due time and its first delivery, measured in cluster time.
    pub lateness_ms: Distribution,
    /// The latency of successful calls, by operation name.
    pub latency_ms: BTreeMap<&'static str, Distribution>,
    /// The number of messages that publish responses reported as duplicates, counted once per destination queue.
    pub duplicates: u64,
    /// The longest interval during which no publish, mutation or transaction was confirmed.
    pub longest_gap_ms: f64,
    /// All periods of at least one second without a confirmed write.
    pub outages: Vec<Outage>,
    /// The latencies of slow publishes (250 ms or more), grouped by the faults that were active at the time.
    pub pauses_ms: BTreeMap<String, Distribution>,
    /// The delivery lateness seen by a consumer that stays connected, grouped by the faults that were active at the
    /// time. A message's due time is estimated by adding its delay to the time at which the publish was confirmed.
    pub punctuality_ms: BTreeMap<String, Distribution>,
    /// The time to the first confirmed write after each fault was healed.
    pub recoveries: Vec<Recovery>,
}

/// A period in which no write was confirmed.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Outage {
    /// The time of the last confirmed write before the outage.
    pub from_ns: u64,
    /// The time of the first confirmed write after the outage.
    pub to_ns: u64,
    /// The names of the faults that were active during the outage.
    pub faults: Vec<String>,
}

/// The time that the cluster took to accept writes again after a fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Recovery {
    /// The name of the fault.
    pub fault: String,
    /// The time at which the fault was healed.
    pub healed_ns: u64,
    /// The time from healing the fault until a newly started write was confirmed, or `None` if no such write was
    /// confirmed.
    pub took_ms: Option<f64>,
}

/// The percentiles of a set of durations, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Distribution {
    /// The number of samples.
    pub count: u64,
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The maximum.
    pub max: f64,
}

impl Distribution {
    /// Computes the percentiles of `values`, which need not be sorted.
    pub fn of(mut values: Vec<f64>) -> Distribution {
        values.sort_unstable_by(f64::total_cmp);
        let at = |share: f64| {
            let position = (values.len() as f64 * share) as usize;
            values.get(position.min(values.len().saturating_sub(1))).copied().unwrap_or(0.0)
        };
        Distribution { count: values.len() as u64, p50: at(0.5), p90: at(0.9), p99: at(0.99), max: at(1.0) }
    }
}

impl Summary {
    pub(super) fn of(history: &History, facts: &Facts<'_>) -> Summary {
        let mut summary = Summary { duplicates: duplicates(history), ..Summary::default() };
        let mut latency: BTreeMap<&'static str, Vec<f64>> = BTreeMap::new();
        for call in &facts.calls {
            let name = call.call.function().name();
            let column = match call.kind {
                Kind::Ok => 0,
                Kind::Fail => 1,
                Kind::Info | Kind::Invoke => 2,
            };
            summary.calls.entry(name).or_default()[column] += 1;
            if call.is_ok() {
                let took_ns = call.ended_ns.saturating_sub(call.invoked_ns);
                latency.entry(name).or_default().push(took_ns as f64 / NANOSECONDS_MS);
            }
        }
        summary.latency_ms = latency.into_iter().map(|(name, values)| (name, Distribution::of(values))).collect();
        summary.count_copies(facts);
        let cluster_events: Vec<&Event> =
            history.events.iter().filter(|event| matches!(event.value, Value::ClusterEvent(_))).collect();
        summary.measure_gaps(&cluster_events, facts);
        summary.pauses_ms = by_faults(&cluster_events, pauses(facts));
        summary.punctuality_ms = by_faults(&cluster_events, waits(facts));
        summary
    }

    fn count_copies(&mut self, facts: &Facts<'_>) {
        let mut lateness = Vec::new();
        for (name, copy) in &facts.copies {
            self.copies += 1;
            self.confirmed += u64::from(copy.confirmed_ns.is_some());
            for lease in copy.leases.values() {
                self.delivered += 1;
                self.redelivered += u64::from(lease.delivered.delivery_count > 0);
                self.fired +=
                    u64::from(lease.delivered.delivery_count == 0 && lease.delivered.schedule_due_ms.is_some());
                if lease.delivered.delivery_count == 0 {
                    lateness.push((lease.leased_at_ms - lease.delivered.due_at_ms) as f64);
                }
            }
            for (ending, _) in facts.endings(*name, copy).certain {
                self.endings[match ending {
                    Ending::Acknowledged => 0,
                    Ending::Recalled => 1,
                    Ending::Dead => 2,
                    Ending::Present => 3,
                }] += 1;
            }
        }
        self.lateness_ms = Distribution::of(lateness);
    }

    fn measure_gaps(&mut self, cluster_events: &[&Event], facts: &Facts<'_>) {
        let writes = facts.calls.iter().filter(|call| {
            let function = call.call.function();
            call.is_ok() && matches!(function, Function::Publish | Function::Mutate | Function::Transact)
        });
        let mut writes: Vec<(u64, u64)> = writes.map(|call| (call.invoked_ns, call.ended_ns)).collect();
        // The workload winds down once all faults are healed, so gaps between writes after that point are not outages.
        let mut ends: Vec<u64> = writes
            .iter()
            .map(|write| write.1)
            .filter(|end| facts.healed_ns.is_none_or(|healed| *end <= healed))
            .collect();
        ends.sort_unstable();
        let gap_ns = ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
        self.longest_gap_ms = gap_ns as f64 / NANOSECONDS_MS;
        let long = ends.windows(2).filter(|pair| pair[1] - pair[0] >= OUTAGE_NS);
        self.outages = long
            .map(|pair| Outage {
                from_ns: pair[0],
                to_ns: pair[1],
                faults: faults_within(cluster_events, pair[0], pair[1]),
            })
            .collect();
        writes.sort_unstable();
        for event in cluster_events {
            let Value::ClusterEvent(ClusterEvent::StopFault { fault, .. }) = &event.value else { continue };
            let later = &writes[writes.partition_point(|write| write.0 < event.time_ns)..];
            let first = later.iter().map(|write| write.1).min();
            self.recoveries.push(Recovery {
                fault: fault.clone(),
                healed_ns: event.time_ns,
                took_ms: first.map(|end| (end - event.time_ns) as f64 / NANOSECONDS_MS),
            });
        }
    }
}

/// Returns the start and end times of slow publishes, including those that the client abandoned.
fn pauses(facts: &Facts<'_>) -> impl Iterator<Item = (u64, u64)> {
    let ended =
        facts.calls.iter().filter(|call| call.call.function() == Function::Publish && call.ended_ns != u64::MAX);
    ended.map(|call| (call.invoked_ns, call.ended_ns)).filter(|(from_ns, to_ns)| from_ns + PAUSE_NS <= *to_ns)
}

/// Returns the due time and arrival time of each message in the [`PUNCTUAL`] queue, excluding messages that were
/// drained at the end of the run.
fn waits(facts: &Facts<'_>) -> impl Iterator<Item = (u64, u64)> {
    facts.copies.iter().filter(|(name, _)| name.0 == PUNCTUAL).filter_map(|(_, copy)| {
        let due_ns = copy.confirmed_ns? + facts.publication(copy)?.publication.delay_ms? * NANOSECONDS_MS as u64;
        let first = copy.leases.values().min_by_key(|lease| lease.received_ns)?;
        first.consumer.map(|_| (due_ns.min(first.received_ns), first.received_ns))
    })
}

/// Groups the durations of `spans` by the faults that were active during each span.
fn by_faults(cluster_events: &[&Event], spans: impl Iterator<Item = (u64, u64)>) -> BTreeMap<String, Distribution> {
    let mut lengths: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for (from_ns, to_ns) in spans {
        let faults = faults_within(cluster_events, from_ns, to_ns).join(", ");
        lengths.entry(faults).or_default().push((to_ns - from_ns) as f64 / NANOSECONDS_MS);
    }
    lengths.into_iter().map(|(faults, values)| (faults, Distribution::of(values))).collect()
}

fn duplicates(history: &History) -> u64 {
    let answers = history.events.iter().filter_map(|event| match &event.value {
        Value::Answer { answer: Some(Answer::Published(stored)), .. } => Some(stored),
        _ => None,
    });
    let copies = answers.flatten().flat_map(|stored| &stored.copies);
    copies.filter(|copy| copy.duplicate).count() as u64
}

/// Returns the names of the faults that were active at any time between `from_ns` and `to_ns`.
fn faults_within(cluster_events: &[&Event], from_ns: u64, to_ns: u64) -> Vec<String> {
    let mut faults = BTreeSet::new();
    let mut open = BTreeSet::new();
    for event in cluster_events.iter().take_while(|event| event.time_ns <= to_ns) {
        match &event.value {
            Value::ClusterEvent(ClusterEvent::StartFault { fault, .. }) => drop(open.insert(fault.clone())),
            Value::ClusterEvent(ClusterEvent::StopFault { fault, .. }) => {
                open.remove(fault);
                if event.time_ns >= from_ns {
                    faults.insert(fault.clone());
                }
            }
            _ => {}
        }
    }
    faults.append(&mut open);
    faults.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_computed_from_unsorted_values() {
        let distribution = Distribution::of((0..=100).rev().map(f64::from).collect());
        assert_eq!((distribution.p50, distribution.p90, distribution.p99, distribution.max), (50.0, 90.0, 99.0, 100.0));
        assert_eq!(Distribution::of(Vec::new()), Distribution::default());
    }
}
