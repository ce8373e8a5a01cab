//! Membership changes and namespace operations, generated from the simulation's random seed.

use std::fmt;
use std::time::Duration;

use anyhow::Context as _;
use dwell_checker::history::Recorder;
use dwell_client::{Client, Error};
use dwell_jepsen::workload::namespaces::{Operation, drain_and_remove};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::node::member;

/// The timeout for one attempt at a reconfiguration while faults are active.
const ATTEMPT: Duration = Duration::from_secs(4);
/// The timeout for completing a reconfiguration after all faults have healed.
const COMPLETION: Duration = Duration::from_secs(60);
/// The maximum number of namespace operations in a run.
const OPERATIONS_MAX: u32 = 7;

/// A kind of cluster reconfiguration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// Adds the node to the cluster.
    Add(u64),
    /// Removes the node from the cluster.
    Remove(u64),
    /// Transfers leadership to another node.
    Transfer,
    /// Drains the node, then removes it from the cluster.
    Retire(u64),
    /// Moves, creates or deletes namespaces.
    Operate(Operation),
}

/// A scheduled reconfiguration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// The time at which the change is first attempted, relative to the start of fault injection.
    pub at: Duration,
    /// The change to make.
    pub kind: ChangeKind,
}

/// The reconfigurations planned for a run, in chronological order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes(pub Vec<Change>);

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.3} s: {:?}", self.at.as_secs_f64(), self.kind)
    }
}

impl Changes {
    /// Generates random membership and leadership changes for a cluster with `nodes` members and one spare node.
    pub fn draw(random: &mut StdRng, nodes: u64, duration: Duration) -> Changes {
        let mut kinds = Vec::new();
        if random.random_bool(0.3) {
            kinds.push(ChangeKind::Add(nodes + 1));
            if random.random_bool(0.6) {
                kinds.push(ChangeKind::Remove(random.random_range(1..=nodes)));
            }
        } else if nodes > 3 && random.random_bool(0.3) {
            kinds.push(ChangeKind::Remove(random.random_range(1..=nodes)));
        }
        if random.random_bool(0.2) {
            kinds.push(ChangeKind::Transfer);
        }
        let mut at = Duration::ZERO;
        let changes = kinds.into_iter().map(|kind| {
            at += duration.mul_f64(random.random_range(0.1..0.4));
            Change { at, kind }
        });
        Changes(changes.collect())
    }

    /// Changes each planned node removal to drain the node first. Draining is required in a cluster with namespaces.
    pub fn with_drains(mut self) -> Changes {
        for change in &mut self.0 {
            if let ChangeKind::Remove(id) = change.kind {
                change.kind = ChangeKind::Retire(id);
            }
        }
        self
    }

    /// Generates random namespace operations for a cluster with `nodes` members.
    pub fn draw_operations(random: &mut StdRng, nodes: u64, duration: Duration) -> Changes {
        let members: Vec<u64> = (1..=nodes).collect();
        let mut changes = Vec::new();
        for _ in 0..random.random_range(0..=OPERATIONS_MAX) {
            let at = duration.mul_f64(random.random_range(0.0..0.9));
            changes.push(Change { at, kind: ChangeKind::Operate(Operation::draw(random, &members)) });
        }
        changes.sort_by_key(|change| change.at);
        Changes(changes)
    }

    /// Returns the number of nodes that these changes add.
    pub fn added(&self) -> u64 {
        self.0.iter().filter(|change| matches!(change.kind, ChangeKind::Add(_))).count() as u64
    }

    /// Returns the smallest size that the cluster can reach during these changes. `nodes` is its initial size.
    pub fn members_min(&self, nodes: u64) -> u64 {
        let removes = |change: &&Change| matches!(change.kind, ChangeKind::Remove(_) | ChangeKind::Retire(_));
        let removed = self.0.iter().filter(removes).count() as u64;
        // Ignore added nodes. Even if an addition is scheduled before a removal, the removal may complete first.
        nodes - removed.min(nodes)
    }

    /// Attempts each change at its scheduled time. Returns the changes that failed or whose outcome is unknown.
    pub async fn execute(&self, client: &Client, recorder: &Recorder) -> Vec<Change> {
        let begin = Instant::now();
        let mut left = Vec::new();
        for change in &self.0 {
            sleep_until(begin + change.at).await;
            let name = format!("{:?}", change.kind);
            let fault = if matches!(change.kind, ChangeKind::Operate(_)) { "moves" } else { "membership" };
            recorder.fault_started(fault, name.clone(), Vec::<String>::new());
            let done = timeout(ATTEMPT, change.attempt(client)).await;
            if !matches!(done, Ok(Ok(()))) {
                left.push(*change);
            }
            recorder.fault_stopped(fault, name);
        }
        left
    }
}

impl Change {
    async fn attempt(&self, client: &Client) -> Result<(), Error> {
        match self.kind {
            ChangeKind::Add(id) => {
                let node = member(id);
                client.add_member(id, node.peer_address, node.client_address, ATTEMPT / 2).await.map(drop)
            }
            ChangeKind::Remove(id) => client.remove_member(id).await.map(drop),
            ChangeKind::Transfer => client.transfer_leader(None).await.map(drop),
            ChangeKind::Retire(id) => drain_and_remove(client, id).await,
            ChangeKind::Operate(operation) => operation.attempt(client).await,
        }
    }

    /// Retries the change until it succeeds. Call this after all faults have healed.
    ///
    /// # Errors
    /// Fails if the change does not complete in time.
    pub async fn complete(&self, client: &Client) -> anyhow::Result<()> {
        if self.kind == ChangeKind::Transfer {
            return Ok(());
        }
        let deadline = Instant::now() + COMPLETION;
        loop {
            match timeout(COMPLETION, self.attempt(client)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if Instant::now() >= deadline => {
                    return Err(error).with_context(|| format!("{:?} failed after all faults healed", self.kind));
                }
                Ok(Err(_)) => sleep(Duration::from_millis(200)).await,
                Err(_) => anyhow::bail!("{:?} timed out after all faults healed", self.kind),
            }
        }
    }
}
