//! Runs whose workload is in a namespace of its own, on some of the nodes, with others beside it; and where they all have to be in the end.

mod neighbours;
mod operations;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dwell_client::{Client, Error};
use dwell_proto::DEFAULT_NAMESPACE;
use tokio::time::{sleep, timeout};

pub use self::neighbours::Neighbours;
pub(crate) use self::neighbours::write_and_compare;
pub use self::operations::{Operation, drain_and_remove, restore};

/// Where the workload is.
pub const MAIN: &str = "main";
/// On so many nodes, while nothing is changed.
pub const REPLICAS: u32 = 3;
/// It rests most of the time.
const QUIET: &str = "quiet";
/// The same, on one node.
const SINGLE: &str = "single";
/// It is made and deleted.
const PASSING: &str = "passing";

/// How long anything may take while nothing is broken.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Tries until it is done, which it must be when nothing is broken. Errors: `what` was not, and why.
pub async fn persist<T, E: ToString, A: Future<Output = Result<T, E>>>(
    what: &str,
    attempt: impl Fn() -> A,
) -> Result<T, String> {
    let mut reason = "no answer".to_owned();
    let trying = async {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => reason = error.to_string(),
            }
            sleep(PAUSE).await;
        }
    };
    let done = timeout(PATIENCE, trying).await;
    done.map_err(|_| format!("{what} was not done within {PATIENCE:?}: {reason}"))
}

/// Looks once whether nothing is being moved, each namespace has its replicas and a leader, and each member has the files of its
/// replicas and of no others. Errors: the first thing that is not so.
pub async fn check_settled(client: &Client, data_directory: impl Fn(u64) -> PathBuf) -> Result<(), String> {
    let namespaces = client.list_namespaces().await.map_err(|error: Error| error.to_string())?;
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
        // Files that belong to another group stay in quarantine until an operator removes them.
        stored.retain(|name| !name.contains(".foreign-"));
        if stored != placed {
            return Err(format!("node {node} is to have the groups {placed:?}, and has files of {stored:?}"));
        }
    }
    Ok(())
}

fn names_in(directory: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
