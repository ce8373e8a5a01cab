//! The dependencies of a replica's request handlers.

use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_consensus::peer::announcer::Announcer;
use dwell_pools::DeliveryMemory;

use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::publish_throttle::PublishThrottle;
use crate::admission::watermarks::Watermarks;
use crate::auth::Access;
use crate::broker::backup_limiter::BackupLimiter;
use crate::broker::dispatcher::Dispatcher;
use crate::broker::owner_gate::OwnerGate;
use crate::broker::producer_order::ProducerOrder;
use crate::broker::relay_monitor::RelayMonitor;
use crate::broker::validate::Limits;
use crate::cluster_health::HealthMonitor;
use crate::lifecycle::shutdown::Shutdown;
use crate::maintenance::archive::Archiver;
use crate::maintenance::eraser::Eraser;
use crate::maintenance::restore::Restorer;
use crate::maintenance::scrubber::Scrubber;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::namespace::Namespace;
use crate::namespaces::replica_health::ReplicaHealth;
use crate::push::pusher::Pusher;
use crate::queue_health::QueueMonitor;
use crate::telemetry::connections::OpenConnections;
use crate::telemetry::metrics::PublishMetrics;
use crate::telemetry::traces::Traces;

/// The shared dependencies of a replica's request handlers. Each handler clones only the fields that it needs.
#[derive(Clone)]
pub struct Resources {
    /// The namespace that this replica serves.
    pub namespace: Namespace,
    /// The namespace's Raft group.
    pub group: Group,
    /// Routes deliveries and other events from the state machine to consumers.
    pub dispatcher: Arc<Dispatcher>,
    /// The order of the calls that durable producers have in flight.
    pub producer_order: ProducerOrder,
    /// The leader's contact with the relays of outboxes.
    pub relay_monitor: RelayMonitor,
    /// The cluster clock, used to validate the times in requests.
    pub clock: ClusterClock,
    /// The configured limits for request validation.
    pub limits: Limits,
    /// Whether this node would start as a new cluster if it lost its data.
    pub may_bootstrap_again: bool,
    /// The metrics that count publishes by outcome.
    pub published: PublishMetrics,
    /// The shutdown signal, which makes streams redirect their clients to another node.
    pub stopping: Shutdown,
    /// The status that this node announces to its peers.
    pub announcer: Announcer,
    /// The resource thresholds at which publishes are rejected.
    pub watermarks: Watermarks,
    /// The flow control that slows publishes while compaction is behind.
    pub throttle: PublishThrottle,
    /// The access control checks, scoped to this namespace. See [`Access::within`].
    pub access: Access,
    /// The names in `certificate_users`.
    pub certificate_users: Arc<[String]>,
    /// The gate that is open while the namespace reflects the users.
    pub owner_gate: OwnerGate,
    /// The per-user limits on calls, requests and responses.
    pub in_flight: PerUserLimits,
    /// The node's memory pools for outgoing deliveries.
    pub delivery_memory: DeliveryMemory,
    /// Records tracing spans for messages.
    pub traces: Traces,
    /// This node's open client connections.
    pub connections: OpenConnections,
    /// This node's view of the namespaces and their placement.
    pub cluster_view: ClusterView,
    /// The state of this node's copy of the namespaces and users.
    pub catalog_sync: CatalogSync,
    /// The replication health of this node's replicas.
    pub replica_health: ReplicaHealth,
    /// The source of the facts about the cluster's health.
    pub health_monitor: HealthMonitor,
    /// The writer of the continuous archive.
    pub archiver: Archiver,
    /// The component that restores namespaces from backups.
    pub restorer: Restorer,
    /// The scrubber, which verifies the checksums of this node's replicas.
    pub scrubber: Scrubber,
    /// The eraser, which removes deleted data from this node's files.
    pub eraser: Eraser,
    /// The recent samples of this node's queues.
    pub queue_monitor: QueueMonitor,
    /// The HTTP client of push queues.
    pub pusher: Arc<dyn Pusher>,
    /// The limiter for concurrent backups on this node.
    pub backups: BackupLimiter,
}
