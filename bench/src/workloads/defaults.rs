//! The load parameters that workloads share.

use dwell_load::{Consume, LoadSpec, Produce, PublishMode};

use crate::assignment::Assignment;
use crate::systems::Cluster;

/// The publish concurrency levels, as `(producers, maximum unconfirmed messages per producer)`.
pub const WINDOWS: [(u32, usize); 3] = [(1, 1), (4, 256), (64, 64)];

/// The default publish concurrency, as `(producers, maximum unconfirmed messages per producer)`.
pub const WINDOW: (u32, usize) = WINDOWS[1];

/// The maximum number of unacknowledged messages per consumer.
pub const CREDIT: u32 = 1000;

/// The minimum number of consumers. Workloads with more queues use one consumer per queue.
pub const CONSUMERS: u32 = 4;

/// The body sizes, in bytes.
pub const BODIES: [usize; 3] = [100, 1024, 16 * 1024];

/// The default body size, in bytes.
pub const BODY: usize = BODIES[1];

/// The delivery timeout. The load generator stops waiting if no message arrives for this long.
pub const TIMEOUT_SECONDS: f64 = 60.0;

/// Returns `count` queue names.
pub(super) fn queue_names(count: u32) -> Vec<String> {
    (0..count).map(|number| format!("bench-{number}")).collect()
}

/// Builds the load generator's configuration. The generator declares the given number of queues and may connect to any
/// node in `cluster`.
pub(super) fn load(cluster: &Cluster, queues: u32, produce: Produce, consume: Option<Consume>) -> Assignment {
    let spec = LoadSpec { run: rand::random(), queues: queue_names(queues), produce: Some(produce), consume };
    Assignment {
        system: cluster.kind,
        addresses: cluster.addresses(),
        declare: true,
        by_header: false,
        mode: PublishMode::Plain,
        spec,
    }
}

/// Returns the default consumer settings for a single queue.
pub(super) fn consume() -> Consume {
    Consume { consumers: CONSUMERS, credit: CREDIT, expect: Vec::new(), drain_timeout_seconds: TIMEOUT_SECONDS }
}
