//! One Raft group of a node: its stores, its Raft, its proposer and its timer service.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dwell_machine::{Effect, Machine, Released};
use dwell_storage::damage::DamageSignal;
use dwell_storage::log::GroupLogs;
use dwell_storage::state::{StateReader, StateStore};
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftLogStorage as _;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::announcements::{self, Announcements, Announcer};
use crate::blocking;
use crate::clock::ClusterClock;
use crate::founding::{self, Founding};
use crate::identity::ClusterIdentity;
use crate::leadership::{self, Leadership};
use crate::lifecycle::ReplicaStores;
use crate::log_store::LogStore;
use crate::membership;
use crate::options::{RaftOptions, raft_config};
use crate::peer::{PeerLinks, PeerNetwork};
use crate::proposer::Proposer;
use crate::recovery::RecoveryGate;
use crate::renewal::ZoneRenewal;
use crate::reports::Reports;
use crate::rest::{Activity, Rest};
use crate::shipments::Shipments;
use crate::state_machine::{ApplyObserver, DiskFullRetry, StateMachine};
use crate::timer::{self, TimerGate};
use crate::types::{DEFAULT_GROUP, GroupId, LogId, NodeAddress, NodeId, Raft};

/// How often it is looked whether Raft still runs.
const WATCH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// Takes the effects of committed entries; called in log order, right after they are readable, and expected
/// to return at once.
pub trait EffectSink: Send + Sync + 'static {
    /// `released`: scheduled messages that have just become ready.
    fn effects(&self, effects: Vec<Effect>, released: Vec<Released>);

    /// The whole state was replaced by a snapshot.
    fn replaced(&self) {}
}

/// What a group is started with.
pub struct GroupOptions {
    /// This node.
    pub node_id: NodeId,
    /// The group.
    pub group_id: GroupId,
    /// The node's logs.
    pub logs: Arc<dyn GroupLogs>,
    /// The group's log and state.
    pub stores: ReplicaStores,
    /// Reaches the other nodes.
    pub network: PeerNetwork,
    /// Elections, snapshots.
    pub raft: RaftOptions,
    /// What time it is.
    pub clock: ClusterClock,
    /// Where the effects go.
    pub effects: Arc<dyn EffectSink>,
    /// Delays timers and schedules while they must not fire.
    pub timer_gate: Option<Arc<dyn TimerGate>>,
    /// Which cluster the node's data is of.
    pub identity: ClusterIdentity,
}

/// Why a group did not start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// A store did not open.
    #[error("opening the group's stores failed: {0}")]
    Storage(#[from] io::Error),
    /// The options contradict each other.
    #[error("the Raft options are invalid: {0}")]
    Options(String),
    /// openraft gave up.
    #[error("starting Raft failed: {0}")]
    Raft(String),
    /// A metric is registered twice.
    #[error("registering a metric failed: {0}")]
    Metrics(#[from] prometheus::Error),
}

/// Why a read was not answered.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Only the leader can tell what is current.
    #[error("this node is not the leader")]
    NotLeader,
    /// Raft has stopped.
    #[error("the node is stopping: {0}")]
    Stopped(String),
}

/// A running group; cheap to clone.
#[derive(Clone)]
pub struct Group {
    /// This node's id.
    pub node_id: NodeId,
    /// This group's id.
    pub group_id: GroupId,
    /// openraft's handle, for status and the peer service.
    pub raft: Raft,
    /// The node's logs.
    pub(crate) logs: Arc<dyn GroupLogs>,
    /// Reaches the other members.
    pub(crate) links: PeerLinks,
    /// Where commands go in.
    pub proposer: Proposer,
    /// Reads stored messages.
    pub reader: StateReader,
    /// Who leads.
    pub leadership: watch::Receiver<Leadership>,
    /// Which cluster this is.
    pub identity: ClusterIdentity,
    /// What the members say of themselves.
    pub announcements: Announcements,
    /// What time it is.
    pub clock: ClusterClock,
    /// Whether it is being founded.
    pub founding: Founding,
    /// When Raft had read what there was.
    pub(crate) started: Instant,
    /// What the nodes say of the groups of namespaces.
    pub reports: Reports,
    /// Closed to elections while this node lacks what it had.
    pub gate: RecoveryGate,
    /// Whether its timers run.
    pub rest: Rest,
    pub(crate) log: LogStore,
    pub(crate) shipments: Shipments,
    pub(crate) disk_full: DiskFullRetry,
    pub(crate) zone_renewal: Arc<tokio::sync::Mutex<ZoneRenewal>>,
    /// Cancelled when it is stopped.
    pub(crate) ended: CancellationToken,
    /// Receives reports of corruption in the state and the snapshots.
    pub damage: DamageSignal,
}

