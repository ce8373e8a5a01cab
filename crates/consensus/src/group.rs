//! Starts and stops a Raft replica, and wires its components together. The components do not depend on [`Group`].
//!
//! Namespace replicas share their connections, log, clock, cluster ID, peer information and prefetch threads with the
//! system group.

mod observer;
mod options;

use std::collections::BTreeMap;
use std::sync::Arc;

use dwell_machine::Machine;
use dwell_storage::corruption::CorruptionSignal;
use dwell_storage::log::GroupLogs;
use dwell_storage::state::StateReader;
use futures::future::BoxFuture;
use openraft::storage::RaftLogStorage as _;
use prometheus::Registry;
use tokio::sync::watch;

pub use self::observer::EffectSink;
use self::observer::Observer;
pub use self::options::{GroupError, GroupOptions, ReplicaOptions};
use crate::clock::ClusterClock;
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::catalog_sync::{CatalogSync, Reload, SystemReplica};
use crate::cluster::monitor::ClusterMonitor;
use crate::cluster::namespace_bootstrap::{hold_first_election, write_first_membership};
use crate::identity::ClusterIdentity;
use crate::leader::members::MemberView;
use crate::leader::membership::{self, MembershipChanges};
use crate::leader::timer;
use crate::leader::transfer::LeadershipTransfer;
use crate::leader::tzdb_update::TzdbUpdater;
use crate::peer::announcements::Announcements;
use crate::peer::announcer::Announcer;
use crate::peer::member_health::MemberHealth;
use crate::peer::reports::Reports;
use crate::peer::{PeerNetwork, report_poller};
use crate::prefetch::{PrefetchPool, Prefetcher};
use crate::proposer::{Introduction, Pipeline, Proposer};
pub use crate::raft::error::ReadError;
use crate::raft::handle::{self, Raft, with_raft_state};
use crate::raft::leader_lease::LeaderLease;
use crate::raft::leadership::{self, Leadership};
use crate::raft::log_retention::LogRetention;
use crate::raft::log_store::LogStore;
use crate::raft::options::raft_config;
use crate::raft::progress::Progress;
use crate::raft::purges::Purges;
pub use crate::raft::reads::Consistency;
use crate::raft::reads::Reads;
use crate::raft::state_machine::{DiskFullRetry, StateMachine};
pub use crate::raft::status::GroupStatus;
use crate::raft::timers::{Activity, RaftTimers, TimerMode};
use crate::replica::hibernation::Hibernation;
use crate::replica::lifecycle::ReplicaStores;
use crate::replica::recovery::Recovery;
use crate::replica::snapshots::Snapshots;
use crate::runtime::tasks::TaskScope;
use crate::types::{DEFAULT_GROUP, FairnessKey, GroupId, NodeAddress, NodeId};

/// The interval at which [`Group::stopped`] polls Raft.
const WATCH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// This node's running replica of a Raft group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    /// This node's ID.
    pub node_id: NodeId,
    /// The group's ID.
    pub group_id: GroupId,
    /// The handle for proposing commands.
    pub proposer: Proposer,
    /// The reader for stored messages, usable from any thread.
    pub reader: StateReader,
    /// The current leader.
    pub leadership: watch::Receiver<Leadership>,
    /// The cluster that this node belongs to.
    pub identity: ClusterIdentity,
    /// The clock that provides cluster time.
    pub clock: ClusterClock,
    /// The versions and states that the nodes have announced.
    pub announcements: Announcements,
    /// The status reports for Raft groups, published by each group's leader.
    pub reports: Reports,
    inner: Arc<Components>,
}

struct Components {
    tasks: TaskScope,
    logs: Arc<dyn GroupLogs>,
    network: PeerNetwork,
    log: LogStore,
    raft: Raft,
    reads: Reads,
    prefetch_pool: PrefetchPool,
    progress: Progress,
    health: MemberHealth,
    membership: MembershipChanges,
    transfer: LeadershipTransfer,
    tzdb: TzdbUpdater,
    snapshots: Snapshots,
    purges: Purges,
    recovery: Recovery,
    hibernation: Hibernation,
    bootstrap: Bootstrap,
    corruption: CorruptionSignal,
}

