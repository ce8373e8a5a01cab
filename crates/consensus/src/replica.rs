//! A node's replica of a namespace's group: how it begins, beside the system group, and how it ends.
//!
//! It has the system group's connections, log, clock and cluster id. Its members have been told apart there, by version and by
//! cluster, so it asks them nothing.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, Membership, RaftLogReader as _};
use prometheus::Registry;
use tracing::Instrument as _;

use crate::group::{Consistency, EffectSink, Group, GroupError, GroupOptions};
use crate::leadership::Tenure;
use crate::lifecycle::ReplicaStores;
use crate::log_store::LogStore;
use crate::options::RaftOptions;
use crate::peer::PeerNetwork;
use crate::recovery;
use crate::rest::Timers;
use crate::timer::TimerGate;
use crate::types::{Entry, GroupId, LogId, NodeAddress, NodeId};

/// How often something awaited is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the founder that is to lead leaves the others to start, before it asks for their votes.
const FIRST_FOUNDER_DELAY: Duration = Duration::from_millis(50);
/// How long they wait for it.
const FOUNDER_DELAY: Duration = Duration::from_secs(2);
/// How long streams go on after their group was stopped.
const FAREWELL_TIME: Duration = Duration::from_secs(2);

/// What a replica has of its own.
pub struct ReplicaOptions {
    /// The namespace's group.
    pub group_id: GroupId,
    /// Its log and state.
    pub stores: ReplicaStores,
    /// Elections, snapshots.
    pub raft: RaftOptions,
    /// The first members, the same on all of them; the first one is to lead. Empty if the group has had others since.
    pub founders: Vec<(NodeId, NodeAddress)>,
    /// Where the effects go.
    pub effects: Arc<dyn EffectSink>,
    /// Delays timers and schedules while they must not fire.
    pub timer_gate: Option<Arc<dyn TimerGate>>,
}

impl Group {
    /// Starts a replica of a namespace on the node of this group, the system group. Its timers stand: see [`crate::resting`].
    pub fn start_replica<'a>(
        &'a self,
        options: ReplicaOptions,
        registry: &'a Registry,
    ) -> BoxFuture<'a, Result<Group, GroupError>> {
        let ReplicaOptions { group_id, stores, raft, founders, effects, timer_gate } = options;
        let log = stores.log.clone();
        let may_found = !stores.gate.is_recovering() && founders.iter().any(|(node_id, _)| *node_id == self.node_id);
        let options = GroupOptions {
            node_id: self.node_id,
            group_id,
            logs: self.logs.clone(),
            stores,
            network: PeerNetwork::new(self.links.clone(), group_id, self.node_id).throttled(raft.move_bytes_per_second),
            raft,
            clock: self.clock.clone(),
            effects,
            timer_gate,
            identity: self.identity.clone(),
        };
        Box::pin(async move {
            let founds = may_found && found(log, &founders).await?;
            let (announcements, activity) = (self.announcements.for_namespace(), self.rest.activity().clone());
            let group = Group::open(options, announcements, self.reports.clone(), activity, registry).await?;
            group.rest.set(Timers::Waiting);
            if founds {
                group.hold_first_election(founders.first().is_some_and(|(node_id, _)| *node_id == self.node_id));
            }
            group.spawn(group.clone().keep_zones_new());
            Ok(group)
        })
    }

    /// Has the founder that is to lead stand for election, and the others wait for it.
    fn hold_first_election(&self, is_first: bool) {
        let raft = self.raft.clone();
        raft.runtime_config().elect(false);
        self.spawn(async move {
            tokio::time::sleep(if is_first { FIRST_FOUNDER_DELAY } else { FOUNDER_DELAY }).await;
            raft.runtime_config().elect(true);
            if is_first && let Err(error) = raft.trigger().elect(true).await {
                tracing::debug!(%error, "the group has stopped before its first election");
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

    /// Waits until a [recovering](crate::recovery) replica has caught up, records that durably, and lets it vote.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn finish_recovery(&self) -> io::Result<()> {
        self.level().await;
        self.log.mark_complete().await?;
        self.gate.end(&self.raft);
        Ok(())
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

    /// Runs a task until the group is stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Or the block below would have room for it twice: as what it has captured, and as what it waits for.
        let (ended, task) = (self.ended.clone(), Box::pin(task));
        let running = async move {
            tokio::select! {
                // First: the task is not to take the end of Raft for a failure.
                biased;
                () = ended.cancelled() => {}
                () = task => {}
            }
        };
        tokio::spawn(running.in_current_span());
    }

    /// Runs a task that serves a client. When the group is stopped it has a moment to say so: a client that does not read is not
    /// to keep the group's files.
    pub fn spawn_serving(&self, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.ended.clone();
        tokio::spawn(async move {
            let mut task = std::pin::pin!(task);
            if ended.run_until_cancelled(&mut task).await.is_none() {
                let _ = tokio::time::timeout(FAREWELL_TIME, task).await;
            }
        });
    }

    /// Stops Raft and the group's tasks. Nothing need be flushed: what was confirmed is in the log.
    pub async fn stop(&self) {
        self.ended.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop in order");
        }
    }

    /// Stops the group and waits until its files are closed. That includes work that outlives Raft on other threads,
    /// such as a snapshot or a digest in progress.
    pub async fn close(self) {
        self.stop().await;
        let files = self.damage.clone();
        drop(self);
        files.released().await;
    }
}

/// Writes the first membership to a log that has nothing, not even a vote. True if it did.
///
/// Not by openraft's `initialize`, which writes another entry on each founder and begins an election on each, so that the highest
/// id would lead all groups; and which a founder cannot call any more once it has granted a vote.
async fn found(mut log: LogStore, founders: &[(NodeId, NodeAddress)]) -> io::Result<bool> {
    if log.get_log_state().await?.last_log_id.is_some() || log.read_vote().await?.is_some() {
        return Ok(false);
    }
    let membership = Membership::from(BTreeMap::from_iter(founders.iter().cloned()));
    let log_id = LogId::new(LeaderId { term: 0, node_id: 0 }, 0);
    log.blocking_append([Entry { log_id, payload: EntryPayload::Membership(membership) }]).await?;
    Ok(true)
}
