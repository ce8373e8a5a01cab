//! `dwell policy`: manages policies and the default queue type.

use std::time::Duration;

use clap::{Args, Subcommand};
use dwell_client::{AmqpOverflow, DeadLetterStrategy, Policy, PolicySettings, PolicyTarget, QueueType};
use serde_json::{Value, json};

use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments, choice_name, one_of, parse_bytes};
use crate::output::{self, Listed, json_fields};
use crate::time::{format_duration_ms, parse_duration};

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Create or replace a policy
    ///
    /// The policy applies to existing queues and exchanges, and to those that are declared later. Only the matching
    /// policy with the highest priority applies. In a policy, a limit of 0 does not mean unlimited.
    Set(Box<SetArguments>),
    /// List policies in order of precedence
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Delete a policy
    Delete {
        /// Policy name
        policy: String,
        /// Delete the operator policy with this name
        #[arg(long)]
        operator: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Show or set the type of durable AMQP queues that are declared without x-queue-type
    DefaultQueueType {
        /// New default; existing queues keep their type
        #[arg(value_name = "TYPE", value_parser = one_of::<QueueType>())]
        queue_type: Option<QueueType>,
    },
}

#[derive(Debug, Args)]
pub struct SetArguments {
    /// Policy name (1 to 255 bytes)
    policy: String,
    /// Regular expression that can match any part of a queue or exchange name
    pattern: String,
    /// Priority among the policies that match a name
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Kind of resource that the policy applies to
    #[arg(long, value_name = "KIND", default_value = "all", value_parser = one_of::<PolicyTarget>())]
    apply_to: PolicyTarget,
    /// Set an operator policy, which applies in addition to the regular policy and caps its limits
    #[arg(long)]
    operator: bool,
    /// Time to live for messages, measured from when they become ready for delivery
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    message_ttl: Option<Duration>,
    /// Delete a queue after it has been unused for this duration; an AMQP queue is deleted even if it has messages
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    idle_ttl: Option<Duration>,
    /// Maximum number of messages in a queue; in an AMQP queue, only ready messages count
    #[arg(long, value_name = "MESSAGES")]
    messages_max: Option<u64>,
    /// Maximum total body size of ready messages
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    ready_bytes_max: Option<u64>,
    /// Action to take when a queue is full
    #[arg(long, value_parser = one_of::<AmqpOverflow>())]
    overflow: Option<AmqpOverflow>,
    /// Send dead letters to this exchange ('' for the default exchange)
    #[arg(long, value_name = "EXCHANGE")]
    dead_letter_exchange: Option<String>,
    /// Routing key for dead letters
    #[arg(long, value_name = "KEY")]
    dead_letter_routing_key: Option<String>,
    /// Whether unroutable dead letters are kept; if set, the policy matches no AMQP classic queue
    #[arg(long, value_name = "STRATEGY", value_parser = one_of::<DeadLetterStrategy>())]
    dead_letter_strategy: Option<DeadLetterStrategy>,
    /// Maximum number of redeliveries; if set, the policy matches no AMQP classic queue
    #[arg(long, value_name = "COUNT")]
    delivery_limit: Option<u32>,
    /// Maximum number of redeliveries for AMQP quorum queues that have no other limit
    #[arg(long, value_name = "COUNT")]
    default_delivery_limit: Option<u32>,
    /// Redeliver a message if a streaming consumer holds it for longer than this (at least 100ms)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    work_timeout: Option<Duration>,
    /// Send an exchange's unroutable messages to this exchange
    #[arg(long, value_name = "EXCHANGE")]
    alternate_exchange: Option<String>,
}

impl SetArguments {
    fn into_policy(self) -> Policy {
        let milliseconds = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let settings = PolicySettings {
            message_ttl_ms: self.message_ttl.map(milliseconds),
            idle_ttl_ms: self.idle_ttl.map(milliseconds),
            messages_max: self.messages_max,
            ready_bytes_max: self.ready_bytes_max,
            overflow: self.overflow.unwrap_or_default().into(),
            dead_letter_exchange: self.dead_letter_exchange,
            dead_letter_routing_key: self.dead_letter_routing_key,
            dead_letter_strategy: self.dead_letter_strategy.unwrap_or_default().into(),
            delivery_limit: self.delivery_limit,
            default_delivery_limit: self.default_delivery_limit,
            work_timeout_ms: self.work_timeout.map(milliseconds),
            alternate_exchange: self.alternate_exchange,
        };
        Policy {
            name: self.policy,
            pattern: self.pattern,
            priority: self.priority,
            apply_to: self.apply_to.into(),
            settings: Some(settings),
            operator: self.operator,
        }
    }
}

