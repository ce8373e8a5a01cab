//! Commands about users and what they may do.

use super::namespace::DEFAULT_NAMESPACE;

/// Makes a user, or changes what is given of one.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PutUser {
    /// The user's name; not empty.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Which users it is about.
    #[prost(enumeration = "PutUserWhen", tag = "2")]
    pub when: i32,
    /// A hash of the password, which only the front end understands; never the password. Unset: as it was; a new user
    /// cannot log in by password then.
    #[prost(string, optional, tag = "3")]
    pub password_hash: Option<String>,
    /// May change the cluster and the users. Unset: as it was; a new user may not.
    #[prost(bool, optional, tag = "4")]
    pub administrator: Option<bool>,
    /// Unset: as it was; a new user may nothing.
    #[prost(message, optional, tag = "5")]
    pub permission: Option<Permission>,
    /// Unset: as it was; a new user may prove itself in any way.
    #[prost(message, optional, tag = "6")]
    pub proofs: Option<Proofs>,
    /// Where `permission` holds; empty: in `default`. Refused if there is no such namespace.
    #[prost(string, tag = "7")]
    pub namespace: String,
}

impl PutUser {
    /// The namespace that it names, unless that is `default`.
    pub(crate) fn other_namespace(&self) -> Option<&str> {
        Some(self.namespace.as_str()).filter(|name| !matches!(*name, "" | DEFAULT_NAMESPACE))
    }

    /// Whether nodes before [`super::FORMAT_OF_IMPORTS`] could not verify the password: the hashes that they know begin with `$`.
    pub(crate) fn has_imported_password(&self) -> bool {
        self.password_hash.as_ref().is_some_and(|hash| !hash.is_empty() && !hash.starts_with('$'))
    }

    /// Whether nodes before [`super::FORMAT_OF_BUDGETS`] overlook nothing of it.
    pub(crate) fn is_of_the_first_format(&self) -> bool {
        self.proofs.is_none() && self.permission.as_ref().is_none_or(|permission| permission.recall.is_none())
    }
}

/// Whether a user may be there already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum PutUserWhen {
    /// It must not be there.
    New = 0,
    /// It must be there.
    Existing = 1,
    /// There must be no user at all. It becomes an administrator, whatever the command says.
    First = 2,
}

/// What a user may do in a namespace: regular expressions, each to match a whole name. An empty one matches nothing.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Permission {
    /// What it may declare, change and delete.
    #[prost(string, tag = "1")]
    pub configure: String,
    /// Where it may publish.
    #[prost(string, tag = "2")]
    pub write: String,
    /// Where it may consume, and look at messages.
    #[prost(string, tag = "3")]
    pub read: String,
    /// Where it may recall, reschedule, expire and redrive messages, whoever published them. Absent: where it may publish, which was
    /// the rule before this had a pattern of its own.
    #[prost(string, optional, tag = "4")]
    pub recall: Option<String>,
}

impl Permission {
    /// True if it allows nothing.
    pub(crate) fn is_empty(&self) -> bool {
        [&self.configure, &self.write, &self.read].into_iter().chain(&self.recall).all(String::is_empty)
    }
}

/// In which ways a user may prove who it is.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Proofs {
    /// By its password.
    #[prost(bool, tag = "1")]
    pub password: bool,
    /// By a token with its name.
    #[prost(bool, tag = "2")]
    pub token: bool,
    /// By a certificate with its name.
    #[prost(bool, tag = "3")]
    pub certificate: bool,
}

/// Removes a user. The last administrator stays.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RemoveUser {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
}
