//! What is told of namespaces one by one, and of all on this node together.

use dwell_machine::Usage;
use prometheus::{GaugeVec, IntGauge, Opts, Registry};

use crate::namespace::{Namespace, Quota};

/// Namespaces shown one by one; more would make a scrape too large.
pub const NAMESPACES_MAX: usize = 100;

/// Of one replica.
pub struct Figures<'a> {
    pub namespace: &'a Namespace,
    pub is_leader: bool,
    pub has_leader: bool,
    /// Log entries that are committed, and still to be applied.
    pub unapplied: u64,
    /// `None`: its machine did not answer.
    pub usage: Option<Usage>,
}

/// A gauge of each namespace, and the sum beside it: the name and the help of each.
struct Told {
    each: (&'static str, &'static str),
    all: (&'static str, &'static str),
    read: fn(&Figures<'_>) -> Option<u64>,
}

const TOLD: [Told; 6] = [
    Told {
        each: ("dwell_namespace_is_leader", "1 if this node leads the namespace."),
        all: ("dwell_node_leaders", "Namespaces that this node leads."),
        read: |it| Some(it.is_leader.into()),
    },
    Told {
        each: ("dwell_namespace_leaderless", "1 if this node knows no leader of the namespace."),
        all: ("dwell_node_leaderless", "Replicas on this node that know no leader."),
        read: |it| Some((!it.has_leader).into()),
    },
    Told {
        each: ("dwell_namespace_unapplied_entries", "Committed log entries that this node's replica has not applied."),
        all: ("dwell_node_unapplied_entries", "Committed log entries that this node's replicas have not applied."),
        read: |it| Some(it.unapplied),
    },
    Told {
        each: ("dwell_namespace_queues", "Queues of a namespace."),
        all: ("dwell_node_queues", "Queues of all replicas on this node."),
        read: |it| Some(it.usage?.queues),
    },
    Told {
        each: ("dwell_namespace_messages", "Messages of a namespace."),
        all: ("dwell_node_messages", "Messages of all replicas on this node."),
        read: |it| Some(it.usage?.messages),
    },
    Told {
        each: ("dwell_namespace_bytes", "Bytes of a namespace's messages."),
        all: ("dwell_node_bytes", "Bytes of the messages of all replicas on this node."),
        read: |it| Some(it.usage?.bytes),
    },
];

/// Tells of the first [`NAMESPACES_MAX`] by name, and of all in the totals.
pub fn record_namespaces(replicas: &[Figures<'_>], scrape: &Registry) -> Result<(), prometheus::Error> {
    let named = || replicas.iter().take(NAMESPACES_MAX);
    let record_total = |(name, help): (&str, &str), total: u64| {
        let gauge = IntGauge::new(name, help)?;
        gauge.set(i64::try_from(total).unwrap_or(i64::MAX));
        scrape.register(Box::new(gauge))
    };
    record_total(("dwell_node_replicas", "Namespaces that this node has a replica of."), replicas.len() as u64)?;
    for Told { each: (name, help), all, read } in TOLD {
        record_total(all, replicas.iter().filter_map(read).sum())?;
        let gauge = GaugeVec::new(Opts::new(name, help), &["namespace"])?;
        for (replica, value) in named().filter_map(|replica| Some((replica, read(replica)?))) {
            gauge.with_label_values(&[replica.namespace.name()]).set(value as f64);
        }
        scrape.register(Box::new(gauge))?;
    }
    let help = "The most that a namespace may hold; 0: no limit.";
    let quotas = GaugeVec::new(Opts::new("dwell_namespace_quota", help), &["namespace", "quota"])?;
    for Figures { namespace, .. } in named() {
        for quota in Quota::ALL {
            quotas.with_label_values(&[namespace.name(), quota.name()]).set(namespace.limit(quota) as f64);
        }
    }
    scrape.register(Box::new(quotas))
}

#[cfg(test)]
mod tests {
    use dwell_machine::Quotas;
    use prometheus::TextEncoder;

    use super::*;

    #[test]
    fn a_hundred_namespaces_are_named_and_all_count_in_the_totals() {
        let quotas = Quotas { messages: 9, ..Quotas::default() };
        let namespaces: Vec<Namespace> =
            (0..1000).map(|number| Namespace::new(&format!("n{number}"), quotas)).collect();
        let replicas = namespaces.iter().zip(0..).map(|(namespace, number)| Figures {
            namespace,
            is_leader: number % 4 == 0,
            has_leader: true,
            unapplied: 0,
            usage: (number != 1).then_some(Usage { queues: 1, messages: 2, bytes: 3 }),
        });
        let scrape = Registry::new();
        record_namespaces(&replicas.collect::<Vec<_>>(), &scrape).unwrap();
        let text = TextEncoder::new().encode_to_string(&scrape.gather()).unwrap();
        let lines = |beginning: &str| text.lines().filter(|line| line.starts_with(beginning)).count();
        assert_eq!(lines("dwell_namespace_is_leader{"), 100);
        assert_eq!(lines("dwell_namespace_messages{"), 99, "one that does not answer is not told to be empty");
        for line in [
            "dwell_node_replicas 1000",
            "dwell_node_leaders 250",
            "dwell_node_messages 1998",
            r#"dwell_namespace_quota{namespace="n99",quota="messages"} 9"#,
        ] {
            assert_eq!(lines(line), 1, "{line}");
        }
    }
}
