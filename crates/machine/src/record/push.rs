//! The stored credentials of a push queue.

use crate::command::{EndpointCredentials, Owner, PushSecret, Suspension};

/// The user on whose behalf a queue is pushed, and the secrets that sign and authenticate its requests.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct PushRecord {
    /// The user who set the URL, or empty if authentication was disabled.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// At most two secrets, newest first.
    #[prost(message, repeated, tag = "2")]
    pub secrets: Vec<PushSecret>,
    /// The owner's [ID](crate::UserRecord::id).
    #[prost(uint64, tag = "3")]
    pub owner_id: u64,
    /// The reason why the queue must not be pushed for its owner.
    #[prost(enumeration = "Suspension", optional, tag = "4")]
    pub suspension: Option<i32>,
    /// The values that were given for the current URL.
    #[prost(message, optional, tag = "5")]
    pub credentials: Option<EndpointCredentials>,
    /// The end of the last pause that the endpoint has asked for, or 0.
    #[prost(uint64, tag = "6")]
    pub held_until_ms: u64,
}

impl PushRecord {
    pub fn owner(&self) -> Owner {
        Owner { name: self.owner.clone(), id: self.owner_id }
    }
}
