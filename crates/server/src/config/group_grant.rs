//! An entry of `oidc_groups`.

use serde::{Deserialize, Serialize};

/// The access that the members of an identity provider's group get. Patterns have the same meaning as for local users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupGrant {
    /// The group, exactly as the provider reports it.
    pub group: String,
    /// Whether members may manage the whole cluster.
    #[serde(default)]
    pub administrator: bool,
    /// The namespace in which the patterns apply. Defaults to `default`.
    pub namespace: Option<String>,
    /// The resources whose settings and counts members may see.
    pub view: Option<String>,
    /// The resources whose messages members may inspect.
    pub browse: Option<String>,
    /// The resources that members may consume from.
    pub read: Option<String>,
    /// The resources that members may publish to.
    pub write: Option<String>,
    /// The queues in which members may recall, reschedule, retry and move messages.
    pub recall: Option<String>,
    /// The resources that members may declare, update and delete.
    pub configure: Option<String>,
}
