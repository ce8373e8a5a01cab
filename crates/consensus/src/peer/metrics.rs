//! Metrics for peer connections.

use dwell_metrics::RegistryExt;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Registry};

/// Metrics for the connections to other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PeerMetrics {
    pub(super) reachable: IntGaugeVec,
    pub(super) failures: IntCounterVec,
    pub(super) append_bytes: IntCounterVec,
    pub(super) snapshot_bytes: IntCounterVec,
    pub(super) dead_leaders: IntCounter,
    pub(super) identity_refusals: IntCounter,
}

impl PeerMetrics {
    /// Registers the peer metrics. Call this once per node.
    ///
    /// # Errors
    ///
    /// Fails if the metrics are already registered.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let per_peer = |name: &str, help: &str| registry.counter_vec(name, help, &["peer"]);
        Ok(Self {
            reachable: registry.gauge_vec(
                "dwell_peer_reachable",
                "1 if the last Raft call to this peer address succeeded, otherwise 0. Only leaders make these calls \
                 continuously, so the value may be stale on other nodes.",
                &["peer"],
            )?,
            failures: per_peer(
                "dwell_peer_failures_total",
                "Raft calls to this peer address that failed, were rejected or timed out.",
            )?,
            append_bytes: per_peer("dwell_peer_append_bytes_total", "Bytes of log entries sent to this peer address.")?,
            snapshot_bytes: per_peer(
                "dwell_peer_snapshot_bytes_total",
                "Bytes of snapshot data sent to this peer address.",
            )?,
            dead_leaders: registry.counter(
                "dwell_dead_leaders_total",
                "Times that this node found a leader's process dead by probing it after a broken connection or \
                 missed heartbeats. Each detection triggers failover without waiting for the election timeout.",
            )?,
            identity_refusals: registry.counter(
                "dwell_peer_identity_refusals_total",
                "Peer calls that this node rejected in the cluster identity check, for example because the caller \
                 belongs to another cluster or has lost its data.",
            )?,
        })
    }
}
