//! The configured resource thresholds (watermarks), and the error returned when a threshold is reached.

use dwell_consensus::types::NodeId;

use crate::admission::memory_budget::MemoryBudget;
use crate::admission::units::format_bytes;
use crate::config::Config;

/// The thresholds at which publishes are rejected. A value of 0 disables a threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WatermarkLimits {
    /// The maximum resident memory of the process.
    pub memory_bytes: u64,
    /// The minimum free space on the data disk, not counting the reserve.
    pub disk_free_bytes: u64,
    /// The maximum total size of messages waiting to be committed.
    pub in_flight_bytes: u64,
    /// The maximum number of publish calls waiting to be committed.
    pub in_flight: u64,
}

impl WatermarkLimits {
    /// Derives the watermarks from the configuration.
    pub fn new(config: &Config) -> WatermarkLimits {
        let budget = MemoryBudget::new(config);
        let memory_bytes = match config.memory_watermark_bytes {
            0 => budget.limit_bytes as u64 / 4 * 3,
            bytes => bytes,
        };
        WatermarkLimits {
            memory_bytes,
            disk_free_bytes: config.disk_free_watermark_bytes,
            in_flight_bytes: budget.publish_bytes as u64,
            in_flight: config.publishes_in_flight_max,
        }
    }
}

/// The error returned when a publish is rejected because a resource limit (watermark) has been reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// Too much memory is in use.
    #[error(
        "publishing blocked: server memory usage is {} (`memory_watermark_bytes` is {}); publishing resumes when usage \
         drops 5% below the watermark",
        format_bytes(*used),
        format_bytes(*limit)
    )]
    Memory {
        /// The resident memory of the process, in bytes.
        used: u64,
        /// The memory watermark, in bytes.
        limit: u64,
    },
    /// Free disk space is too low.
    #[error(
        "publishing blocked: the data disk has only {} free (`disk_free_watermark_bytes` is {}, and another {} are \
         reserved for compaction, flushes and the log); consume or delete messages, or enlarge the disk",
        format_bytes(*free),
        format_bytes(*limit),
        format_bytes(*reserve)
    )]
    Disk {
        /// The free space on the data disk, in bytes.
        free: u64,
        /// The disk watermark, in bytes.
        limit: u64,
        /// The space that must stay free in addition to the watermark, in bytes.
        reserve: u64,
    },
    /// Another member has reached its memory or disk watermark, and the remaining ones are not a majority.
    #[error("node {node_id}: {reason}")]
    Member {
        /// The ID of the member that reached a watermark.
        node_id: NodeId,
        /// The error message reported by that member.
        reason: String,
    },
    /// Too many bytes are waiting to be committed.
    #[error(
        "too many bytes in flight: this client has used its share of `publish_bytes_in_flight_max` (node limit {}, {} \
         in use); retry with backoff",
        format_bytes(*limit),
        format_bytes(*waiting)
    )]
    BytesInFlight {
        /// The number of bytes waiting to be committed. A single request contributes at most `limit` bytes.
        waiting: u64,
        /// The maximum number of bytes in flight.
        limit: u64,
    },
    /// Too many publish calls are waiting to be committed.
    #[error(
        "too many publishes in flight: this client has used its share of `publishes_in_flight_max` (node limit \
         {limit}); retry with backoff"
    )]
    InFlight {
        /// The maximum number of publish calls in flight.
        limit: u64,
    },
}

impl Exhausted {
    /// Returns whether this error is transient, meaning that it clears as soon as the in-flight publishes are
    /// committed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Exhausted::BytesInFlight { .. } | Exhausted::InFlight { .. })
    }
}
