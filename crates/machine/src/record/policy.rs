//! The stored records that track where policies have been applied.

use prost::Message;

use crate::command::QueueSettings;

/// The policies that apply to a queue.
#[derive(Clone, PartialEq, Message)]
pub struct AppliedPolicies {
    /// The name of the regular policy, or empty if there is none.
    #[prost(string, tag = "1")]
    pub policy: String,
    /// The name of the operator policy, or empty if there is none.
    #[prost(string, tag = "2")]
    pub operator_policy: String,
    /// The settings that the queue has without the policies.
    #[prost(message, required, tag = "3")]
    pub own_settings: QueueSettings,
}

/// The progress of applying a policy change to all exchanges and then to all queues, each in name order.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PolicyCursor {
    #[prost(bool, tag = "1")]
    pub exchanges_done: bool,
    /// The name of the last exchange or queue that was updated, or empty before the first one.
    #[prost(string, tag = "2")]
    pub after: String,
}
