//! Conversion of policies and operator policies.

use dwell_client::{AmqpOverflow, DeadLetterStrategy, Policy, PolicySettings, PolicyTarget};
use serde_json::Value;

use super::schema::{File, OPERATOR_POLICY, PolicyEntry, is_in};

/// The delivery limit that RabbitMQ 4 gives to a quorum queue that has no other.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;
/// The name of the operator policy that applies [`DEFAULT_DELIVERY_LIMIT`].
const DEFAULTS_POLICY: &str = "rabbitmq-4-defaults";
/// The highest delivery limit. It replaces RabbitMQ's -1, which disables the default but yields to any other limit.
const UNLIMITED_DELIVERIES: u32 = i32::MAX.cast_unsigned();

/// The prefixes of keys that control replica placement and storage. They are ignored without a warning, because Dwell
/// replicates whole namespaces.
const PLACEMENT: [&str; 5] = ["ha-", "queue-", "initial-", "target-", "max-in-memory-"];
/// The keys that prevent a RabbitMQ policy from matching quorum queues.
const CLASSIC_ONLY: [&str; 8] = [
    "ha-mode",
    "ha-params",
    "ha-sync-mode",
    "ha-promote-on-shutdown",
    "ha-promote-on-failure",
    "max-priority",
    "queue-mode",
    "queue-master-locator",
];
/// The keys without a Dwell equivalent that prevent a RabbitMQ policy from matching classic queues.
const QUORUM_ONLY: [&str; 3] = ["max-in-memory-length", "max-in-memory-bytes", "target-group-size"];
/// The keys that prevent a RabbitMQ policy from matching both classic and quorum queues.
const STREAM_ONLY: [&str; 3] = ["max-age", "stream-max-segment-size-bytes", "initial-cluster-size"];

/// Returns the policies and operator policies of `vhost`.
pub fn convert(file: &File, vhost: &str, warnings: &mut Vec<String>) -> Result<Vec<Policy>, serde_json::Error> {
    let regular = file.policies.iter().filter(|entry| is_in(&entry.vhost, vhost));
    let mut entries: Vec<_> = regular.map(|entry| (entry.clone(), false)).collect();
    for parameter in file.parameters.iter().filter(|it| it.component == OPERATOR_POLICY && is_in(&it.vhost, vhost)) {
        let entry: PolicyEntry = serde_json::from_value(parameter.value.clone())?;
        entries.push((PolicyEntry { name: parameter.name.clone(), ..entry }, true));
    }
    let has_alternates = entries.iter().any(|(entry, _)| entry.definition.contains_key("alternate-exchange"));
    let mut policies = Vec::new();
    for (entry, operator) in entries {
        let name = &entry.name;
        let settings = Some(settings(&entry, warnings));
        let targets = targets(&entry, file.is_version_4_or_later(), has_alternates && !operator);
        if targets.is_empty() {
            warnings.push(format!("policy {name} skipped: it applies to neither classic nor quorum queues"));
        }
        policies.extend(targets.into_iter().enumerate().map(|(index, target)| Policy {
            name: if index == 0 { name.clone() } else { format!("{name}-exchanges") },
            pattern: entry.pattern.clone(),
            priority: entry.priority.clamp((i32::MIN + 1).into(), i32::MAX.into()) as i32,
            apply_to: target.into(),
            settings: settings.clone(),
            operator,
        }));
    }
    if file.is_version_4_or_later() {
        add_default_delivery_limit(&mut policies);
        warnings.push(format!(
            "operator policy {DEFAULTS_POLICY} keeps RabbitMQ 4's default delivery limit of {DEFAULT_DELIVERY_LIMIT} \
             for quorum queues"
        ));
    }
    Ok(policies)
}

/// Adds the default to every operator policy, because only one of them applies to a queue.
fn add_default_delivery_limit(policies: &mut Vec<Policy>) {
    policies.push(Policy {
        name: DEFAULTS_POLICY.to_owned(),
        pattern: ".*".to_owned(),
        priority: i32::MIN,
        apply_to: PolicyTarget::QuorumQueues.into(),
        settings: None,
        operator: true,
    });
    for policy in policies.iter_mut().filter(|policy| policy.operator) {
        policy.settings.get_or_insert_default().default_delivery_limit = Some(DEFAULT_DELIVERY_LIMIT);
    }
}

