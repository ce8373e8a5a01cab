//! The state of the cluster that an import is planned against.

use std::collections::BTreeMap;

use anyhow::Context as _;
use dwell_client::{Binding, Client, DEFAULT_NAMESPACE, Error, Exchange, Permission, PolicyList, Queue, User};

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

/// The contents of a namespace. The default value describes a namespace that does not exist.
#[derive(Debug, Default)]
pub struct NamespaceState {
    pub exists: bool,
    pub policies: PolicyList,
    pub exchanges: BTreeMap<String, Exchange>,
    pub queues: BTreeMap<String, Queue>,
    /// The bindings, by source exchange and routing key.
    pub bindings: BTreeMap<(String, String), Vec<Binding>>,
}

impl NamespaceState {
    pub async fn read(cluster: &Client, namespace: &str) -> anyhow::Result<NamespaceState> {
        if namespace != DEFAULT_NAMESPACE {
            match cluster.describe_namespace(namespace).await {
                Ok(_) => {}
                Err(Error::NotFound(_)) => return Ok(NamespaceState::default()),
                Err(error) => return Err(error.into()),
            }
        }

        let mut state = NamespaceState { exists: true, ..NamespaceState::default() };
        let client = cluster.with_namespace(namespace);
        state.policies = client.list_policies().await?;
        state.exchanges = client.list_exchanges("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        state.queues = client.list_queues("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        for binding in client.list_bindings("").await? {
            // Imported bindings have no `declared_with`, so they match an existing binding with any value.
            state.similar_bindings(&binding).push(Binding { declared_with: String::new(), ..binding });
        }
        Ok(state)
    }

    /// Returns the bindings that have the same source and routing key as `binding`.
    pub fn similar_bindings(&mut self, binding: &Binding) -> &mut Vec<Binding> {
        self.bindings.entry((binding.exchange.clone(), binding.routing_key.clone())).or_default()
    }
}
