//! Deletes namespaces, on the leader of `default`.
//!
//! A namespace keeps serving on nodes that are cut off from `default`. It therefore counts as deleted only once enough
//! of its nodes have stopped serving it that the others cannot commit a publish.

use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Consistency;
use dwell_consensus::types::NodeId;
use dwell_machine::{Catalog, Command, DeleteNamespace, FinishDeletion, NamespaceRecord};

use crate::broker::error::{NamespaceError, RequestError};
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::namespaces::cluster_view::ClusterView;

/// The delay before an unfinished deletion is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Starts and finishes the deletion of namespaces. Cheap to clone.
#[derive(Clone)]
pub struct NamespaceDeleter {
    executor: Executor,
    cluster_view: ClusterView,
    catalog_sync: CatalogSync,
}

impl NamespaceDeleter {
    /// Creates the deleter from the resources of the system group.
    pub fn new(system: &Resources) -> Self {
        let cluster_view = system.cluster_view.clone();
        let catalog_sync = system.catalog_sync.clone();
        Self { executor: Executor::new(system), cluster_view, catalog_sync }
    }

    /// Deletes a namespace, or finishes its deletion. Returns `false` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails with [`NamespaceError::Undeletable`], without any change, if too few of its nodes respond. Fails with
    /// [`NamespaceError::StillDeleting`] if they stop responding during the deletion.
    pub async fn delete(&self, name: &str) -> Result<bool, RequestError> {
        let catalog = self.catalog().await?;
        for record in &catalog.groups_of(name) {
            // Find out first, so that a deletion that cannot finish does not take the namespace away from some clients.
            let nodes = self.catalog_sync.confirm(|node_id| record.is_on(node_id)).await;
            if could_commit(record, &nodes) {
                return Err(NamespaceError::Undeletable { name: name.to_owned(), nodes }.into());
            }
        }
        let existed = !catalog.groups_of(name).is_empty() || !catalog.deleting_groups_of(name).is_empty();
        if existed || name == dwell_proto::DEFAULT_NAMESPACE {
            self.executor.propose(Command::DeleteNamespace(DeleteNamespace { name: name.to_owned() })).await?;
            self.finish(name).await?;
        }
        Ok(existed)
    }

    /// Finishes the deletion of the namespace `name`, if one is in progress.
    pub async fn finish(&self, name: &str) -> Result<(), RequestError> {
        let groups = self.catalog().await?.deleting_groups_of(name);
        if groups.is_empty() {
            return Ok(());
        }

        let unconfirmed = self.catalog_sync.confirm(|_| true).await;
        for record in groups {
            let nodes: Vec<_> = unconfirmed.iter().copied().filter(|node_id| record.is_on(*node_id)).collect();
            if could_commit(&record, &nodes) {
                return Err(NamespaceError::StillDeleting { name: name.to_owned(), nodes }.into());
            }
            self.executor.execute(Command::FinishDeletion(FinishDeletion { group_id: record.group_id })).await?;
        }
        Ok(())
    }

    /// Finishes interrupted deletions while this node is the leader. Runs until the system group stops.
    pub async fn finish_pending(self) {
        let mut catalogs = self.cluster_view.catalogs();
        while catalogs.wait_for(|catalog| catalog.deleting().len() > 0).await.is_ok() {
            tokio::time::sleep(RETRY_PAUSE).await;
            if !self.executor.group().leadership.borrow().is_local {
                continue;
            }
            let catalog = self.cluster_view.catalog();
            for record in catalog.deleting() {
                if let Err(error) = self.finish(record.namespace()).await {
                    tracing::debug!(%error, "failed to finish the deletion of a namespace");
                }
            }
        }
    }

    async fn catalog(&self) -> Result<Catalog, RequestError> {
        Ok(self.executor.group().read(Consistency::Linearizable, |machine| machine.catalog().clone()).await?)
    }
}

/// Returns whether the namespace's hosts `nodes` could be a majority of its voters. During a move, the voters are not
/// known, but they include every node that is neither joining nor leaving.
fn could_commit(record: &NamespaceRecord, nodes: &[NodeId]) -> bool {
    nodes.len() * 2 > record.nodes.iter().filter(|node_id| !record.joining.contains(node_id)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_needs_enough_nodes_to_break_every_possible_majority() {
        let record = |nodes: &[NodeId], joining: &[NodeId], leaving: &[NodeId]| {
            let nodes = nodes.to_vec();
            let joining = joining.to_vec();
            let leaving = leaving.to_vec();
            NamespaceRecord { nodes, joining, leaving, ..NamespaceRecord::default() }
        };
        assert!(could_commit(&record(&[1], &[], &[]), &[1]));
        assert!(!could_commit(&record(&[1, 2, 3], &[], &[]), &[1]));
        assert!(could_commit(&record(&[1, 2, 3], &[], &[]), &[1, 2]));
        assert!(!could_commit(&record(&[2, 3, 4], &[4], &[1]), &[1]));
        assert!(could_commit(&record(&[1, 2, 3], &[2, 3], &[]), &[1]), "node 1 may still be the only voter");
        assert!(could_commit(&record(&[2], &[2], &[1]), &[2]), "node 2 may already be the only voter");
        assert!(!could_commit(&record(&[2], &[2], &[1]), &[]));
    }
}
