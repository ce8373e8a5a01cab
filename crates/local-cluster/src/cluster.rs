//! Manages a set of local nodes, and provides helpers that wait for readiness or for a leader.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use dwell_proto::v1::GetClusterStatusResponse;
use futures::future::join_all;

use crate::error::{LocalClusterError, file_error};
use crate::manifest::Manifest;
use crate::node::LocalNode;
use crate::options::LocalClusterOptions;
use crate::ports::NodePorts;

/// The interval between checks while waiting for a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for a killed process to exit. Exiting can be slow because the kernel must unmap the process's
/// memory.
const REAP_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster of server processes on this machine. Dropping it kills the processes but keeps their data.
#[derive(Debug)]
pub struct LocalCluster {
    nodes: Vec<LocalNode>,
    /// The highest node ID assigned so far. IDs are never reused.
    last_id: u64,
    options: LocalClusterOptions,
    directory: PathBuf,
}

impl LocalCluster {
    /// Starts every node and waits until all are ready.
    pub async fn start(options: LocalClusterOptions) -> Result<Self, LocalClusterError> {
        let ready_timeout = options.ready_timeout;
        let cluster = Self::prepare(options)?;
        for node in &cluster.nodes {
            node.start()?;
        }
        cluster.wait_ready(ready_timeout).await?;
        Ok(cluster)
    }

    /// Loads or creates the cluster's member list without starting any nodes.
    pub fn prepare(options: LocalClusterOptions) -> Result<Self, LocalClusterError> {
        std::fs::create_dir_all(&options.directory).map_err(file_error("create", &options.directory))?;
        // A relative path would break if a server changed its working directory.
        let directory = std::fs::canonicalize(&options.directory).map_err(file_error("read", &options.directory))?;
        let manifest = Manifest::load_or_create(&options)?;
        let nodes: Vec<LocalNode> = (1_u64..)
            .zip(&manifest.nodes)
            .map(|(id, ports)| {
                let directory = directory.join(format!("node-{id}"));
                LocalNode::new(
                    id,
                    &manifest.nodes,
                    *ports,
                    &options.binary,
                    directory,
                    &options.environment_for(id, ports),
                )
            })
            .collect();
        let last_id = nodes.last().map_or(0, LocalNode::id);
        Ok(Self { nodes, last_id, options, directory })
    }

    /// Creates a node without starting it, and returns its ID. Once started, the node waits to be added to the cluster.
    ///
    /// The node is not saved in the manifest, so reopening the directory restores only the original nodes.
    pub fn add_node(&mut self) -> Result<u64, LocalClusterError> {
        let id = self.last_id + 1;
        let directory = self.directory.join(format!("node-{id}"));
        let ports = NodePorts::free()?;
        let options = &self.options;
        let environment = options.environment_for(id, &ports);
        self.nodes.push(LocalNode::new(id, &[], ports, &options.binary, directory, &environment));
        self.last_id = id;
        Ok(id)
    }

    /// Stops managing a node, and kills its process if it is running. The node's data is not deleted.
    pub fn remove_node(&mut self, id: u64) -> Result<(), LocalClusterError> {
        self.node(id)?;
        self.nodes.retain(|node| node.id() != id);
        Ok(())
    }

    /// Returns all nodes, including stopped ones, ordered by ID.
    pub fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// Returns the node with the given ID. IDs start at 1.
    pub fn node(&self, id: u64) -> Result<&LocalNode, LocalClusterError> {
        self.nodes.iter().find(|node| node.id() == id).ok_or(LocalClusterError::UnknownNode(id))
    }

