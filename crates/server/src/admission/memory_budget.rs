//! Divides a node's memory budget among its caches and buffers.

mod system_limit;

use dwell_amqp::PublishLimits;
use dwell_metrics::RegistryExt as _;
use dwell_pools::DeliveryMemory;
use dwell_storage::log::LogOptions;
use prometheus::{IntCounter, Registry};

use self::system_limit::system_limit_bytes;
use super::connection_limits::files_max;
use crate::config::{Config, Problem};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The memory set aside for code, stacks, connections and the in-memory part of the state machines.
const BASE_BYTES: usize = 64 * MIB;
/// The number of bytes added to the maximum body or request size to allow for headers, properties and framing.
const ENVELOPE_BYTES: usize = MIB;
/// The memory for one push connection: its buffers and a small message.
const PUSH_CONNECTION_BYTES: usize = 128 * KIB;

/// The configured sizes for a [`MemoryBudget`], in bytes. Sizes that are not set are derived from the memory limit.
#[derive(Debug, Clone, Copy)]
struct MemorySettings {
    limit: usize,
    state: Option<usize>,
    publishes: Option<usize>,
    push: Option<usize>,
    body_max: usize,
    request_max: usize,
}

/// The sizes of a node's caches and buffers.
#[derive(Debug, Clone, Copy)]
pub struct MemoryBudget {
    /// The memory that the process may use.
    pub limit_bytes: usize,
    /// The memory for RocksDB's memtables and block cache.
    pub state_bytes: usize,
    /// The memory for publishes that have been accepted but not yet committed, including those queued for the Raft log.
    pub publish_bytes: usize,
    /// The memory for partially received requests.
    pub request_bytes: usize,
    /// The memory limits for messages published over AMQP. A message counts toward the limits from the time its content
    /// header arrives until the message is confirmed or committed.
    pub amqp: PublishLimits,
    /// The HTTP/2 receive window of each stream on the client port.
    pub client_window_bytes: u32,
    /// The memory for responses that clients have not read yet, excluding message deliveries.
    pub response_bytes: usize,
    /// The maximum number of RPCs that can be forwarded concurrently.
    pub forwarded_calls: usize,
    /// The HTTP/2 receive window of each forwarded call.
    pub forward_window_bytes: usize,
    /// The memory for caching the most recent log entries of one Raft group.
    log_tail_bytes: usize,
    log_queue_bytes: usize,
    delivery_buffer_bytes: usize,
    delivery_transfer_bytes: usize,
    /// The memory for push requests, half for messages and half for connections.
    push_bytes: usize,
}

/// The error returned when the caches and buffers do not fit into the memory limit.
#[derive(Debug, thiserror::Error)]
#[error(
    "the memory limit is {limit_mib} MiB, but this configuration needs at least {needed_mib} MiB: raise the limit, or \
     lower `state_memory_bytes`, `publish_bytes_in_flight_max`, `push_memory_bytes`, `request_bytes_max` or \
     `body_bytes_max`"
)]
struct LimitTooSmall {
    limit_mib: usize,
    needed_mib: usize,
}

impl MemorySettings {
    fn new(config: &Config, system_bytes: Option<u64>) -> MemorySettings {
        let explicit = |bytes: u64| (bytes > 0).then(|| usize::try_from(bytes).unwrap_or(usize::MAX));
        MemorySettings {
            limit: explicit(config.memory_limit_bytes).or_else(|| explicit(system_bytes?)).unwrap_or(usize::MAX),
            state: explicit(config.state_memory_bytes as u64),
            publishes: explicit(config.publish_bytes_in_flight_max),
            push: if config.push_allow.is_empty() { Some(0) } else { explicit(config.push_memory_bytes) },
            body_max: config.body_bytes_max,
            request_max: config.request_bytes_max,
        }
    }

