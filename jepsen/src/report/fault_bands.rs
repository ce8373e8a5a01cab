//! The intervals in which faults were active.

use dwell_checker::history::{ClusterEvent, History, Value};

/// The interval during which one fault was active.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Band {
    pub(super) fault: String,
    pub(super) description: String,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
}

/// Returns the interval of each fault. A fault that was never healed lasts until the end of the history.
pub(super) fn bands(history: &History) -> Vec<Band> {
    let end_ns = history.events.last().map_or(0, |event| event.time_ns);
    let mut bands: Vec<Band> = Vec::new();
    for event in &history.events {
        match &event.value {
            Value::ClusterEvent(ClusterEvent::StartFault { fault, description, nodes }) => bands.push(Band {
                fault: fault.clone(),
                description: format!("{description} {}", nodes.join(" ")),
                from_ns: event.time_ns,
                to_ns: end_ns,
            }),
            Value::ClusterEvent(ClusterEvent::StopFault { fault, .. }) => {
                let open = bands.iter_mut().rev().find(|band| band.fault == *fault && band.to_ns == end_ns);
                if let Some(band) = open {
                    band.to_ns = event.time_ns;
                }
            }
            _ => {}
        }
    }
    bands
}