pub async fn run(global: &GlobalArguments, command: PolicyCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    match command {
        PolicyCommand::Set(arguments) => {
            let policy = arguments.into_policy();
            client.set_policy(policy.clone()).await?;
            output::print(global.output, format!("policy {}: set", policy.name), policy.to_json())
        }
        PolicyCommand::List { read } => {
            let list = read.client(global)?.list_policies().await?;
            if list.applying {
                output::notice(global.output, "the latest change has not reached all queues and exchanges yet");
            }
            output::list(global.output, &list.policies)
        }
        PolicyCommand::Delete { policy, operator, confirm } => {
            confirm.ask(&format!("This deletes policy `{policy}`. Queues and exchanges lose its settings."))?;
            if operator {
                client.delete_operator_policy(&policy).await?;
            } else {
                client.delete_policy(&policy).await?;
            }
            let value = json!({ "policy": policy, "operator": operator, "deleted": true });
            output::print(global.output, format!("policy {policy}: deleted"), value)
        }
        PolicyCommand::DefaultQueueType { queue_type } => {
            if let Some(queue_type) = queue_type {
                client.set_default_queue_type(queue_type).await?;
            }
            let name = choice_name(client.list_policies().await?.default_queue_type()).unwrap_or("classic");
            output::print(global.output, format!("default queue type: {name}"), json!({ "default_queue_type": name }))
        }
    }
}

impl Listed<6> for Policy {
    const COLUMNS: [&str; 6] = ["policy", "kind", "pattern", "applies to", "priority", "settings"];
    const EMPTY: &str = "no policies that you may list; create one with `dwell policy set POLICY PATTERN`";

    fn row(&self) -> [String; 6] {
        [
            self.name.clone(),
            if self.operator { "operator" } else { "regular" }.to_owned(),
            self.pattern.clone(),
            choice_name(self.apply_to()).unwrap_or("unknown").to_owned(),
            self.priority.to_string(),
            self.settings.as_ref().map(settings_text).unwrap_or_default(),
        ]
    }

    fn to_json(&self) -> Value {
        let settings = self.settings.clone().unwrap_or_default();
        let settings = json_fields! {
            settings => message_ttl_ms, idle_ttl_ms, messages_max, ready_bytes_max, dead_letter_exchange,
                dead_letter_routing_key, delivery_limit, default_delivery_limit, work_timeout_ms, alternate_exchange;
            "overflow": choice_name(settings.overflow()),
            "dead_letter_strategy": choice_name(settings.dead_letter_strategy()),
        };
        json_fields! {
            self => pattern, priority, operator;
            "policy": self.name,
            "apply_to": choice_name(self.apply_to()),
            "settings": settings,
        }
    }
}

/// Formats the settings with the names of the `dwell policy set` options.
fn settings_text(settings: &PolicySettings) -> String {
    let quoted = |name: &str| format!("'{name}'");
    let options = [
        ("message-ttl", settings.message_ttl_ms.map(format_duration_ms)),
        ("idle-ttl", settings.idle_ttl_ms.map(format_duration_ms)),
        ("messages-max", settings.messages_max.map(|max| max.to_string())),
        ("ready-bytes-max", settings.ready_bytes_max.map(|max| max.to_string())),
        ("overflow", choice_name(settings.overflow()).map(str::to_owned)),
        ("dead-letter-exchange", settings.dead_letter_exchange.as_deref().map(quoted)),
        ("dead-letter-routing-key", settings.dead_letter_routing_key.as_deref().map(quoted)),
        ("dead-letter-strategy", choice_name(settings.dead_letter_strategy()).map(str::to_owned)),
        ("delivery-limit", settings.delivery_limit.map(|limit| limit.to_string())),
        ("default-delivery-limit", settings.default_delivery_limit.map(|limit| limit.to_string())),
        ("work-timeout", settings.work_timeout_ms.map(format_duration_ms)),
        ("alternate-exchange", settings.alternate_exchange.as_deref().map(quoted)),
    ];
    options.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))).collect::<Vec<_>>().join(", ")
}