    /// Divides the memory limit among the pools. Some pools are needed to handle every message, so they always get
    /// enough memory for one message of the maximum size.
    fn budget(self) -> MemoryBudget {
        let part = |divisor: usize, max: usize| (self.limit / divisor).min(max);
        let message = self.body_max + ENVELOPE_BYTES;
        let request = self.request_max + ENVELOPE_BYTES;
        let log = LogOptions::default();
        // At a round-trip time of a few hundred microseconds, a 64 KiB window allows about 100 MB/s per stream.
        let forward_window_bytes = if self.limit < 1024 * MIB { 32 * KIB } else { 64 * KIB };
        MemoryBudget {
            limit_bytes: self.limit,
            state_bytes: self.state.unwrap_or(part(8, 256 * MIB)),
            publish_bytes: self.publishes.unwrap_or(part(8, 384 * MIB).max(request)),
            request_bytes: part(12, 2048 * MIB).max(request),
            amqp: PublishLimits {
                body_bytes: part(24, 1024 * MIB).max(message),
                transaction_bytes: part(48, 1024 * MIB),
            },
            client_window_bytes: part(8192, 2 * MIB).max(64 * KIB) as u32,
            response_bytes: part(16, 1024 * MIB).max(message),
            forwarded_calls: part(8, 512 * MIB) / forward_window_bytes,
            forward_window_bytes,
            log_tail_bytes: part(128, log.tail_bytes_max),
            log_queue_bytes: part(24, log.queue_bytes_max),
            delivery_buffer_bytes: part(16, 1024 * MIB),
            delivery_transfer_bytes: part(16, 256 * MIB).max(message),
            push_bytes: self.push.unwrap_or(part(if self.limit < 1024 * MIB { 32 } else { 16 }, 256 * MIB)),
        }
    }

