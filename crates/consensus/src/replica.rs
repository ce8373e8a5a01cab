//! A node's replica of a namespace's group: how it begins, beside the system group, and how it ends.
//!
//! It has the system group's connections, log, clock and cluster id. Its members have been told apart there, by version and by
//! cluster, so it asks them nothing.
//!
//! # To ensure correctness
//!
//! A node that has never voted in a group has acknowledged nothing in it, and may take part at once, as one may that was down since
//! the group began. One that has voted, and has no files of the group, had a replica before, which was moved away or damaged. It
//! begins behind a [`RecoveryGate`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_storage::state::StateStore;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use prometheus::Registry;

use crate::group::{Consistency, EffectSink, Group, GroupError, GroupOptions};
use crate::leadership::Tenure;
use crate::options::RaftOptions;
use crate::peer::PeerNetwork;
use crate::recovery::{self, RecoveryGate};
use crate::types::{GroupId, NodeAddress, NodeId};

/// How often something awaited is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a replica has of its own.
pub struct ReplicaOptions {
    /// The namespace's group.
    pub group_id: GroupId,
    /// Its state.
    pub state: StateStore,
    /// Elections, snapshots.
    pub raft: RaftOptions,
    /// Closed to elections until the replica has caught up.
    pub gate: RecoveryGate,
    /// Where the effects go.
    pub effects: Arc<dyn EffectSink>,
}

impl Group {
    /// Starts a replica of a namespace on the node of this group, the system group.
    pub fn start_replica<'a>(
        &'a self,
        options: ReplicaOptions,
        registry: &'a Registry,
    ) -> BoxFuture<'a, Result<Group, GroupError>> {
        let ReplicaOptions { group_id, state, raft, gate, effects } = options;
        let options = GroupOptions {
            node_id: self.node_id,
            group_id,
            logs: self.logs.clone(),
            state,
            network: PeerNetwork::new(self.links.clone(), group_id, self.node_id),
            raft,
            gate,
            clock: self.clock.clone(),
            effects,
            identity: self.identity.clone(),
        };
        Box::pin(async move {
            let group =
                Group::open(options, self.announcements.for_namespace(), self.reports.clone(), registry).await?;
            group.spawn(group.clone().keep_zones_new());
            Ok(group)
        })
    }

    /// Writes the first membership after `delay`, unless there is a log by then. Every founder does so with the same members;
    /// the one that does it first is likely to lead.
    pub fn found_after(&self, delay: Duration, founders: BTreeMap<NodeId, NodeAddress>) {
        let raft = self.raft.clone();
        self.spawn(async move {
            tokio::time::sleep(delay).await;
            match raft.initialize(founders).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => tracing::error!(%error, "the namespace's group was not founded"),
            }
        });
    }

    /// Resolves when this node has applied all that was committed when it was called, as far as its leader knows.
    pub async fn level(&self) {
        loop {
            let mut tenure = Tenure::current(&self.leadership);
            if !tenure.leadership().is_local {
                tokio::select! {
                    () = recovery::caught_up(&self.raft, &self.links, self.group_id, self.node_id) => return,
                    () = tenure.ended() => {}
                }
            } else if self.await_current(Consistency::Linearizable).await.is_ok() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until more is applied than up to `index`, and answers how far; none if the group has stopped.
    pub async fn applied_beyond(&self, index: u64) -> Option<u64> {
        let mut progress = self.raft.data_metrics();
        loop {
            let applied = progress.borrow_watched().last_applied.map_or(0, |applied| applied.index);
            if applied > index {
                return Some(applied);
            }
            progress.changed().await.ok()?;
        }
    }

    /// Runs a task until the group is stopped. What it logs names the group.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(tracing::Instrument::in_current_span(self.ended.clone().run_until_cancelled_owned(task)));
    }

    /// Stops Raft and the group's tasks. Nothing need be flushed: what was confirmed is in the log.
    pub async fn stop(&self) {
        self.ended.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop in order");
        }
    }

    /// The same, and waits until nobody has a clone of the group any more: then its files are closed.
    pub async fn close(self) {
        self.stop().await;
        let life = Arc::downgrade(&self.life);
        drop(self);
        while life.strong_count() > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
