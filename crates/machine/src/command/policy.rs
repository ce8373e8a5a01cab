//! Commands for policies and the default queue type.

use super::amqp::{AmqpOverflow, QueueType};
use super::queue_settings::DeadLetterStrategy;

/// A rule that applies settings to the queues and exchanges whose names match a pattern. As a command, it creates or
/// replaces the policy.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Policy {
    /// The policy's name. A regular policy and an operator policy can have the same name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The regular expression, which can match any part of a name.
    #[prost(string, tag = "2")]
    pub pattern: String,
    /// The priority. Only the matching policy with the highest priority applies.
    #[prost(sint32, tag = "3")]
    pub priority: i32,
    /// The kind of resource that the policy applies to.
    #[prost(enumeration = "PolicyTarget", tag = "4")]
    pub apply_to: i32,
    /// The settings to apply.
    #[prost(message, required, tag = "5")]
    pub settings: PolicySettings,
    /// Whether this is an operator policy, which applies in addition to the regular policy and caps its limits.
    #[prost(bool, tag = "6")]
    pub operator: bool,
}

/// The kind of resource that a policy applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PolicyTarget {
    /// Queues and exchanges.
    All = 0,
    /// All queues, including those that were not declared over AMQP.
    Queues = 1,
    /// AMQP classic queues.
    ClassicQueues = 2,
    /// AMQP quorum queues.
    QuorumQueues = 3,
    /// Exchanges.
    Exchanges = 4,
}

/// The settings of a policy. Unlike in [`QueueSettings`](crate::QueueSettings), 0 does not mean unlimited.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PolicySettings {
    /// The time to live of ready messages.
    #[prost(uint64, optional, tag = "1")]
    pub message_ttl_ms: Option<u64>,
    /// How long a queue can remain unused before it is deleted.
    #[prost(uint64, optional, tag = "2")]
    pub idle_ttl_ms: Option<u64>,
    /// The maximum number of messages in a queue.
    #[prost(uint64, optional, tag = "3")]
    pub messages_max: Option<u64>,
    /// The maximum total size of the bodies of ready messages, in bytes.
    #[prost(uint64, optional, tag = "4")]
    pub ready_bytes_max: Option<u64>,
    /// The action to take when a queue is full.
    #[prost(enumeration = "AmqpOverflow", tag = "5")]
    pub overflow: i32,
    /// The dead-letter exchange, or empty for the default exchange.
    #[prost(string, optional, tag = "6")]
    pub dead_letter_exchange: Option<String>,
    /// The routing key for dead letters.
    #[prost(string, optional, tag = "7")]
    pub dead_letter_routing_key: Option<String>,
    /// The action to take when a dead letter cannot be routed.
    #[prost(enumeration = "DeadLetterStrategy", tag = "8")]
    pub dead_letter_strategy: i32,
    /// The maximum number of redeliveries of a message.
    #[prost(uint32, optional, tag = "9")]
    pub delivery_limit: Option<u32>,
    /// The maximum time that a message delivered on a consumer stream may remain unsettled.
    #[prost(uint64, optional, tag = "10")]
    pub work_timeout_ms: Option<u64>,
    /// The exchange that receives an exchange's unroutable messages.
    #[prost(string, optional, tag = "11")]
    pub alternate_exchange: Option<String>,
    /// The maximum number of redeliveries in a quorum queue that has no other delivery limit.
    #[prost(uint32, optional, tag = "20")]
    pub default_delivery_limit: Option<u32>,
}

/// A command that deletes a policy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeletePolicy {
    /// The policy's name.
    #[prost(string, tag = "1")]
    pub policy: String,
    /// Whether to delete the operator policy with this name instead of the regular policy.
    #[prost(bool, tag = "2")]
    pub operator: bool,
}

/// A command that sets the type of durable AMQP queues that are later declared without one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetDefaultQueueType {
    /// The new default. Unspecified means classic.
    #[prost(enumeration = "QueueType", tag = "1")]
    pub queue_type: i32,
}
