//! Commands for users and their permissions.

use std::collections::BTreeMap;

use super::namespace::DEFAULT_NAMESPACE;

/// The name under which write patterns refer to the default exchange. A match allows publishing to every queue.
pub const DEFAULT_EXCHANGE_ALIAS: &str = "amq.default";

/// A command that creates a user or updates the given fields of an existing user.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PutUser {
    /// The user's name. Must not be empty.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The command's precondition (for example, the user must not exist yet).
    #[prost(enumeration = "PutUserWhen", tag = "2")]
    pub when: i32,
    /// The password hash, which is opaque to the state machine. The password itself is never stored. If `None`, an
    /// existing user's hash is unchanged, and a new user has no password.
    #[prost(string, optional, tag = "3")]
    pub password_hash: Option<String>,
    /// Whether the user may manage the cluster and its users. If `None`, an existing user's setting is unchanged, and a
    /// new user is not an administrator.
    #[prost(bool, optional, tag = "4")]
    pub administrator: Option<bool>,
    /// The user's permissions in `namespace`. If `None`, an existing user's permissions are unchanged, and a new user
    /// has no permissions.
    #[prost(message, optional, tag = "5")]
    pub permission: Option<Permission>,
    /// The allowed authentication methods. If `None`, an existing user's methods are unchanged, and a new user may use
    /// any method.
    #[prost(message, optional, tag = "6")]
    pub auth_methods: Option<AuthMethods>,
    /// The namespace that `permission` applies to, or empty for `default`. The command is refused if the namespace does
    /// not exist.
    #[prost(string, tag = "7")]
    pub namespace: String,
    /// Whether the user may take backups. If `None`, an existing user's setting is unchanged, and a new user may not.
    #[prost(bool, optional, tag = "8")]
    pub backup: Option<bool>,
}

impl PutUser {
    /// Returns the command's namespace, or `None` if it is `default`.
    pub(crate) fn other_namespace(&self) -> Option<&str> {
        Some(self.namespace.as_str()).filter(|name| !matches!(*name, "" | DEFAULT_NAMESPACE))
    }
}

/// The precondition for creating or updating a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum PutUserWhen {
    /// The user must not exist.
    New = 0,
    /// The user must exist.
    Existing = 1,
    /// This must be the first user. The first user is always an administrator.
    First = 2,
}

/// A user's permissions in a namespace. Each permission is a regular expression that must match an entire resource
/// name. An empty expression matches nothing.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Permission {
    /// The resources that the user may declare, update and delete.
    #[prost(string, tag = "1")]
    pub configure: String,
    /// The resources that the user may publish to.
    #[prost(string, tag = "2")]
    pub write: String,
    /// The resources that the user may consume from and browse.
    #[prost(string, tag = "3")]
    pub read: String,
    /// The queues in which the user may recall, reschedule, expire, retry and move messages, including messages published
    /// by other users.
    #[prost(string, tag = "4")]
    pub recall: String,
    /// The resources whose settings and counts the user may see.
    #[prost(string, tag = "5")]
    pub view: String,
    /// The resources whose messages the user may inspect without changing them.
    #[prost(string, tag = "6")]
    pub browse: String,
}

impl Permission {
    /// Returns the permission that allows every operation on every resource. `read` includes `view` and `browse`.
    pub fn all() -> Permission {
        let [configure, write, read, recall] = [".*"; 4].map(str::to_owned);
        Permission { configure, write, read, recall, ..Permission::default() }
    }

    /// Returns whether all patterns are empty, so that nothing is allowed.
    pub fn is_empty(&self) -> bool {
        self.is_read_only() && self.view.is_empty() && self.browse.is_empty()
    }

    /// Returns whether no pattern allows a change.
    pub fn is_read_only(&self) -> bool {
        [&self.configure, &self.write, &self.read, &self.recall].into_iter().all(String::is_empty)
    }
}

/// The authentication methods that a user is allowed to use.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct AuthMethods {
    /// Whether the user may authenticate with a password.
    #[prost(bool, tag = "1")]
    pub password: bool,
    /// Whether the user may authenticate with a token issued for the user's name.
    #[prost(bool, tag = "2")]
    pub token: bool,
    /// Whether the user may authenticate with a client certificate issued for the user's name.
    #[prost(bool, tag = "3")]
    pub certificate: bool,
}

/// An account at an identity provider.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ExternalIdentity {
    /// The provider's issuer URL.
    #[prost(string, tag = "1")]
    pub issuer: String,
    /// The provider's ID for the account, which it never reassigns.
    #[prost(string, tag = "2")]
    pub subject: String,
}

/// A command that creates, updates or removes the user of an account at an identity provider.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SyncExternalUser {
    /// The account, which selects the user.
    #[prost(message, required, tag = "1")]
    pub identity: ExternalIdentity,
    /// The name for a new user. An existing user keeps its name, because resources and audit records refer to it.
    #[prost(string, tag = "2")]
    pub user: String,
    /// Whether the user may manage the cluster and its users.
    #[prost(bool, tag = "3")]
    pub administrator: bool,
    /// All of the user's permissions, by namespace. Namespaces that do not exist are ignored.
    #[prost(btree_map = "string, message", tag = "4")]
    pub permissions: BTreeMap<String, Permission>,
}

impl SyncExternalUser {
    /// Returns whether the command grants nothing, in which case it removes the user.
    pub fn is_removal(&self) -> bool {
        !self.administrator && self.permissions.values().all(Permission::is_empty)
    }
}

/// A command that updates a namespace's copy of the users' write patterns. The state machine uses the copy to authorize
/// dead letters whose routing key selects the destination queue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetWriteGrants {
    /// The new write patterns, by user name. An empty pattern removes the user's grant. Other users are unaffected.
    #[prost(btree_map = "string, string", tag = "1")]
    pub patterns: BTreeMap<String, String>,
}

/// A command that removes a user. The last administrator cannot be removed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RemoveUser {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
}