/// Returns the targets of a policy, with exchanges last.
///
/// RabbitMQ does not match a policy with a queue whose type rejects one of its keys. Such keys are not imported, so the
/// target is narrowed instead. Exchanges then need a second policy, but only if some policy sets an alternate exchange.
fn targets(entry: &PolicyEntry, is_version_4: bool, has_alternates: bool) -> Vec<PolicyTarget> {
    let has_any = |keys: &[&str]| keys.iter().any(|key| entry.definition.contains_key(*key));
    let apply_to = entry.apply_to.as_str();
    let all = matches!(apply_to, "" | "all");
    let includes = |kind: &str| (all || apply_to == "queues" || apply_to == kind) && !has_any(&STREAM_ONLY);
    let excludes_classic = has_any(&QUORUM_ONLY) || !is_version_4 && has_any(&["queue-leader-locator"]);
    let classic = includes("classic_queues") && !excludes_classic;
    let quorum = includes("quorum_queues") && !has_any(&CLASSIC_ONLY);
    let queues = match (classic, quorum) {
        (true, true) if all => return vec![PolicyTarget::All],
        (true, true) => Some(PolicyTarget::Queues),
        (true, false) => Some(PolicyTarget::ClassicQueues),
        (false, true) => Some(PolicyTarget::QuorumQueues),
        (false, false) => None,
    };
    let exchanges = apply_to == "exchanges" || all && has_alternates;
    queues.into_iter().chain(exchanges.then_some(PolicyTarget::Exchanges)).collect()
}

fn settings(entry: &PolicyEntry, warnings: &mut Vec<String>) -> PolicySettings {
    let mut settings = PolicySettings::default();
    for (key, value) in &entry.definition {
        if set(&mut settings, key, value).is_none() {
            warnings.push(format!("policy {}: unsupported setting `{key}: {value}` ignored", entry.name));
        }
    }
    settings
}

/// Applies one key of a policy definition. Returns `None` if the key or its value is not supported.
fn set(settings: &mut PolicySettings, key: &str, value: &Value) -> Option<()> {
    match (key, value.as_str()) {
        ("message-ttl", _) => settings.message_ttl_ms = Some(value.as_i64()?),
        ("expires", _) => settings.idle_ttl_ms = Some(value.as_i64()?),
        ("consumer-timeout", _) => settings.work_timeout_ms = Some(value.as_i64()?),
        ("max-length", _) => settings.messages_max = Some(value.as_u64()?),
        ("max-length-bytes", _) => settings.ready_bytes_max = Some(value.as_u64()?),
        ("delivery-limit", _) => {
            let limit = u32::try_from(value.as_i64()?).unwrap_or(u32::MAX);
            settings.delivery_limit = Some(limit.min(UNLIMITED_DELIVERIES));
        }
        ("overflow", Some("drop-head")) => settings.set_overflow(AmqpOverflow::DropHead),
        ("overflow", Some("reject-publish")) => settings.set_overflow(AmqpOverflow::RejectPublish),
        ("overflow", Some("reject-publish-dlx")) => settings.set_overflow(AmqpOverflow::RejectPublishDlx),
        ("dead-letter-strategy", Some("at-least-once")) => {
            settings.set_dead_letter_strategy(DeadLetterStrategy::AtLeastOnce);
        }
        ("dead-letter-strategy", Some("at-most-once")) => {
            settings.set_dead_letter_strategy(DeadLetterStrategy::AtMostOnce);
        }
        ("dead-letter-exchange", Some(exchange)) => settings.dead_letter_exchange = Some(exchange.to_owned()),
        ("dead-letter-routing-key", Some(key)) => settings.dead_letter_routing_key = Some(key.to_owned()),
        ("alternate-exchange", Some(exchange)) => settings.alternate_exchange = Some(exchange.to_owned()),
        _ if PLACEMENT.iter().any(|prefix| key.starts_with(prefix)) => {}
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(file: Value) -> Vec<Policy> {
        convert(&serde_json::from_value(file).unwrap(), "/", &mut Vec::new()).unwrap()
    }

    #[test]
    fn ignored_keys_still_restrict_the_queue_type() {
        let targets = |definition: Value| {
            let policies = read(json!({ "policies": [{ "name": "p", "pattern": "", "definition": definition }] }));
            policies.iter().map(Policy::apply_to).collect::<Vec<_>>()
        };
        assert_eq!(targets(json!({ "message-ttl": 5 })), [PolicyTarget::All]);
        assert_eq!(targets(json!({ "message-ttl": 5, "ha-mode": "all" })), [PolicyTarget::ClassicQueues]);
        assert_eq!(
            targets(json!({ "alternate-exchange": "lost", "target-group-size": 3 })),
            [PolicyTarget::QuorumQueues, PolicyTarget::Exchanges]
        );
        assert!(targets(json!({ "max-length-bytes": 5, "max-age": "1D" })).is_empty());
    }

    #[test]
    fn every_operator_policy_from_rabbitmq_4_has_the_default_delivery_limit() {
        let limits = |version: &str| {
            let value = json!({ "pattern": "^a", "apply-to": "queues", "definition": [["max-length", 5]] });
            let parameters = json!([{ "component": "operator_policy", "name": "cap", "value": value }]);
            let policies = read(json!({ "rabbit_version": version, "parameters": parameters }));
            let settings = policies.into_iter().map(|policy| policy.settings.unwrap());
            settings.map(|settings| (settings.messages_max, settings.default_delivery_limit)).collect::<Vec<_>>()
        };
        assert_eq!(limits("3.13.7"), [(Some(5), None)]);
        assert_eq!(limits("4.2.5"), [(Some(5), Some(20)), (None, Some(20))]);
    }
}
