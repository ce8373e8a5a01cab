//! The v0.1.0 names of renamed metrics. Remove them in the release after 0.2.0.

use prometheus::proto::MetricFamily;

/// Describes how the labels of a renamed metric changed. Each pair holds the current label name or value, followed by
/// the deprecated one.
enum Labels {
    Same,
    Name(&'static str, &'static str),
    Value(&'static str, &'static str),
}

/// The renamed metrics. Each entry holds the current name, the deprecated name and the change in labels.
const RENAMED: &[(&str, &str, Labels)] = &[
    ("dwell_queue_routed_total", "dwell_queue_passed_on_total", Labels::Same),
    ("dwell_queue_requeued_total", "dwell_queue_given_back_total", Labels::Same),
    ("dwell_schedules_pending", "dwell_schedules_in_line", Labels::Same),
    ("dwell_queues_pending_dispatch", "dwell_queues_behind", Labels::Same),
    ("dwell_clock_outlier", "dwell_clock_wrong", Labels::Same),
    ("dwell_clock_cluster_minus_wall_seconds", "dwell_clock_machine_minus_wall_seconds", Labels::Same),
    ("dwell_disk_used_bytes", "dwell_disk_taken_bytes", Labels::Value("quarantined", "damaged")),
    ("dwell_request_bytes_in_flight", "dwell_request_bytes_under_way", Labels::Same),
    ("dwell_response_bytes_in_flight", "dwell_answer_bytes_under_way", Labels::Same),
    ("dwell_routing_cost_in_flight", "dwell_routing_work_under_way", Labels::Same),
    ("dwell_user_limit_rejections_total", "dwell_shares_refused_total", Labels::Name("resource", "of")),
    ("dwell_calls_throttled_total", "dwell_calls_slowed_total", Labels::Name("reason", "after")),
    ("dwell_responses_dropped_total", "dwell_answers_refused_total", Labels::Same),
    ("dwell_tzdb_info", "dwell_time_zone_edition_info", Labels::Name("version", "edition")),
];

/// Appends a copy of each renamed metric family under its deprecated name and labels.
pub fn with_aliases(mut families: Vec<MetricFamily>) -> Vec<MetricFamily> {
    let aliases: Vec<MetricFamily> = families.iter().filter_map(alias).collect();
    families.extend(aliases);
    families
}

fn alias(family: &MetricFamily) -> Option<MetricFamily> {
    let (current, deprecated, change) = RENAMED.iter().find(|(current, ..)| *current == family.name())?;
    let mut alias = family.clone();
    alias.set_name((*deprecated).to_owned());
    alias.set_help(format!("Deprecated: use {current}."));
    for metric in alias.mut_metric() {
        let mut labels = metric.take_label();
        for label in &mut labels {
            match *change {
                Labels::Name(new, old) if label.name() == new => label.set_name(old.to_owned()),
                Labels::Value(new, old) if label.value() == new => label.set_value(old.to_owned()),
                _ => {}
            }
        }
        metric.set_label(labels);
    }
    Some(alias)
}

#[cfg(test)]
mod tests {
    use dwell_metrics::RegistryExt as _;
    use prometheus::{Registry, TextEncoder};

    use super::*;

    #[test]
    fn a_renamed_metric_is_also_exported_with_its_old_name_and_labels() {
        let registry = Registry::new();
        for (name, label, value) in [
            ("dwell_disk_used_bytes", "part", "quarantined"),
            ("dwell_tzdb_info", "version", "2026a"),
            ("other", "version", "1"),
        ] {
            registry.gauge_vec(name, "Help.", &[label]).unwrap().with_label_values(&[value]).set(7);
        }
        let text = TextEncoder::new().encode_to_string(&with_aliases(registry.gather())).unwrap();
        let expected = [
            r#"dwell_disk_used_bytes{part="quarantined"} 7"#,
            r#"dwell_tzdb_info{version="2026a"} 7"#,
            r#"other{version="1"} 7"#,
            r#"dwell_disk_taken_bytes{part="damaged"} 7"#,
            r#"dwell_time_zone_edition_info{edition="2026a"} 7"#,
        ];
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(), expected);
    }
}
