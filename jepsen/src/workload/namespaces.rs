//! Support for multi-namespace runs, in which the workload uses its own namespace on a subset of the nodes. Includes
//! the final check of replica placement.

mod retry;
mod layout;
mod neighbours;
mod operations;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dwell_client::{Client, Error};
use dwell_proto::DEFAULT_NAMESPACE;

pub use self::layout::{MAIN, PARTITIONS, REPLICAS};
pub use self::retry::persist;

pub use self::neighbours::Neighbours;
pub(crate) use self::neighbours::write_and_compare;
pub use self::operations::{Operation, drain_and_remove, restore};

/// Checks that replica placement has converged: no move is in progress, every namespace has a leader and all of its
/// replicas, and each member has files for its assigned replicas and no others. Does not retry.
///
/// # Errors
/// Returns a description of the first condition that does not hold.
pub async fn check_settled(client: &Client, data_directory: impl Fn(u64) -> PathBuf) -> Result<(), String> {
    let namespaces = client.list_groups().await.map_err(|error: Error| error.to_string())?;
    for namespace in &namespaces {
        let is_placed = namespace.r#move.is_none() && namespace.node_ids.len() == namespace.replicas as usize;
        if !is_placed || namespace.leader_id.is_none() {
            return Err(format!("a namespace has not settled: {namespace:?}"));
        }
    }
    let everywhere = namespaces.iter().filter(|namespace| namespace.name == DEFAULT_NAMESPACE);
    for node in everywhere.flat_map(|namespace| &namespace.node_ids) {
        let placed = namespaces.iter().filter(|namespace| namespace.node_ids.contains(node));
        let placed: BTreeSet<String> = placed.map(|namespace| namespace.group_id.to_string()).collect();
        let mut stored = names_in(&data_directory(*node).join("groups"));
        // Ignore directories that were quarantined because they belong to another Raft group. They remain until an
        // operator removes them.
        stored.retain(|name| !name.contains(".foreign-"));
        if stored != placed {
            return Err(format!("node {node} is assigned groups {placed:?}, but has files for {stored:?}"));
        }
    }
    Ok(())
}

fn names_in(directory: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
