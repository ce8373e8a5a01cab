//! The display order of metrics: rates, latencies, then resource usage.

/// Metric name prefixes, in display order. The longest matching prefix determines a metric's position.
const PREFIXES: [&str; 45] = [
    "messages_per_second",
    "fill_messages",
    "drain_messages",
    "schedule_messages",
    "browse_messages",
    "reschedules",
    "recalls",
    "orders",
    "recall_by_filter",
    "all_received",
    "idle_after",
    "confirm_gap",
    "confirm",
    "end_to_end",
    "fill_confirm",
    "schedule_confirm",
    "apply",
    "lateness",
    "other_queue_confirm",
    "browse_page",
    "forecast",
    "reschedule",
    "recall",
    "node_restart",
    "cluster_restart_ready",
    "cluster_restart_confirm",
    "server_cpu",
    "drain_server_cpu",
    "burst_server_cpu",
    "server_wake_ups",
    "client_cpu",
    "memory_idle",
    "memory_idle_anonymous",
    "memory_full",
    "memory_after",
    "memory_restarted",
    "memory_peak",
    "drain_memory_peak",
    "memory_per_connection",
    "drain_read",
    "file_reads",
    "written",
    "disk",
    "publishes_failed",
    "received_again",
];
/// The quantile labels in metric names, in display order.
const QUANTILES: [&str; 4] = ["p50", "p99", "p99.9", "max"];
/// The labels for the failover downtime statistics, in display order.
const GAPS: [&str; 3] = ["shortest", "median", "longest"];

/// Returns the sort key of a metric. Unknown metrics sort last, by name.
pub fn rank(name: &str) -> (usize, usize, &str) {
    let beginnings = PREFIXES.iter().enumerate().filter(|(_, beginning)| name.starts_with(**beginning));
    let longest = beginnings.max_by_key(|(_, beginning)| beginning.len());
    let kind = longest.map_or(PREFIXES.len(), |(position, _)| position);
    let parts: Vec<&str> = name.split('_').collect();
    let quantile = QUANTILES.iter().chain(&GAPS).position(|quantile| parts.contains(quantile));
    (kind, quantile.unwrap_or(0), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_ordered_by_rate_latency_and_cost() {
        let mut names = [
            "written_bytes_per_node_and_byte",
            "unknown",
            "memory_peak_mib",
            "memory_idle_mib",
            "recalls_per_second",
            "recall_p50_ms",
            "server_cpu_s_per_1000",
            "confirm_max_ms",
            "confirm_p99.9_ms",
            "confirm_p99_ms",
            "messages_per_second",
        ];
        names.sort_by_key(|name| rank(name));
        let sorted = [
            "messages_per_second",
            "recalls_per_second",
            "confirm_p99_ms",
            "confirm_p99.9_ms",
            "confirm_max_ms",
            "recall_p50_ms",
            "server_cpu_s_per_1000",
            "memory_idle_mib",
            "memory_peak_mib",
            "written_bytes_per_node_and_byte",
            "unknown",
        ];
        assert_eq!(names, sorted);
    }
}
