//! The parts of a file that have no form in the HTTP API. The doc comments become the schema's descriptions.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use dwell_client::{Destination, ExchangeSettings, QueueSettings};
use dwell_http::resources::Duration;
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Defines an enum with the name and the variants of a `dwell.v1` enum, except for `Unspecified`.
macro_rules! choice {
    ($name:ident { $($variant:ident),+ $(,)? }) => {
        #[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        #[allow(clippy::enum_variant_names, reason = "the names are those of the proto")]
        pub enum $name {
            $($variant),+
        }

        impl $name {
            fn of(value: v1::$name) -> Option<$name> {
                match value {
                    v1::$name::Unspecified => None,
                    $(v1::$name::$variant => Some($name::$variant)),+
                }
            }

            fn proto_of(value: Option<$name>) -> v1::$name {
                match value {
                    None => v1::$name::Unspecified,
                    $(Some($name::$variant) => v1::$name::$variant),+
                }
            }
        }
    };
}
dwell_proto::with_variants!(AmqpOverflow, choice);
dwell_proto::with_variants!(DeadLetterStrategy, choice);
dwell_proto::with_variants!(ExchangeKind, choice);
dwell_proto::with_variants!(HashProperty, choice);
dwell_proto::with_variants!(HeaderType, choice);
dwell_proto::with_variants!(PolicyTarget, choice);
dwell_proto::with_variants!(QueueType, choice);

fn present<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// An exchange. It cannot be changed once it exists.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Exchange {
    kind: ExchangeKind,
    /// The exchange that receives the messages that this one cannot route.
    alternate: Option<String>,
    /// If true, the exchange is deleted when its last outgoing binding is removed.
    auto_delete: Option<bool>,
    /// If true, clients cannot publish directly to the exchange.
    internal: Option<bool>,
    /// If true, delayed messages are routed when they are due.
    routes_when_due: Option<bool>,
    /// The header that a consistent-hash exchange hashes instead of the routing key.
    hash_header: Option<String>,
    hash_property: Option<HashProperty>,
}

impl Exchange {
    pub fn of(exchange: &v1::Exchange) -> Exchange {
        Exchange {
            kind: ExchangeKind::of(exchange.kind()).unwrap_or(ExchangeKind::Direct),
            alternate: present(exchange.alternate.clone()),
            auto_delete: Some(exchange.auto_delete),
            internal: Some(exchange.internal),
            routes_when_due: Some(exchange.routes_when_due),
            hash_header: present(exchange.hash_header.clone()),
            hash_property: HashProperty::of(exchange.hash_property()),
        }
    }

    pub fn into_settings(self) -> ExchangeSettings {
        ExchangeSettings::new(ExchangeKind::proto_of(Some(self.kind)))
            .alternate(self.alternate.unwrap_or_default())
            .auto_delete(self.auto_delete.unwrap_or_default())
            .internal(self.internal.unwrap_or_default())
            .routes_when_due(self.routes_when_due.unwrap_or_default())
            .hash_header(self.hash_header.unwrap_or_default())
            .hash_property(HashProperty::proto_of(self.hash_property))
    }
}

/// A rule that routes messages from an exchange. Set either `queue` or `to_exchange`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Binding {
    /// The source exchange.
    exchange: String,
    /// The destination queue.
    queue: Option<String>,
    /// The destination exchange.
    to_exchange: Option<String>,
    /// The routing key, the pattern for a topic exchange, or the weight for a consistent-hash exchange.
    routing_key: Option<String>,
    /// For a headers exchange, the headers that a message must have.
    headers: Option<BTreeMap<String, String>>,
    /// If true, one matching header is enough.
    match_any: Option<bool>,
    /// The required types of headers. The others are compared as text.
    header_types: Option<BTreeMap<String, HeaderType>>,
}

impl Binding {
    pub fn of(binding: dwell_client::Binding) -> Binding {
        let (queue, to_exchange) = match binding.destination {
            Destination::Queue(queue) => (Some(queue), None),
            Destination::ToExchange(exchange) => (None, Some(exchange)),
        };
        let types = binding.header_types.into_iter().filter_map(|(name, kind)| Some((name, HeaderType::of(kind)?)));
        let types: BTreeMap<String, HeaderType> = types.collect();
        Binding {
            exchange: binding.exchange,
            queue,
            to_exchange,
            routing_key: present(binding.routing_key),
            headers: present(binding.headers),
            match_any: Some(binding.match_any),
            header_types: (!types.is_empty()).then_some(types),
        }
    }

    pub fn into_binding(self) -> Result<dwell_client::Binding> {
        let destination = match (self.queue, self.to_exchange) {
            (Some(queue), None) => Destination::Queue(queue),
            (None, Some(exchange)) => Destination::ToExchange(exchange),
            _ => bail!("set exactly one of `queue` and `to_exchange`"),
        };
        let types = self.header_types.unwrap_or_default().into_iter();
        Ok(dwell_client::Binding {
            exchange: self.exchange,
            destination,
            routing_key: self.routing_key.unwrap_or_default(),
            headers: self.headers.unwrap_or_default(),
            match_any: self.match_any.unwrap_or_default(),
            header_types: types.map(|(name, kind)| (name, HeaderType::proto_of(Some(kind)))).collect(),
            declared_with: String::new(),
        })
    }
}

