//! Commands for queues.

use super::queue_settings::QueueSettings;

/// A command that creates a queue. If the queue already exists, the outcome depends on `version`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeclareQueue {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The queue's settings, with defaults filled in.
    #[prost(message, required, tag = "2")]
    pub settings: QueueSettings,
    /// The user who declares the queue, or empty if authentication is disabled.
    #[prost(string, tag = "3")]
    pub owner: String,
    /// Protocol-specific declaration arguments, such as AMQP arguments, that have no equivalent Dwell setting.
    /// Redeclaring the queue with a different value fails, unless the old or new value is empty.
    #[prost(string, tag = "4")]
    pub declared_with: String,
    /// The version of the declaration. A higher version than the queue's updates it, a lower one has no effect, and
    /// the same one must have the same settings. A redeclaration with AMQP options always counts as the same version.
    #[prost(uint32, tag = "5")]
    pub version: u32,
    /// The actions for which the user lacks a permission. Which action a declaration takes is known only when it is
    /// applied.
    #[prost(enumeration = "DeclareAction", repeated, tag = "6")]
    pub forbidden: Vec<i32>,
}

/// An effect of a declaration that needs its own permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum DeclareAction {
    /// Creates the queue.
    Create = 0,
    /// Raises the version of an existing queue.
    Update = 1,
    /// Changes the dead-letter target or strategy of an existing queue.
    Divert = 2,
    /// Changes the push settings or the signing secret of an existing queue.
    Push = 3,
}

/// A command that changes a queue's settings.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateQueue {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The new values. Only the settings named in `fields` are used.
    #[prost(message, required, tag = "2")]
    pub settings: QueueSettings,
    /// Names of the settings to change.
    #[prost(string, repeated, tag = "3")]
    pub fields: Vec<String>,
}

/// A command that deletes a queue. The queue disappears immediately, and later [`Release`](crate::Release) commands
/// delete its messages in batches.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteQueue {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Whether to refuse the deletion if the queue has messages.
    #[prost(bool, tag = "2")]
    pub if_empty: bool,
    /// Whether to refuse the deletion if the queue has consumers.
    #[prost(bool, tag = "3")]
    pub if_unused: bool,
    /// Whether to refuse the deletion if the queue has ready or scheduled messages. Leased messages do not prevent the
    /// deletion, and are deleted with the queue.
    #[prost(bool, tag = "4")]
    pub if_none_waits: bool,
}