impl Group {
    /// Starts the system Raft group, including the timer service that runs while this node is the leader.
    ///
    /// `members` is the initial membership, which is used only if the group has no membership yet. The list must be
    /// identical on every node, and all listed nodes must take part in the bootstrap (see
    /// [`crate::cluster::bootstrap`]). If the list is empty, the node waits to be added to a cluster. `announcer`
    /// provides the version and state that this node reports to its peers.
    pub fn start(
        options: GroupOptions,
        members: BTreeMap<NodeId, NodeAddress>,
        announcer: Announcer,
        registry: &Registry,
    ) -> BoxFuture<'_, Result<Group, GroupError>> {
        // Box the future to reduce build time. openraft's generic code is then compiled once in this crate, in parallel
        // with the server crate, instead of in every crate that awaits this future.
        Box::pin(async move {
            let reports = Reports::new(options.node_id, options.identity.fresh());
            let pool = PrefetchPool::default();
            let group =
                Group::open(options, Announcements::default(), reports, Activity::default(), pool, registry).await?;
            let Components { raft, network, tzdb, tasks, .. } = &*group.inner;
            let Group { clock, announcements, proposer, leadership, .. } = group.clone();
            let monitor = ClusterMonitor::new(
                raft.clone(),
                network.clone(),
                clock,
                announcer,
                announcements,
                proposer,
                tzdb.clone(),
            );
            tasks.spawn(monitor.run(leadership));
            // A recovering node belongs to an existing cluster, so it must not bootstrap a new one.
            if !group.recovery().gate().is_recovering() {
                group.bootstrap().start(tasks, members).await.map_err(|error| GroupError::Raft(error.to_string()))?;
            }
            Ok(group)
        })
    }

    /// Starts a namespace replica that shares the system group's resources. Must be called on the system group. The
    /// replica's timers do not run until [`Hibernation`] starts them.
    pub fn start_replica<'a>(
        &'a self,
        options: ReplicaOptions,
        registry: &'a Registry,
    ) -> BoxFuture<'a, Result<Group, GroupError>> {
        let ReplicaOptions { group_id, stores, raft, bootstrap_nodes, clock, effects, timer_gate, partition } = options;
        let log = stores.log.clone();
        let may_bootstrap =
            !stores.gate.is_recovering() && bootstrap_nodes.iter().any(|(node_id, _)| *node_id == self.node_id);
        let options = GroupOptions {
            node_id: self.node_id,
            group_id,
            logs: self.inner.logs.clone(),
            stores,
            network: PeerNetwork::new(self.inner.network.links().clone(), group_id, self.node_id)
                .throttled(raft.move_bytes_per_second),
            raft,
            clock,
            effects,
            timer_gate,
            partition,
            identity: self.identity.clone(),
        };
        Box::pin(async move {
            let bootstraps = may_bootstrap && write_first_membership(log, &bootstrap_nodes).await?;
            let announcements = self.announcements.for_namespace();
            let activity = self.hibernation().timers().activity().clone();
            let pool = self.inner.prefetch_pool.clone();
            let group = Group::open(options, announcements, self.reports.clone(), activity, pool, registry).await?;
            group.hibernation().timers().set(TimerMode::Waiting);
            if bootstraps {
                let is_first = bootstrap_nodes.first().is_some_and(|(node_id, _)| *node_id == self.node_id);
                let gate = group.recovery().gate().clone();
                hold_first_election(group.raft().clone(), gate, &group.inner.tasks, is_first, bootstrap_nodes.len());
            }
            group.spawn(group.tzdb().clone().run(group.recovery().clone()));
            Ok(group)
        })
    }

    /// Replays the log, starts Raft, and connects the components.
    async fn open(
        options: GroupOptions,
        announcements: Announcements,
        reports: Reports,
        activity: Activity,
        prefetch_pool: PrefetchPool,
        registry: &Registry,
    ) -> Result<Group, GroupError> {
        let is_system = options.group_id == DEFAULT_GROUP;
        let (next_wake, next_wake_ms) = watch::channel(None);
        let (schedules_pending, any_pending) = watch::channel(false);
        let clock = options.clock;
        let observer = Arc::new(Observer {
            next_wake,
            schedules_pending,
            effects: options.effects,
            clock: clock.clone(),
            namespace_announcements: (!is_system).then(|| announcements.clone()),
        });
        let ReplicaStores { mut log, state, gate } = options.stores;
        let reader = state.reader();
        let corruption = state.resources().corruption().clone();
        let tasks = TaskScope::default();
        let retention = LogRetention::default();
        let disk_full = DiskFullRetry::new(tasks.clone());
        let prefetcher = Prefetcher::new(prefetch_pool.clone(), &state);
        let mut state_machine = StateMachine::open(state, observer, registry)?
            .owned_by(options.identity.clone(), options.group_id)
            .with_log(log.clone())
            .with_prefetch_pool(prefetch_pool.clone())
            .with_snapshot_policy(retention.clone(), disk_full.clone());
        if clock.manual().is_some() {
            state_machine.keep_idle_producers();
        }
        state_machine.replay(&mut log).await?;
        // After a crash, the state store may be ahead of the local Raft log. openraft then discards the log, so a
        // snapshot is needed for other nodes to catch up.
        let log_state = log.get_log_state().await?;
        if state_machine.reconcile(&log_state).await? {
            tracing::info!("created a snapshot because the state store was ahead of the Raft log");
        }
        let mut config = raft_config(&options.raft).map_err(|error| GroupError::Options(error.to_string()))?;
        let is_recovering = gate.is_recovering();
        let GroupOptions { node_id, group_id, identity, logs, timer_gate, partition, .. } = options;
        if is_system && log.is_unused() && !state_machine.has_applied() && !is_recovering {
            identity.began_empty();
        }
        let network = options
            .network
            .identified(identity.clone())
            .with_log_retention(retention.clone())
            .with_accepted_loss(gate.accepted_loss().clone());
        config.enable_elect = !is_recovering;
        let built_snapshots = state_machine.built_snapshots();
        let raft = handle::start(node_id, Arc::new(config), network.clone(), log.clone(), state_machine)
            .await
            .map_err(|error| GroupError::Raft(error.to_string()))?;
        network.report_progress(&raft);

        let timers = RaftTimers::new(&raft, gate.clone(), activity);
        let leadership = leadership::watch(&raft, &identity, timers.clone());
        let proposer = Proposer::start(
            raft.clone(),
            timers.clone(),
            clock.clone(),
            announcements.clone(),
            Introduction { accepted_loss: gate.accepted_loss().clone(), partition },
            network.apply_lag().clone(),
            registry,
        )?;
        tasks.spawn(timer::run(proposer.clone(), timer_gate.clone(), clock.clone(), next_wake_ms, leadership.clone()));
        tasks.spawn(timer::fire_schedules(proposer.clone(), timer_gate, any_pending, leadership.clone()));
        tasks.spawn(membership::complete_changes(raft.clone(), leadership.clone()));

        let reads = Reads::new(raft.clone(), prefetcher);
        let purges = Purges::new(raft.clone(), built_snapshots, &options.raft);
        tasks.spawn(purges.clone().run());
        let view = MemberView::new(raft.clone(), leadership.clone(), timers.clone());
        let health = MemberHealth::new(
            raft.clone(),
            network.clone(),
            leadership.clone(),
            timers.clone(),
            announcements.clone(),
            reports.clone(),
        );
        let transfer = LeadershipTransfer::new(
            raft.clone(),
            network.clone(),
            leadership.clone(),
            view.clone(),
            health.clone(),
            proposer.clone(),
        );
        tasks.spawn(transfer.clone().yield_when_elected_behind());
        let inner = Arc::new(Components {
            progress: Progress::new(raft.clone()),
            membership: MembershipChanges::new(
                raft.clone(),
                leadership.clone(),
                view,
                health.clone(),
                transfer.clone(),
                identity.clone(),
            ),
            tzdb: TzdbUpdater::new(leadership.clone(), reads.clone(), proposer.clone()),
            snapshots: Snapshots::new(raft.clone(), purges.clone(), retention, disk_full),
            purges,
            recovery: Recovery::new(
                raft.clone(),
                network.clone(),
                leadership.clone(),
                reads.clone(),
                log.clone(),
                gate,
            ),
            hibernation: Hibernation::new(
                group_id,
                raft.clone(),
                leadership.clone(),
                timers,
                log.clone(),
                reader.clone(),
                tasks.clone(),
            ),
            bootstrap: Bootstrap::new(raft.clone(), network.clone(), announcements.clone()),
            tasks,
            logs,
            network,
            log,
            raft,
            reads,
            prefetch_pool,
            health,
            transfer,
            corruption,
        });
        Ok(Group { node_id, group_id, proposer, reader, leadership, identity, clock, announcements, reports, inner })
    }

    /// Starts tracking this node's copy of the catalog. Call this only on the system group.
    pub fn sync_catalog(&self, reload: Reload) -> CatalogSync {
        let Components { raft, log, network, recovery, health, .. } = &*self.inner;
        let system = SystemReplica {
            raft: raft.clone(),
            log: log.clone(),
            network: network.clone(),
            recovery: recovery.clone(),
            health: health.clone(),
            proposer: self.proposer.clone(),
            leadership: self.leadership.clone(),
            reports: self.reports.clone(),
        };
        let sync = CatalogSync::new(system, reload);
        self.spawn(sync.clone().start());
        self.spawn(sync.clone().monitor());
        sync
    }

    /// Polls the other members for their status reports. Runs until the future is dropped or the group stops. Call
    /// this only on the system group.
    pub async fn poll_reports(&self) {
        report_poller::run(self.raft(), &self.inner.network, &self.reports).await;
    }

    /// Returns the underlying openraft handle.
    pub fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    pub(crate) fn network(&self) -> &PeerNetwork {
        &self.inner.network
    }

    /// Returns a handle for reading from the replicated state machine.
    pub fn reads(&self) -> &Reads {
        &self.inner.reads
    }

    /// Returns a new pipeline for the commands of the user that `key` identifies.
    pub fn pipeline(&self, key: FairnessKey) -> Pipeline {
        Pipeline::new(self.proposer.clone(), self.reads().clone(), self.inner.tasks.clone(), key)
    }

    /// Returns this replica's progress in applying the Raft log.
    pub fn progress(&self) -> &Progress {
        &self.inner.progress
    }

    /// Returns the health of the members.
    pub fn health(&self) -> &MemberHealth {
        &self.inner.health
    }

    /// Returns the interface for adding and removing members.
    pub fn membership(&self) -> &MembershipChanges {
        &self.inner.membership
    }

    /// Returns the interface for leadership transfer.
    pub fn transfer(&self) -> &LeadershipTransfer {
        &self.inner.transfer
    }

    /// Returns the time zone database updater.
    pub fn tzdb(&self) -> &TzdbUpdater {
        &self.inner.tzdb
    }

    /// Returns the interface for on-demand snapshots.
    pub fn snapshots(&self) -> &Snapshots {
        &self.inner.snapshots
    }

    /// Returns the interface for purging the log.
    pub fn purges(&self) -> &Purges {
        &self.inner.purges
    }

    /// Returns the interface for catching up with the leader.
    pub fn recovery(&self) -> &Recovery {
        &self.inner.recovery
    }

    /// Returns the replica's hibernation state. Only namespace replicas hibernate when idle.
    pub fn hibernation(&self) -> &Hibernation {
        &self.inner.hibernation
    }

    /// Returns the cluster bootstrap state. Only the system group performs bootstrapping.
    pub fn bootstrap(&self) -> &Bootstrap {
        &self.inner.bootstrap
    }

    /// Returns the signal that is raised when the state store or a snapshot is found to be corrupt.
    pub fn corruption(&self) -> &CorruptionSignal {
        &self.inner.corruption
    }

    /// Returns this replica's Raft log.
    pub fn log(&self) -> &LogStore {
        &self.inner.log
    }

    /// Returns the Raft logs of all groups on this node.
    pub fn logs(&self) -> &dyn GroupLogs {
        &*self.inner.logs
    }

    /// Returns the leader lease of the current term.
    pub fn leader_lease(&self) -> LeaderLease {
        LeaderLease::new(self.raft().clone(), self.leadership.borrow().term)
    }

    /// Returns the status of the group as this node sees it.
    pub fn status(&self) -> GroupStatus {
        GroupStatus::new(self.raft(), &self.identity)
    }

    /// Shorthand for [`Reads::read`].
    pub async fn read<V: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Machine) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        self.reads().read(consistency, read).await
    }

    /// Runs a task until the group stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.tasks.spawn(task);
    }

    /// Spawns a task that serves a client. When the group stops, the task gets a grace period to notify the client. The
    /// period is short so that a stalled client cannot keep the group's files open.
    pub fn spawn_serving(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.tasks.spawn_with_grace(task);
    }

    /// Stops Raft and the group's tasks. No flush is needed, because every confirmed write is already in the log.
    pub async fn stop(&self) {
        self.inner.tasks.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }

    /// Stops the group and waits until its files are closed. This also waits for background work that continues after
    /// Raft stops, such as creating a snapshot or computing a digest.
    pub async fn close(self) {
        self.stop().await;
        let files = self.inner.corruption.clone();
        drop(self);
        files.released().await;
    }

    /// Returns whether this is the system group, which holds the catalog and the namespace `default`.
    pub fn is_system(&self) -> bool {
        self.group_id == DEFAULT_GROUP
    }

    /// Waits until Raft stops and returns the reason, such as a storage failure or a panic. Use this method to detect
    /// panics, because they do not appear in the group's status.
    pub async fn stopped(&self) -> String {
        loop {
            if let Err(failure) = with_raft_state(self.raft(), |_| ()).await {
                return failure.to_string();
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }
}
