//! The memory budget: divides a node's memory limit between its caches and buffers.

mod limit;
mod metrics;

use dwell_flow::DeliveryMemory;
use dwell_storage::log::LogOptions;

pub use self::limit::system_limit_bytes;
pub use self::metrics::register_metrics;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// Code, stacks, connections and the in-memory part of the state machines.
const BASE_BYTES: usize = 64 * MIB;
/// Headers, properties and framing around the largest body or request.
const ENVELOPE_BYTES: usize = MIB;

/// The settings that determine a [`MemoryBudget`], in bytes. `None` selects the derived size.
#[derive(Debug, Clone, Copy)]
pub struct MemorySettings {
    pub limit: usize,
    pub state: Option<usize>,
    pub publishes: Option<usize>,
    pub body_max: usize,
    pub request_max: usize,
}

/// The sizes of a node's caches and buffers.
#[derive(Debug, Clone, Copy)]
pub struct MemoryBudget {
    /// The memory that the process may use.
    pub limit_bytes: usize,
    /// RocksDB's memtables and block cache.
    pub state_bytes: usize,
    /// Publishes from admission to commit, which includes the proposers' queues.
    pub publish_bytes: usize,
    /// Partly received requests.
    pub request_bytes: usize,
    /// Unread responses other than deliveries.
    pub response_bytes: usize,
    /// The number of calls that can be forwarded at a time.
    pub forwarded_calls: usize,
    /// The HTTP/2 receive window of each forwarded call.
    pub forward_window_bytes: usize,
    /// The log tail of one group.
    log_tail_bytes: usize,
    log_queue_bytes: usize,
    delivery_buffer_bytes: usize,
    delivery_transfer_bytes: usize,
}

/// A memory limit that is smaller than the caches and buffers.
#[derive(Debug, thiserror::Error)]
#[error(
    "the memory limit is {limit_mib} MiB, but this configuration needs at least {needed_mib} MiB: raise the limit, or lower \
     `state_memory_bytes`, `publish_bytes_in_flight_max`, `request_bytes_max` or `body_bytes_max`"
)]
pub struct LimitTooSmall {
    limit_mib: usize,
    needed_mib: usize,
}

impl MemorySettings {
    /// Divides the limit. Every pool that carries messages has space for the largest one.
    pub fn budget(self) -> MemoryBudget {
        let part = |divisor: usize, max: usize| (self.limit / divisor).min(max);
        let (message, request) = (self.body_max + ENVELOPE_BYTES, self.request_max + ENVELOPE_BYTES);
        let log = LogOptions::default();
        // With a round trip of some tenths of a millisecond, 64 KiB allow about 100 MB/s for each stream.
        let forward_window_bytes = if self.limit < 1024 * MIB { 32 * KIB } else { 64 * KIB };
        MemoryBudget {
            limit_bytes: self.limit,
            state_bytes: self.state.unwrap_or(part(8, 256 * MIB)),
            publish_bytes: self.publishes.unwrap_or(part(8, 384 * MIB).max(request)),
            request_bytes: part(8, 2048 * MIB).max(request),
            response_bytes: part(16, 1024 * MIB).max(message),
            forwarded_calls: part(8, 512 * MIB) / forward_window_bytes,
            forward_window_bytes,
            log_tail_bytes: part(128, log.tail_bytes_max),
            log_queue_bytes: part(24, log.queue_bytes_max),
            delivery_buffer_bytes: part(16, 1024 * MIB),
            delivery_transfer_bytes: part(16, 256 * MIB).max(message),
        }
    }

    /// Checks that the budget fits into the limit.
    pub fn check(self) -> Result<(), LimitTooSmall> {
        // The derived sizes grow with the limit, but more slowly, so this converges.
        let mut needed = self;
        while needed.budget().total_bytes() > needed.limit {
            needed.limit = needed.budget().total_bytes().next_multiple_of(MIB);
        }
        if needed.limit > self.limit {
            return Err(LimitTooSmall { limit_mib: self.limit / MIB, needed_mib: needed.limit / MIB });
        }
        Ok(())
    }
}

impl MemoryBudget {
    /// Creates the delivery pools, which all namespaces and protocols of the process share.
    pub fn delivery_memory(&self) -> DeliveryMemory {
        DeliveryMemory::new(self.delivery_buffer_bytes, self.delivery_transfer_bytes)
    }

    /// Returns the default log options with this budget's sizes.
    pub fn log_options(&self) -> LogOptions {
        LogOptions {
            tail_bytes_max: self.log_tail_bytes,
            queue_bytes_max: self.log_queue_bytes,
            ..LogOptions::default()
        }
    }

    fn total_bytes(&self) -> usize {
        // Applied rows that wait for RocksDB, and the log tails, of all groups together.
        let (unwritten_bytes, tail_bytes) = (6 * (self.state_bytes / 16).min(16 * MIB), 3 * self.log_tail_bytes);
        let storage = self.state_bytes + unwritten_bytes + tail_bytes + self.log_queue_bytes;
        let calls = self.publish_bytes + self.request_bytes + self.response_bytes;
        let deliveries = self.delivery_buffer_bytes + self.delivery_transfer_bytes;
        BASE_BYTES + storage + calls + deliveries + self.forwarded_calls * self.forward_window_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(limit_mib: usize) -> MemorySettings {
        MemorySettings {
            limit: limit_mib * MIB,
            state: None,
            publishes: None,
            body_max: 16 * MIB,
            request_max: 32 * MIB,
        }
    }

    #[test]
    fn the_default_settings_fit_every_limit_from_320_mib() {
        for limit_mib in 0..20_000 {
            let needed_mib = settings(limit_mib).check().err().map(|error| error.needed_mib);
            assert_eq!(needed_mib, (limit_mib < 320).then_some(320), "{limit_mib} MiB");
        }
    }

    #[test]
    fn an_explicit_size_that_does_not_fit_is_refused_with_a_limit_that_does() {
        let size = Some(256 * MIB);
        for explicit in
            [MemorySettings { state: size, ..settings(512) }, MemorySettings { publishes: size, ..settings(512) }]
        {
            let limit = explicit.check().unwrap_err().needed_mib * MIB;
            MemorySettings { limit, ..explicit }.check().unwrap();
        }
    }
}