    /// Returns the client address (`host:port`) of every node.
    pub fn client_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(LocalNode::client_address).collect()
    }

    /// Waits until every running, unpaused node reports that it has a leader and has caught up.
    ///
    /// # Errors
    ///
    /// Fails after `timeout`, or immediately if a node exits unexpectedly.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), LocalClusterError> {
        self.wait(timeout, || async {
            let answers = join_all(self.responsive().map(|node| async {
                let reason = node.not_ready_reason().await?;
                Some(format!("node {} is not ready: {reason}", node.id()))
            }));
            let missing: Vec<String> = answers.await.into_iter().flatten().collect();
            if missing.is_empty() { Ok(()) } else { Err(missing.join("; ")) }
        })
        .await
    }

    /// Waits until all running, unpaused nodes agree that one of them is the leader, and returns its ID.
    pub async fn leader(&self, timeout: Duration) -> Result<u64, LocalClusterError> {
        self.wait(timeout, || async { agreed_leader(&self.statuses().await, self.nodes.len()) }).await
    }

    /// Returns the cluster status from every running, unpaused node that responds.
    pub async fn statuses(&self) -> Vec<GetClusterStatusResponse> {
        join_all(self.responsive().map(LocalNode::poll_status)).await.into_iter().flatten().collect()
    }

    /// Returns the largest value of a metric without labels on any running, unpaused node, or NaN if none exports it.
    pub async fn metric_max(&self, name: &str) -> Result<f64, LocalClusterError> {
        let mut largest = f64::NAN;
        for node in self.responsive() {
            let (_, text) = node.http_get("/metrics").await?;
            let values =
                text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
            largest = values.fold(largest, f64::max);
        }
        Ok(largest)
    }

    /// Kills all running nodes simultaneously and waits for them to exit.
    pub async fn kill_all(&self) -> Result<(), LocalClusterError> {
        let running: Vec<&LocalNode> = self.nodes.iter().filter(|node| node.is_running()).collect();
        for node in &running {
            node.send_kill()?;
        }
        for node in &running {
            node.reap(REAP_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Starts every stopped node without waiting for it to be ready.
    pub fn start_all(&self) -> Result<(), LocalClusterError> {
        self.nodes.iter().filter(|node| !node.is_running()).try_for_each(LocalNode::start)
    }

    /// Gracefully stops all running nodes in parallel and waits for them to exit.
    pub async fn stop_all(&self) -> Result<(), LocalClusterError> {
        let stops = self.nodes.iter().filter(|node| node.is_running()).map(LocalNode::stop);
        join_all(stops).await.into_iter().collect()
    }

    /// Calls `attempt` repeatedly until it succeeds or the timeout expires. On failure, `attempt` returns a description
    /// of the unmet condition.
    async fn wait<T, Attempt>(
        &self,
        timeout: Duration,
        mut attempt: impl FnMut() -> Attempt,
    ) -> Result<T, LocalClusterError>
    where
        Attempt: Future<Output = Result<T, String>>,
    {
        let started = Instant::now();
        loop {
            for node in &self.nodes {
                node.check_alive()?;
            }
            let what = match attempt().await {
                Ok(found) => return Ok(found),
                Err(what) => what,
            };
            if started.elapsed() >= timeout {
                let logs: Vec<String> = self.nodes.iter().map(LocalNode::log_tail).collect();
                return Err(LocalClusterError::Deadline { what, waited: timeout, logs: logs.join("\n") });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn responsive(&self) -> impl Iterator<Item = &LocalNode> {
        self.nodes.iter().filter(|node| node.is_running() && !node.is_paused())
    }
}

/// Returns the leader's ID if all `statuses` agree on the leader and the term. The statuses must come from a majority
/// of nodes, including the leader itself.
fn agreed_leader(statuses: &[GetClusterStatusResponse], members: usize) -> Result<u64, String> {
    if statuses.len() * 2 <= members {
        return Err(format!("only {} of {members} nodes responded", statuses.len()));
    }
    let views: Vec<String> = statuses
        .iter()
        .map(|status| format!("node {} sees leader {:?} in term {}", status.node_id, status.leader_id, status.term))
        .collect();
    let disagreement = || format!("the nodes do not agree on a leader: {}", views.join(", "));
    let first = statuses.first().ok_or_else(disagreement)?;
    let leader = first.leader_id.ok_or_else(disagreement)?;
    let agreed = statuses.iter().all(|status| status.leader_id == Some(leader) && status.term == first.term);
    let leader_answers = statuses.iter().any(|status| status.node_id == leader);
    if agreed && leader_answers { Ok(leader) } else { Err(disagreement()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node_id: u64, leader_id: Option<u64>, term: u64) -> GetClusterStatusResponse {
        GetClusterStatusResponse { node_id, leader_id, term, ..Default::default() }
    }

    #[test]
    fn a_majority_that_includes_the_leader_is_agreement() {
        assert_eq!(agreed_leader(&[view(1, Some(2), 5), view(2, Some(2), 5)], 3), Ok(2));
    }

    #[test]
    fn a_minority_a_conflict_or_a_dead_leader_is_not_agreement() {
        let minority = [view(2, Some(2), 5)];
        let two_leaders = [view(1, Some(1), 4), view(2, Some(2), 5), view(3, Some(2), 5)];
        let two_terms = [view(1, Some(2), 4), view(2, Some(2), 5)];
        let dead_leader = [view(1, Some(3), 5), view(2, Some(3), 5)];
        let none_yet = [view(1, None, 1), view(2, None, 1), view(3, None, 1)];
        for statuses in [&minority[..], &two_leaders, &two_terms, &dead_leader, &none_yet, &[]] {
            assert!(agreed_leader(statuses, 3).is_err(), "{statuses:?}");
        }
    }

    #[test]
    fn node_ids_are_not_reused() {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = LocalCluster::prepare(LocalClusterOptions::new("dwell", 3, directory.path())).unwrap();
        cluster.remove_node(3).unwrap();
        assert_eq!(cluster.add_node().unwrap(), 4);
        cluster.remove_node(4).unwrap();
        assert_eq!(cluster.add_node().unwrap(), 5);
    }

    #[tokio::test]
    async fn a_node_that_fails_to_start_is_reported_with_its_log_and_the_others_are_killed() {
        let directory = tempfile::tempdir().unwrap();
        // This runs `sh server ...`, which prints an error and exits because there is no such script.
        let options = LocalClusterOptions::new("/bin/sh", 3, directory.path());
        let error = LocalCluster::start(options).await.unwrap_err();
        assert!(matches!(error, LocalClusterError::Exited { .. }), "{error}");
        assert!(error.to_string().contains("server"), "{error}");
    }

    #[tokio::test]
    async fn a_missing_binary_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let error = LocalCluster::start(LocalClusterOptions::new("/nonexistent/dwell", 1, directory.path())).await;
        assert!(error.unwrap_err().to_string().contains("/nonexistent/dwell"));
    }
}
