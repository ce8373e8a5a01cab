//! The state of the cluster that an import is planned against.

use std::collections::BTreeMap;

use anyhow::Context as _;
use dwell_client::{Client, DEFAULT_NAMESPACE, Permission, User};

/// The cluster-wide state. The default value stands in for a cluster that a dry run cannot reach.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// The user who runs the import, or an empty string if authentication is disabled.
    pub importer: String,
    /// The number of nodes, if known.
    pub nodes: Option<usize>,
    /// The permissions of each user, by namespace. Empty permissions are omitted.
    pub users: BTreeMap<String, BTreeMap<String, Permission>>,
}

impl ClusterState {
    pub async fn read(client: &Client) -> anyhow::Result<ClusterState> {
        let users = client.list_users().await.context("cannot list the cluster's users")?;
        let status = client.discover().await?;
        let by_namespace = |User { name, permission, mut namespaces, .. }: User| {
            namespaces.insert(DEFAULT_NAMESPACE.to_owned(), permission.unwrap_or_default());
            namespaces.retain(|_, permission| grants_anything(permission));
            (name, namespaces)
        };
        let users = users.into_iter().map(by_namespace).collect();
        Ok(ClusterState { importer: status.user, nodes: Some(status.members.len()), users })
    }
}

pub fn grants_anything(Permission { configure, write, read, recall, view, browse }: &Permission) -> bool {
    [configure, write, read, recall, view, browse].into_iter().any(|pattern| !pattern.is_empty())
}