/// A group as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The current term.
    pub term: u64,
    /// `None` while there is no leader. Never one that is no member, nor of another cluster.
    pub leader_id: Option<NodeId>,
    /// Index of the last entry in this node's log; 0 if it is empty, as for the others.
    pub last_log_index: u64,
    /// Index up to which the log is committed, as far as this node knows.
    pub committed_index: u64,
    /// Index up to which the log is applied here.
    pub applied_index: u64,
    /// Index of the last snapshot.
    pub snapshot_index: u64,
    /// Index up to which the log is purged.
    pub purged_index: u64,
    /// Members with their addresses, and whether they vote.
    pub members: Vec<(NodeId, NodeAddress, bool)>,
    /// Why Raft has stopped, if it has.
    pub failure: Option<String>,
}

/// How current a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Sees everything that was confirmed before the read began.
    Linearizable,
    /// Sees what this node has applied so far.
    Stale,
}

impl Group {
    /// Starts the system group: Raft over its stores and, on the leader, the timer service.
    ///
    /// `members` are the first membership, for a group that has none yet: the same list on every node, which are all needed then
    /// (see [`crate::founding`]). Empty: the node waits until it is made a member. `announcer` is what the node says of itself.
    pub fn start(
        options: GroupOptions,
        members: BTreeMap<NodeId, NodeAddress>,
        announcer: Announcer,
        registry: &Registry,
    ) -> BoxFuture<'_, Result<Group, GroupError>> {
        // Boxed, openraft's core is compiled with this crate, beside the server's, and not with each crate that awaits this.
        Box::pin(async move {
            let reports = Reports::new(options.identity.fresh());
            let group = Group::open(options, Announcements::default(), reports, Activity::default(), registry).await?;
            tokio::spawn(announcements::run(group.clone(), announcer));
            // A node that recovers is a member of a group that there is.
            if !group.gate.is_recovering() {
                founding::begin(&group, members).await?;
            }
            Ok(group)
        })
    }

    /// What all groups begin with.
    pub(crate) async fn open(
        options: GroupOptions,
        announcements: Announcements,
        reports: Reports,
        activity: Activity,
        registry: &Registry,
    ) -> Result<Group, GroupError> {
        let is_system = options.group_id == DEFAULT_GROUP;
        let (next_wake, next_wake_ms) = watch::channel(None);
        let (schedules_wait, any_in_line) = watch::channel(false);
        let clock = options.clock;
        let observer = Arc::new(Observer {
            next_wake,
            schedules_wait,
            effects: options.effects,
            clock: clock.clone(),
            of_namespace: (!is_system).then(|| announcements.clone()),
        });
        let ReplicaStores { log: mut log_store, state, gate } = options.stores;
        let (reader, damage) = (state.reader(), state.resources().damage().clone());
        let mut state_machine =
            StateMachine::open(state, observer, registry)?.owned_by(options.identity.clone(), options.group_id);
        state_machine.replay(&mut log_store).await?;
        // After a crash the flushed state may be ahead of this node's own log. openraft then drops that log, and
        // other nodes can be brought to where it ended by a snapshot only.
        let log = log_store.get_log_state().await?;
        if state_machine.reconcile(&log).await? {
            tracing::info!("made a snapshot of a state that was ahead of the log");
        }
        let mut config = raft_config(&options.raft).map_err(|error| GroupError::Options(error.to_string()))?;
        let is_recovering = gate.is_recovering();
        let (identity, shipments) = (options.identity, state_machine.shipments());
        if is_system && log.last_log_id.is_none() && !state_machine.has_applied() && !is_recovering {
            identity.began_empty();
        }
        let network = options.network.identified(identity.clone()).noting(shipments.clone());
        let disk_full = state_machine.disk_full.clone();
        let links = network.links().clone();
        config.enable_elect = !is_recovering;
        let raft = Raft::new(options.node_id, Arc::new(config), network, log_store.clone(), state_machine)
            .await
            .map_err(|error| GroupError::Raft(error.to_string()))?;
        let started = Instant::now();
        let rest = Rest::of(&raft, activity);
        let leadership = leadership::watch(&raft, &identity, rest.clone());
        let proposer = Proposer::start(raft.clone(), rest.clone(), clock.clone(), announcements.clone(), registry)?;
        let group = Group {
            node_id: options.node_id,
            group_id: options.group_id,
            raft: raft.clone(),
            logs: options.logs,
            links,
            proposer: proposer.clone(),
            reader,
            leadership: leadership.clone(),
            identity,
            announcements,
            clock: clock.clone(),
            founding: Founding::default(),
            started,
            reports,
            gate,
            rest,
            log: log_store,
            shipments,
            zone_renewal: Arc::default(),
            ended: disk_full.stopped.clone(),
            disk_full,
            damage,
        };
        group.spawn(timer::run(proposer.clone(), options.timer_gate.clone(), clock, next_wake_ms, leadership.clone()));
        group.spawn(timer::fire_schedules(proposer, options.timer_gate, any_in_line, leadership.clone()));
        group.spawn(membership::complete_changes(raft, leadership));
        Ok(group)
    }

    /// True for the group that keeps what belongs to the cluster, and `default`.
    pub fn is_system(&self) -> bool {
        self.group_id == DEFAULT_GROUP
    }

    /// Gives the memory that the group has for being fast to those that work.
    pub(crate) fn give_memory(&self) {
        self.log.tail_release().release();
        let group = self.clone();
        self.spawn(async move { drop(blocking::apart(move || group.reader.rest()).await) });
    }

    /// The group as this node sees it.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let membership = &metrics.membership_config;
        let voters: std::collections::BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_ours = |node_id: &NodeId| membership.get_node(node_id).is_some() && !self.identity.is_foreign(*node_id);
        GroupStatus {
            term: metrics.current_term,
            leader_id: metrics.current_leader.filter(is_ours),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(metrics.local_committed),
            applied_index: index(metrics.last_applied),
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            members: membership.nodes().map(|(id, address)| (*id, address.clone(), voters.contains(id))).collect(),
            failure: metrics.running_state.as_ref().err().map(ToString::to_string),
        }
    }

    /// Resolves when Raft has stopped, and says why: its storage failed, or it panicked, of which the status says nothing.
    pub async fn stopped(&self) -> String {
        loop {
            if let Err(failure) = self.raft.with_raft_state(|_| ()).await {
                return failure.to_string();
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// Reads from the machine in memory.
    pub async fn read<V: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Machine) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        self.await_current(consistency).await?;
        self.raft
            .with_state_machine(|state_machine: &mut StateMachine| {
                let value = read(state_machine.machine());
                Box::pin(async move { value })
            })
            .await
            .map_err(|error| ReadError::Stopped(error.to_string()))
    }

    /// Reads from the machine and its rows, both as of the same entry. No entry is applied meanwhile, so it must
    /// be a bounded number of rows.
    pub async fn read_rows<V: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Machine, &StateStore) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        self.await_current(consistency).await?;
        self.raft
            .with_state_machine(|state_machine: &mut StateMachine| {
                let value = state_machine.read_rows(read);
                Box::pin(async move { value })
            })
            .await
            .map_err(|error| ReadError::Stopped(error.to_string()))
    }

    /// See [`dwell_machine::Machine::ready_since`], by what this node has applied.
    pub async fn ready_since(&self, limit: usize) -> Result<Vec<(String, u64)>, ReadError> {
        let read = self.raft.with_state_machine(move |state_machine: &mut StateMachine| {
            let value = state_machine.ready_since(limit);
            Box::pin(async move { value })
        });
        let read = read.await.map_err(|error| ReadError::Stopped(error.to_string()))?;
        read.map_err(|error| ReadError::Stopped(error.to_string()))
    }

    /// Waits until a read on this node is as current as asked for.
    pub(crate) async fn await_current(&self, consistency: Consistency) -> Result<(), ReadError> {
        if consistency == Consistency::Linearizable {
            // ReadIndex, never a lease: a deposed leader finds out before it answers.
            let linearizer =
                self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|_| ReadError::NotLeader)?;
            linearizer.await_ready(&self.raft).await.map_err(|error| ReadError::Stopped(error.to_string()))?;
        }
        Ok(())
    }
}

