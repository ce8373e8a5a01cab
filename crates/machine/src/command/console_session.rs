//! Commands for the sessions of the web console.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::user::AuthMethods;
use crate::limits::CONSOLE_SESSIONS_MAX;

/// A console session: both the command that opens it and a row of [`crate::Table::ConsoleSessions`]. It contains no
/// secret. Times are in cluster time.
///
/// The command has no effect if the user's credentials have changed since the login.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConsoleSession {
    /// A digest of the secret in the cookie.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The user's name.
    #[prost(string, tag = "2")]
    pub user: String,
    /// The version of the credentials that the login was checked against.
    #[prost(message, required, tag = "3")]
    pub credentials: CredentialsVersion,
    /// The name of the authentication method.
    #[prost(string, tag = "4")]
    pub method: String,
    /// A digest of the public key that verified the login's token, or empty.
    #[prost(bytes = "vec", tag = "5")]
    pub token_key: Vec<u8>,
    /// The IP address that the user logged in from.
    #[prost(string, tag = "6")]
    pub address: String,
    /// The time of the login.
    #[prost(uint64, tag = "7")]
    pub created_at_ms: u64,
    /// The time of the last reported activity.
    #[prost(uint64, tag = "8")]
    pub used_at_ms: u64,
    /// How long the session lasts after the last activity.
    #[prost(uint64, tag = "9")]
    pub idle_timeout_ms: u64,
    /// How long the session lasts after the login.
    #[prost(uint64, tag = "10")]
    pub lifetime_ms: u64,
}

impl ConsoleSession {
    /// Returns the time at which the session expires unless there is more activity.
    pub fn expires_at_ms(&self) -> u64 {
        self.used_at_ms.saturating_add(self.idle_timeout_ms).min(self.created_at_ms.saturating_add(self.lifetime_ms))
    }

    /// Returns the ID of the session that must make room for a new one, if the limit has been reached. The user with the
    /// most sessions loses the least recently used one, so nobody can log others out by logging in repeatedly.
    pub fn next_evicted(sessions: &ConsoleSessionsById) -> Option<String> {
        if sessions.len() < CONSOLE_SESSIONS_MAX {
            return None;
        }
        let mut counts = BTreeMap::<&str, usize>::new();
        sessions.values().for_each(|session| *counts.entry(&session.user).or_default() += 1);
        sessions.values().min_by_key(|it| (Reverse(counts[it.user.as_str()]), it.used_at_ms)).map(|it| it.id.clone())
    }
}

/// Console sessions, keyed by their ID.
pub type ConsoleSessionsById = BTreeMap<String, ConsoleSession>;

/// The fields of a [`crate::UserRecord`] whose change ends the user's console sessions.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CredentialsVersion {
    /// The time at which the user was created.
    #[prost(uint64, tag = "1")]
    pub created_at_ms: u64,
    /// The number of times a password has been set.
    #[prost(uint64, tag = "2")]
    pub passwords: u64,
    /// The allowed authentication methods.
    #[prost(message, optional, tag = "3")]
    pub auth_methods: Option<AuthMethods>,
}

/// A command that reports the activity that a node has seen. Unknown sessions are ignored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TouchConsoleSessions {
    /// The cluster time of the last activity, by session ID.
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub used_at_ms: BTreeMap<String, u64>,
}

/// A command that ends console sessions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EndConsoleSessions {
    /// The IDs of the sessions. Unknown IDs are ignored.
    #[prost(string, repeated, tag = "1")]
    pub ids: Vec<String>,
    /// A user whose sessions all end, or empty. The command is refused if the user does not exist.
    #[prost(string, tag = "2")]
    pub user: String,
}
