//! Replica startup options and errors.

use std::io;
use std::sync::Arc;

use dwell_machine::Partition;

use dwell_storage::log::GroupLogs;

use super::observer::EffectSink;
use crate::clock::ClusterClock;
use crate::identity::ClusterIdentity;
use crate::leader::timer::TimerGate;
use crate::peer::PeerNetwork;
use crate::raft::options::RaftOptions;
use crate::replica::lifecycle::ReplicaStores;
use crate::types::{GroupId, NodeAddress, NodeId};

/// Options for starting the system group.
pub struct GroupOptions {
    /// This node's ID.
    pub node_id: NodeId,
    /// The group's ID.
    pub group_id: GroupId,
    /// The Raft logs of all groups on this node.
    pub logs: Arc<dyn GroupLogs>,
    /// The group's Raft log and state store.
    pub stores: ReplicaStores,
    /// The connections to the other nodes.
    pub network: PeerNetwork,
    /// The election and snapshot settings.
    pub raft: RaftOptions,
    /// The source of cluster time.
    pub clock: ClusterClock,
    /// The receiver for the effects of committed entries.
    pub effects: Arc<dyn EffectSink>,
    /// An optional gate that can temporarily prevent timers and schedules from firing.
    pub timer_gate: Option<Arc<dyn TimerGate>>,
    /// The partition that the group is, if it is one.
    pub partition: Option<Partition>,
    /// The cluster that the node's data belongs to.
    pub identity: ClusterIdentity,
}

/// The options that a namespace's replica does not inherit from the system group.
pub struct ReplicaOptions {
    /// The ID of the namespace's group.
    pub group_id: GroupId,
    /// The replica's Raft log and state store.
    pub stores: ReplicaStores,
    /// The election and snapshot settings.
    pub raft: RaftOptions,
    /// The initial members, starting with the designated leader. The list must be the same on every node. It is empty
    /// if the membership has changed since the group was bootstrapped.
    pub bootstrap_nodes: Vec<(NodeId, NodeAddress)>,
    /// The namespace's clock. See [`ClusterClock::for_namespace`].
    pub clock: ClusterClock,
    /// The receiver for the effects of committed entries.
    pub effects: Arc<dyn EffectSink>,
    /// An optional gate that can temporarily prevent timers and schedules from firing.
    pub timer_gate: Option<Arc<dyn TimerGate>>,
    /// The partition that the group is, if it is one.
    pub partition: Option<Partition>,
}

/// An error returned when a Raft group fails to start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// A store could not be opened.
    #[error("failed to open the Raft group's storage: {0}")]
    Storage(#[from] io::Error),
    /// The options contradict each other.
    #[error("the Raft options are invalid: {0}")]
    Options(String),
    /// openraft failed to start.
    #[error("failed to start Raft: {0}")]
    Raft(String),
    /// A metric was registered twice.
    #[error("failed to register a metric: {0}")]
    Metrics(#[from] prometheus::Error),
}
