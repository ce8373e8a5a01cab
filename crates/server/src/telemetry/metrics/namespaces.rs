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
    /// The namespace's usage, or `None` if its state machine did not respond.
    pub usage: Option<Usage>,
    /// Whether the namespace is paused, or `None` if its state machine did not respond.
    pub is_paused: Option<bool>,
    /// The number of outboxes whose relay is absent, or `None` if the state machine did not respond.
    pub outboxes_absent: Option<u64>,
}

/// A gauge that reports a value per namespace.
struct NamespaceGauge {
    /// The gauge's name and help text.
    each: (&'static str, &'static str),
    /// The name and help text of the gauge that reports the total for the node, if there is one.
    all: Option<(&'static str, &'static str)>,
    read: fn(&ReplicaSample<'_>) -> Option<u64>,
}

const GAUGES: [NamespaceGauge; 6] = [
    NamespaceGauge {
        each: ("dwell_namespace_is_leader", "1 if this node leads the namespace."),
        all: None,
        read: |replica| Some(replica.is_leader.into()),
    },
    NamespaceGauge {
        each: ("dwell_namespace_paused", "1 if the namespace has been restored and not yet resumed."),
        all: Some((
            "dwell_node_paused",
            "Replicas on this node whose namespace has been restored and not yet resumed.",
        )),
        read: |replica| replica.is_paused.map(u64::from),
    },
    NamespaceGauge {
        each: ("dwell_namespace_outboxes_absent", "Outboxes of the namespace whose relays have stopped reporting."),
        all: Some((
            "dwell_node_outboxes_absent",
            "Outboxes in all replicas on this node whose relays have stopped reporting.",
        )),
        read: |replica| replica.outboxes_absent,
    },
    NamespaceGauge {
        each: ("dwell_namespace_queues", "Queues in the namespace, as counted toward its quota."),
        all: None,
        read: |replica| Some(replica.usage?.queues),
    },
    NamespaceGauge {
        each: ("dwell_namespace_messages", "Messages in the namespace, as counted toward its quota."),
        all: Some(("dwell_node_messages", "Messages in all replicas on this node.")),
        read: |replica| Some(replica.usage?.messages),
    },
    NamespaceGauge {
        each: ("dwell_namespace_bytes", "Total size of the namespace's messages, as counted toward its quota."),
        all: None,
        read: |replica| Some(replica.usage?.bytes),
    },
];

/// Records per-namespace metrics for the first [`NAMESPACES_MAX`] replicas. Also records the totals for all replicas.
pub fn record_namespaces(replicas: &[ReplicaSample<'_>], scrape: &Registry) -> prometheus::Result<()> {
    let named = || replicas.iter().take(NAMESPACES_MAX);
    let help = "Namespace replicas on this node, including `default`.";
    scrape.constant("dwell_node_replicas", help, replicas.len() as u64)?;
    for NamespaceGauge { each: (name, help), all, read } in GAUGES {
        if let Some((name, help)) = all {
            scrape.constant(name, help, replicas.iter().filter_map(read).sum())?;
        }
        let gauge = scrape.add(GaugeVec::new(Opts::new(name, help), &["namespace"])?)?;
        for (replica, value) in named().filter_map(|replica| Some((replica, read(replica)?))) {
            gauge.with_label_values(&[replica.namespace.group_name()]).set(value as f64);
        }
    }
    let help = "Configured limit of the namespace, by quota: `queues`, `messages` or `bytes`. 0 means no limit.";
    let quotas = scrape.add(GaugeVec::new(Opts::new("dwell_namespace_quota", help), &["namespace", "quota"])?)?;
    for ReplicaSample { namespace, .. } in named() {
        for quota in Quota::ALL {
            quotas.with_label_values(&[namespace.group_name(), quota.name()]).set(namespace.limit(quota) as f64);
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
            "dwell_node_paused 1",
            "dwell_node_messages 1998",
            r#"dwell_namespace_quota{namespace="n99",quota="messages"} 9"#,
        ] {
            assert_eq!(lines(line), 1, "{line}");
        }
    }
}
