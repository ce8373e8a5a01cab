//! Reconstructs the AMQP declaration of an existing queue.

use dwell_client::{DeclaredQueueSettings, Queue};
use serde::Serialize;
use serde_json::{Map, Value};

use super::equivalence::{RETRY_TYPE, is_exclusive, queue_terms, signature_value, type_name};
use super::extensions;
use super::queue::EXCLUSIVE_IDLE_TTL;

/// The flags and arguments of a queue, and the effect of its policies. It serializes as in RabbitMQ's management API.
#[derive(Debug, Clone, Serialize)]
pub struct QueueDeclaration {
    r#type: &'static str,
    durable: bool,
    auto_delete: bool,
    exclusive: bool,
    arguments: Map<String, Value>,
    effective_policy_definition: Map<String, Value>,
}

impl From<&Queue> for QueueDeclaration {
    fn from(queue: &Queue) -> QueueDeclaration {
        let defaults = DeclaredQueueSettings::default();
        let settings = queue.own_settings.as_ref().or(queue.settings.as_ref()).unwrap_or(&defaults);
        let r#type = type_name(settings);
        let mut arguments = arguments(queue, settings);
        let effective_policy_definition = set_by_policies(queue, &arguments);
        arguments.insert("x-queue-type".to_owned(), r#type.into());
        QueueDeclaration {
            r#type,
            durable: signature_value(&queue.declared_with, "durable") != Some("false"),
            auto_delete: settings.auto_delete,
            exclusive: is_exclusive(queue),
            arguments,
            effective_policy_definition,
        }
    }
}

/// Returns the effective settings that differ from the queue's `own` arguments, under their policy keys.
fn set_by_policies(queue: &Queue, own: &Map<String, Value>) -> Map<String, Value> {
    let (Some(effective), Some(_)) = (&queue.settings, &queue.own_settings) else { return Map::new() };
    let changed = arguments(queue, effective).into_iter().filter(|(name, value)| own.get(name) != Some(value));
    changed.map(|(name, value)| (name.trim_start_matches("x-").to_owned(), value)).collect()
}

fn arguments(queue: &Queue, settings: &DeclaredQueueSettings) -> Map<String, Value> {
    let retry_type = signature_value(&queue.declared_with, RETRY_TYPE);
    let has_implied_expiry = is_exclusive(queue) && settings.idle_ttl_ms as u128 == EXCLUSIVE_IDLE_TTL.as_millis();
    let terms = queue_terms(settings).into_iter().chain(extensions::terms(settings));
    let typed = terms.chain([(RETRY_TYPE, retry_type.map(str::to_owned))]).filter_map(|(name, text)| {
        let value: Value = match name {
            "auto_delete" => return None,
            "x-expires" if has_implied_expiry => return None,
            "x-delayed-retry-min" | "x-delayed-retry-max" if retry_type.is_none() => return None,
            "x-delivery-limit" if text.is_none() && settings.amqp?.unlimited_deliveries => (-1).into(),
            "x-max-priority" if text.is_none() && !settings.amqp?.ignores_priority => u8::MAX.into(),
            // These are strings even if they look like numbers.
            "x-dead-letter-exchange" | "x-dead-letter-routing-key" => text?.into(),
            _ => text.map(|text| text.parse().unwrap_or(Value::String(text)))?,
        };
        Some((name.to_owned(), value))
    });
    typed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_definition_has_only_what_policies_changed() {
        let own = DeclaredQueueSettings { message_ttl_ms: 5000, ..Default::default() };
        let settings = Some(DeclaredQueueSettings { attempts_max: 4, ..own.clone() });
        let declaration = QueueDeclaration::from(&Queue { settings, own_settings: Some(own), ..Queue::default() });
        assert_eq!(Value::Object(declaration.effective_policy_definition), serde_json::json!({ "delivery-limit": 3 }));
    }
}
