//! Invariant 11: replicas that have applied the same log entries have the same state.

use std::collections::BTreeMap;

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::Facts;
use crate::history::{ClusterEvent, History, Value};

pub(super) fn check(history: &History, _: &Facts<'_>) -> Vec<Violation> {
    let mut first: BTreeMap<u64, (u64, &str, &str)> = BTreeMap::new();
    let mut violations = Vec::new();
    for event in &history.events {
        let Value::ClusterEvent(ClusterEvent::Digest { node, applied_index, digest }) = &event.value else { continue };
        let (index, other, known) = *first.entry(*applied_index).or_insert((event.index, node, digest));
        if known != digest {
            violations.push(Violation {
                invariant: Invariant::Digests,
                messages: Vec::new(),
                events: vec![index, event.index],
                reason: format!(
                    "at log index {applied_index}, {other} had digest {known} but {node} had {digest} (reported at {})",
                    seconds(event.time_ns)
                ),
            });
        }
    }
    violations
}