    /// Checks that the budget fits within the memory limit.
    fn check(self) -> Result<(), LimitTooSmall> {
        // Search for the smallest memory limit that fits all caches and buffers. The loop terminates because their
        // total size grows more slowly than the limit.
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

/// Checks that the memory settings fit into the memory that this process may use.
pub fn check(config: &Config) -> Result<(), Problem> {
    MemoryBudget::check_limit(config, system_limit_bytes())
}

impl MemoryBudget {
    /// Checks the memory settings for a container or machine with `system_bytes` of memory. `None` means no limit.
    ///
    /// # Errors
    /// Fails if a setting exceeds the limit, or if the caches and buffers do not fit into it.
    pub fn check_limit(config: &Config, system_bytes: Option<u64>) -> Result<(), Problem> {
        let at_most = |key: &str, value: u64, limit: u64, name: &str| match value <= limit {
            true => Ok(()),
            false => Err(Problem::new(key, format!("must not exceed {name} of {limit} bytes (got {value})"))),
        };
        let settings = MemorySettings::new(config, system_bytes);
        let system_limit = system_bytes.unwrap_or(u64::MAX);
        at_most("memory_limit_bytes", config.memory_limit_bytes, system_limit, "the cgroup limit or physical memory")?;
        at_most("memory_watermark_bytes", config.memory_watermark_bytes, settings.limit as u64, "the memory limit")?;
        let origin = if config.memory_limit_bytes == 0 { "(detected from the cgroup or machine) " } else { "" };
        settings.check().map_err(|error| Problem::new("memory_limit_bytes", format!("{origin}is too small: {error}")))
    }

    /// Creates a budget from the configured or detected memory limit.
    pub fn new(config: &Config) -> MemoryBudget {
        MemorySettings::new(config, system_limit_bytes()).budget()
    }

    /// Creates the memory pools for deliveries. They are shared across all namespaces and protocols.
    pub fn delivery_memory(&self) -> DeliveryMemory {
        DeliveryMemory::new(self.delivery_buffer_bytes, self.delivery_transfer_bytes)
    }

    /// Returns the memory limit for tracking unacknowledged AMQP deliveries. Like the memory for leases, it is not set
    /// aside in advance.
    pub fn amqp_unacked_bytes(&self) -> usize {
        (self.limit_bytes / 4).min(2048 * MIB)
    }

    /// Returns the memory for the messages that are being pushed.
    pub fn push_message_bytes(&self) -> usize {
        self.push_bytes / 2
    }

    /// Returns the maximum number of push connections that are the first of their queue. Like the rest of a queue's
    /// memory, theirs is not set aside in advance.
    pub fn push_first_connections_max(&self) -> usize {
        (self.limit_bytes / 8 / PUSH_CONNECTION_BYTES).min(files_max() / 16).max(1)
    }

    /// Returns the maximum number of other push connections, which must leave enough file descriptors for storage.
    pub fn push_further_connections_max(&self) -> usize {
        (self.push_bytes / 2 / PUSH_CONNECTION_BYTES).min(files_max() / 16).max(1)
    }

    /// Returns the default Raft log options, with the memory sizes set from this budget.
    pub fn log_options(&self) -> LogOptions {
        LogOptions {
            tail_bytes_max: self.log_tail_bytes,
            queue_bytes_max: self.log_queue_bytes,
            ..LogOptions::default()
        }
    }

    fn total_bytes(&self) -> usize {
        // `unwritten_bytes` limits the state changes that are not yet written to RocksDB, and `tail_bytes` limits the
        // cached log entries. Both limits apply to all Raft groups combined.
        let unwritten_bytes = 6 * (self.state_bytes / 16).min(16 * MIB);
        let tail_bytes = 3 * self.log_tail_bytes;
        let storage = self.state_bytes + unwritten_bytes + tail_bytes + self.log_queue_bytes;
        let amqp = self.amqp.body_bytes + self.amqp.transaction_bytes;
        let calls = self.publish_bytes + self.request_bytes + amqp + self.response_bytes;
        let deliveries = self.delivery_buffer_bytes + self.delivery_transfer_bytes + self.push_bytes;
        BASE_BYTES + storage + calls + deliveries + self.forwarded_calls * self.forward_window_bytes
    }
}

/// Registers metrics for the memory limit and for the memory used by deliveries.
pub fn register_metrics(limit_bytes: usize, memory: &DeliveryMemory, registry: &Registry) -> prometheus::Result<()> {
    let help = "The node's memory limit, configured or detected, from which the memory budget is derived.";
    registry.constant("dwell_memory_limit_bytes", help, limit_bytes as u64)?;
    let help = "The memory budget for messages being delivered to consumers.";
    registry.constant("dwell_delivery_memory_bytes_max", help, memory.capacity_bytes() as u64)?;
    let pools = memory.clone();
    let help = "Memory reserved for messages being delivered to consumers.";
    registry.gauge_fn("dwell_delivery_memory_bytes", help, move || pools.used_bytes() as f64)?;
    let pools = memory.clone();
    let help = "Times that a delivery had to wait for memory. If this keeps rising, look for consumers that do not \
        read their deliveries, or raise the memory limit.";
    let throttled = IntCounter::new("dwell_deliveries_throttled_total", help)?;
    registry.on_scrape(throttled, move |counter| counter.inc_by(pools.throttled() - counter.get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(limit_mib: usize) -> MemorySettings {
        MemorySettings {
            limit: limit_mib * MIB,
            state: None,
            publishes: None,
            push: Some(0),
            body_max: 16 * MIB,
            request_max: 32 * MIB,
        }
    }

    #[test]
    fn the_default_settings_fit_every_limit_from_375_mib() {
        for limit_mib in 0..20_000 {
            let needed_mib = settings(limit_mib).check().err().map(|error| error.needed_mib);
            assert_eq!(needed_mib, (limit_mib < 375).then_some(375), "{limit_mib} MiB");
        }
    }

    #[test]
    fn push_fits_every_limit_from_512_mib() {
        for limit_mib in 512..20_000 {
            MemorySettings { push: None, ..settings(limit_mib) }.check().unwrap();
        }
    }

    #[test]
    fn an_oversized_setting_is_rejected_with_the_required_limit() {
        let size = Some(256 * MIB);
        for explicit in [
            MemorySettings { state: size, ..settings(512) },
            MemorySettings { publishes: size, ..settings(512) },
            MemorySettings { push: size, ..settings(512) },
        ] {
            let limit = explicit.check().unwrap_err().needed_mib * MIB;
            MemorySettings { limit, ..explicit }.check().unwrap();
        }
    }
}
