//! Per-namespace metrics, and their totals for the node.

use dwell_machine::Usage;
use dwell_metrics::RegistryExt as _;
use prometheus::{GaugeVec, Opts, Registry};

use crate::namespaces::namespace::{Namespace, Quota};

/// The maximum number of namespaces that get their own time series. This limits the size of a Prometheus scrape.
pub const NAMESPACES_MAX: usize = 100;

/// The values read from one replica during a Prometheus scrape.
pub struct ReplicaSample<'a> {
    pub namespace: &'a Namespace,
    pub is_leader: bool,
    pub has_leader: bool,
    /// The number of log entries that are committed but not yet applied.
    pub unapplied: u64,
    /// The namespace's usage, or `None` if its state machine did not respond.
    pub usage: Option<Usage>,
    /// Whether the namespace is paused, or `None` if its state machine did not respond.
    pub is_paused: Option<bool>,
    /// The number of outboxes whose relay is absent, or `None` if the state machine did not respond.
    pub outboxes_absent: Option<u64>,
}

/// The names and help strings for a pair of gauges. One gauge reports a value per namespace, and the other reports the
/// total for the node.
struct NamespaceGauge {
    each: (&'static str, &'static str),
    all: (&'static str, &'static str),
    read: fn(&ReplicaSample<'_>) -> Option<u64>,
}

const GAUGES: [NamespaceGauge; 8] = [
    NamespaceGauge {
        each: ("dwell_namespace_is_leader", "1 if this node leads the namespace."),
        all: ("dwell_node_leaders", "Namespaces that this node leads."),
        read: |it| Some(it.is_leader.into()),
    },
    NamespaceGauge {
        each: ("dwell_namespace_leaderless", "1 if this node's replica of the namespace has no known leader."),
        all: ("dwell_node_leaderless", "Replicas on this node that have no known leader."),
        read: |it| Some((!it.has_leader).into()),
    },
    NamespaceGauge {
        each: ("dwell_namespace_paused", "1 if the namespace has been restored and not yet resumed."),
        all: ("dwell_node_paused", "Replicas on this node whose namespace has been restored and not yet resumed."),
        read: |it| it.is_paused.map(u64::from),
    },
    NamespaceGauge {
        each: ("dwell_namespace_outboxes_absent", "Outboxes of the namespace whose relays have stopped reporting."),
        all: (
            "dwell_node_outboxes_absent",
            "Outboxes in all replicas on this node whose relays have stopped reporting.",
        ),
        read: |it| it.outboxes_absent,
    },
    NamespaceGauge {
        each: ("dwell_namespace_unapplied_entries", "Committed log entries that this node's replica has not applied."),
        all: ("dwell_node_unapplied_entries", "Committed log entries that this node's replicas have not applied."),
        read: |it| Some(it.unapplied),
    },
    NamespaceGauge {
        each: ("dwell_namespace_queues", "Queues in the namespace, as counted toward its quota."),
        all: ("dwell_node_queues", "Queues in all replicas on this node."),
        read: |it| Some(it.usage?.queues),
    },
    NamespaceGauge {
        each: ("dwell_namespace_messages", "Messages in the namespace, as counted toward its quota."),
        all: ("dwell_node_messages", "Messages in all replicas on this node."),
        read: |it| Some(it.usage?.messages),
    },
    NamespaceGauge {
        each: ("dwell_namespace_bytes", "Total size of the namespace's messages, as counted toward its quota."),
        all: ("dwell_node_bytes", "Total size of the messages in all replicas on this node."),
        read: |it| Some(it.usage?.bytes),
    },
];

/// Records per-namespace metrics for the first [`NAMESPACES_MAX`] replicas. Also records the totals for all replicas.
pub fn record_namespaces(replicas: &[ReplicaSample<'_>], scrape: &Registry) -> prometheus::Result<()> {
    let named = || replicas.iter().take(NAMESPACES_MAX);
    let help = "Namespace replicas on this node, including `default`.";
    scrape.constant("dwell_node_replicas", help, replicas.len() as u64)?;
    for NamespaceGauge { each: (name, help), all, read } in GAUGES {
        scrape.constant(all.0, all.1, replicas.iter().filter_map(read).sum())?;
        let gauge = scrape.add(GaugeVec::new(Opts::new(name, help), &["namespace"])?)?;
        for (replica, value) in named().filter_map(|replica| Some((replica, read(replica)?))) {
            gauge.with_label_values(&[replica.namespace.name()]).set(value as f64);
        }
    }
    let help = "Configured limit of the namespace, by quota: `queues`, `messages` or `bytes`. 0 means no limit.";
    let quotas = scrape.add(GaugeVec::new(Opts::new("dwell_namespace_quota", help), &["namespace", "quota"])?)?;
    for ReplicaSample { namespace, .. } in named() {
        for quota in Quota::ALL {
            quotas.with_label_values(&[namespace.name(), quota.name()]).set(namespace.limit(quota) as f64);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use dwell_machine::Quotas;
    use prometheus::TextEncoder;

    use super::*;

    #[test]
    fn only_100_namespaces_have_series_but_totals_include_all() {
        let quotas = Quotas { messages: 9, ..Quotas::default() };
        let namespaces: Vec<Namespace> =
            (0..1000).map(|number| Namespace::new(&format!("n{number}"), quotas)).collect();
        let replicas = namespaces.iter().zip(0..).map(|(namespace, number)| ReplicaSample {
            namespace,
            is_leader: number % 4 == 0,
            has_leader: true,
            unapplied: 0,
            is_paused: Some(number == 999),
            outboxes_absent: Some(0),
            usage: (number != 1).then_some(Usage { queues: 1, messages: 2, bytes: 3 }),
        });
        let scrape = Registry::new();
        record_namespaces(&replicas.collect::<Vec<_>>(), &scrape).unwrap();
        let text = TextEncoder::new().encode_to_string(&scrape.gather()).unwrap();
        let lines = |prefix: &str| text.lines().filter(|line| line.starts_with(prefix)).count();
        assert_eq!(lines("dwell_namespace_is_leader{"), 100);
        assert_eq!(lines("dwell_namespace_messages{"), 99, "an unresponsive replica must not be reported as empty");
        for line in [
            "dwell_node_replicas 1000",
            "dwell_node_leaders 250",
            "dwell_node_paused 1",
            "dwell_node_messages 1998",
            r#"dwell_namespace_quota{namespace="n99",quota="messages"} 9"#,
        ] {
            assert_eq!(lines(line), 1, "{line}");
        }
    }
}
