//! An entry of `certificate_users`.

use serde::{Deserialize, Serialize};

/// A user that the cluster creates by itself, and that logs in with a client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CertificateUser {
    /// The user's name, which is the common name of its certificate.
    pub name: String,
    /// Whether the user may take backups.
    pub backup: bool,
    /// The resources in the `default` namespace that the user may declare, update and delete.
    pub configure: String,
    /// The resources in the `default` namespace that the user may publish to.
    pub write: String,
    /// The resources in the `default` namespace that the user may consume from.
    pub read: String,
}