/// A rule that applies settings to the queues and exchanges whose names match a pattern.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// A regular expression that can match any part of a name.
    pattern: String,
    /// Only the matching policy with the highest priority applies.
    priority: Option<i32>,
    apply_to: Option<PolicyTarget>,
    /// The time to live of ready messages.
    message_ttl: Option<Duration>,
    /// The time after which an unused queue is deleted.
    idle_ttl: Option<Duration>,
    /// The maximum number of messages.
    messages_max: Option<u64>,
    /// The maximum total body size of ready messages, in bytes.
    ready_bytes_max: Option<u64>,
    overflow: Option<AmqpOverflow>,
    /// The exchange for dead letters. The empty string selects the default exchange.
    dead_letter_exchange: Option<String>,
    /// The routing key for dead letters.
    dead_letter_routing_key: Option<String>,
    dead_letter_strategy: Option<DeadLetterStrategy>,
    /// The maximum number of redeliveries.
    delivery_limit: Option<u32>,
    /// The maximum number of redeliveries for a quorum queue that has no other limit.
    default_delivery_limit: Option<u32>,
    /// The time for a consumer to settle a message.
    work_timeout: Option<Duration>,
    /// The exchange that receives an exchange's unroutable messages.
    alternate_exchange: Option<String>,
}

impl Policy {
    /// Converts a policy, without the values that are defaults.
    pub fn of(policy: &v1::Policy) -> Policy {
        let settings = policy.settings.clone().unwrap_or_default();
        Policy {
            pattern: policy.pattern.clone(),
            priority: present(policy.priority),
            apply_to: PolicyTarget::of(policy.apply_to()).filter(|target| !matches!(target, PolicyTarget::All)),
            overflow: AmqpOverflow::of(settings.overflow()),
            dead_letter_strategy: DeadLetterStrategy::of(settings.dead_letter_strategy()),
            message_ttl: settings.message_ttl_ms.map(Duration),
            idle_ttl: settings.idle_ttl_ms.map(Duration),
            messages_max: settings.messages_max,
            ready_bytes_max: settings.ready_bytes_max,
            dead_letter_exchange: settings.dead_letter_exchange,
            dead_letter_routing_key: settings.dead_letter_routing_key,
            delivery_limit: settings.delivery_limit,
            default_delivery_limit: settings.default_delivery_limit,
            work_timeout: settings.work_timeout_ms.map(Duration),
            alternate_exchange: settings.alternate_exchange,
        }
    }

    pub fn into_policy(self, name: String, operator: bool) -> v1::Policy {
        let settings = v1::PolicySettings {
            message_ttl_ms: self.message_ttl.map(Duration::ms),
            idle_ttl_ms: self.idle_ttl.map(Duration::ms),
            messages_max: self.messages_max,
            ready_bytes_max: self.ready_bytes_max,
            overflow: AmqpOverflow::proto_of(self.overflow).into(),
            dead_letter_exchange: self.dead_letter_exchange,
            dead_letter_routing_key: self.dead_letter_routing_key,
            dead_letter_strategy: DeadLetterStrategy::proto_of(self.dead_letter_strategy).into(),
            delivery_limit: self.delivery_limit,
            default_delivery_limit: self.default_delivery_limit,
            work_timeout_ms: self.work_timeout.map(Duration::ms),
            alternate_exchange: self.alternate_exchange,
        };
        v1::Policy {
            name,
            pattern: self.pattern,
            priority: self.priority.unwrap_or_default(),
            apply_to: PolicyTarget::proto_of(self.apply_to).into(),
            settings: Some(settings),
            operator,
        }
    }
}

/// The options of a queue that follows RabbitMQ's semantics, like one that was declared over AMQP. They cannot change.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Amqp {
    queue_type: Option<QueueType>,
    /// If true, message priorities do not affect the delivery order.
    ignores_priority: Option<bool>,
    /// If true, a message expires unless it can be delivered immediately.
    zero_ttl: Option<bool>,
    /// If true, the length limit is 0.
    zero_length: Option<bool>,
    overflow: Option<AmqpOverflow>,
    /// If true, a policy's `default_delivery_limit` does not apply.
    unlimited_deliveries: Option<bool>,
    /// The AMQP flags and arguments that have no setting, as `dwell queue describe` shows them.
    declared_with: Option<String>,
}

impl Amqp {
    pub fn of(amqp: v1::AmqpSettings, declared_with: &str) -> Amqp {
        Amqp {
            queue_type: QueueType::of(amqp.queue_type()),
            ignores_priority: Some(amqp.ignores_priority),
            zero_ttl: Some(amqp.zero_ttl),
            zero_length: Some(amqp.zero_length),
            overflow: AmqpOverflow::of(amqp.overflow()),
            unlimited_deliveries: Some(amqp.unlimited_deliveries),
            declared_with: present(declared_with.to_owned()),
        }
    }

    pub fn add_to(self, settings: QueueSettings) -> QueueSettings {
        let amqp = v1::AmqpSettings {
            queue_type: QueueType::proto_of(self.queue_type).into(),
            ignores_priority: self.ignores_priority.unwrap_or_default(),
            zero_ttl: self.zero_ttl.unwrap_or_default(),
            zero_length: self.zero_length.unwrap_or_default(),
            overflow: AmqpOverflow::proto_of(self.overflow).into(),
            unlimited_deliveries: self.unlimited_deliveries.unwrap_or_default(),
        };
        settings.amqp(amqp).declared_with(self.declared_with.unwrap_or_default())
    }
}