struct Observer {
    next_wake: watch::Sender<Option<u64>>,
    schedules_wait: watch::Sender<bool>,
    effects: Arc<dyn EffectSink>,
    clock: ClusterClock,
    /// A namespace has no rounds of announcements in which its format would be looked at.
    of_namespace: Option<Announcements>,
}

impl Observer {
    fn look_at(&self, machine: &Machine) {
        match &self.of_namespace {
            None => self.clock.applied(machine.now_ms(), machine.time_settings()),
            Some(announcements) => {
                self.clock.applied_in_namespace(machine.now_ms(), machine.time_settings());
                announcements.record_applied(machine.command_format_applied());
            }
        }
        let next_wake_ms = machine.next_wake_ms();
        self.next_wake.send_if_modified(|current| std::mem::replace(current, next_wake_ms) != next_wake_ms);
        let any_in_line = machine.has_schedules_in_line();
        self.schedules_wait.send_if_modified(|current| std::mem::replace(current, any_in_line) != any_in_line);
    }
}

impl ApplyObserver for Observer {
    fn applied(&self, effects: Vec<Effect>, released: Vec<Released>, machine: &Machine) {
        if !effects.is_empty() || !released.is_empty() {
            self.effects.effects(effects, released);
        }
        self.look_at(machine);
    }

    fn replaced(&self, machine: &Machine) {
        self.effects.replaced();
        self.look_at(machine);
    }
}
