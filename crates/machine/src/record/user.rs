//! The stored record for a user.

use std::collections::BTreeMap;

use prost::Message;

use crate::command::{AuthMethods, CredentialsVersion, ExternalIdentity, Permission};

/// A row of [`crate::Table::Users`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserRecord {
    /// The unique user name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The password hash, as computed by the server. If empty, the user cannot authenticate with a password.
    #[prost(string, tag = "2")]
    pub password_hash: String,
    /// Whether the user may manage the cluster and its users.
    #[prost(bool, tag = "3")]
    pub administrator: bool,
    /// The user's permissions in the `default` namespace.
    #[prost(message, required, tag = "4")]
    pub permission: Permission,
    /// The cluster time at which the user was created.
    #[prost(uint64, tag = "5")]
    pub created_at_ms: u64,
    /// The number of times a password has been set. Incrementing it invalidates logins made with an earlier password.
    #[prost(uint64, tag = "6")]
    pub passwords: u64,
    /// The authentication methods that the user may use. `None` allows all methods.
    #[prost(message, optional, tag = "7")]
    pub auth_methods: Option<AuthMethods>,
    /// The user's permissions in namespaces other than `default`, keyed by namespace name. The user has no access to
    /// unlisted namespaces.
    #[prost(btree_map = "string, message", tag = "8")]
    pub namespaces: BTreeMap<String, Permission>,
    /// Whether the user may take backups without being an administrator.
    #[prost(bool, tag = "9")]
    pub backup: bool,
    /// The account that logs in as this user through single sign-on, or `None` for a local user.
    #[prost(message, optional, tag = "15")]
    pub external: Option<ExternalIdentity>,
    /// A number that no other user of this name has had. It is 0 for users that 0.3.0 created.
    #[prost(uint64, tag = "16")]
    pub id: u64,
    /// The cluster time of an external user's latest login, at which the provider confirmed the account.
    #[prost(uint64, tag = "17")]
    pub confirmed_at_ms: u64,
}

impl UserRecord {
    /// Returns the current version of the user's credentials.
    pub fn credentials_version(&self) -> CredentialsVersion {
        CredentialsVersion {
            created_at_ms: self.created_at_ms,
            passwords: self.passwords,
            auth_methods: self.auth_methods,
        }
    }
}

/// A row of [`crate::Table::WriteGrants`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WriteGrantRecord {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The user's write pattern in this namespace. Never empty.
    #[prost(string, tag = "2")]
    pub pattern: String,
}
