//! Opens the stores and starts the system Raft group, which holds the namespace catalog, the users and the `default`
//! namespace.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::clock::{Clock, ClockMetrics, ClusterClock, ManualClock};
use dwell_consensus::group::{Group, GroupOptions};
use dwell_consensus::identity::{ClusterId, ClusterIdentity};
use dwell_consensus::peer::announcements::Announcements;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::peer::{PeerGroups, PeerLinks, PeerMetrics, PeerNetwork};
use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_machine::COMMAND_FORMAT;
use dwell_storage::data_directory::DataDirectory;
use prometheus::Registry;

use super::cluster_id_file;
use super::environment::Environment;
use super::error::ServerError;
use crate::admission::resource_usage::disk_bytes;
use crate::broker::dispatcher::Dispatcher;
use crate::broker::owner_gate::OwnerGate;
use crate::config::Config;
use crate::namespaces::recovery::{self, RecoveryMetrics};
use crate::node::stores::{Stores, StoresError, StoresOptions};
use crate::telemetry::metrics::DispatcherMetrics;

const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The running system Raft group, and the node components that are created along with it.
pub struct SystemGroup {
    pub group: Group,
    /// The local Raft groups that accept calls from other nodes.
    pub groups: PeerGroups,
    pub dispatcher: Arc<Dispatcher>,
    pub clock: ClusterClock,
    pub announcer: Announcer,
    pub stores: Stores,
    pub recovery: RecoveryMetrics,
    pub raft: RaftOptions,
    pub owner_gate: OwnerGate,
}

impl SystemGroup {
    /// Starts Raft. A node without data bootstraps a cluster with the configured members, or waits to be added to one.
    pub async fn start(
        config: &Config,
        environment: &Environment,
        registry: &Registry,
        manual_clock: Option<ManualClock>,
    ) -> Result<SystemGroup, ServerError> {
        let clock = load_clock(config, environment.clock.clone(), registry)?.with_manual(manual_clock);
        let dispatcher = Dispatcher::new(clock.clone(), DispatcherMetrics::register(registry)?);
        let peer_metrics = PeerMetrics::new(registry)?;
        let links = PeerLinks::over(environment.peer_transport.clone(), peer_metrics.clone());
        let options = StoresOptions {
            logs: environment.logs.clone(),
            state_compacts: environment.state_compacts,
            newest_format: environment.newest_format,
            has_peers: config.join || config.members.len() > 1,
        };
        let stores = Stores::open(config, options, registry)?;
        let storage = stores.replicas.clone();
        let recovery = RecoveryMetrics::register(registry)?;
        let identity = load_identity(config)?;
        let system = stores.open_system(identity.id(), |fault| recovery.record(fault)).await?;
        let snapshot_directory = system.state.snapshot_directory().to_owned();
        let state_corruption = system.state.resources().corruption().clone();
        let raft = config.raft_options().on_disk(disk_bytes(&config.data_dir));
        let announcer = Announcer::new(env!("CARGO_PKG_VERSION"), environment.newest_format);
        let announcer = announcer.with_clock(clock.clone()).in_zone(config.zone.clone());
        let owner_gate = OwnerGate::new(config.authentication);
        let options = GroupOptions {
            node_id: config.node_id,
            group_id: DEFAULT_GROUP,
            logs: storage.logs.clone(),
            stores: system,
            network: PeerNetwork::new(links, DEFAULT_GROUP, config.node_id),
            raft: raft.clone(),
            clock: clock.clone(),
            effects: dispatcher.clone(),
            timer_gate: owner_gate.for_timers(),
            partition: None,
            identity: identity.clone(),
        };
        let started = Group::start(options, config.first_members(), announcer.clone(), registry).await;
        // If corruption was detected during startup, report it as the root cause of the failure.
        if let (Err(_), Some(found)) = (&started, stores.log_corruption.corruption().or(state_corruption.corruption()))
        {
            return Err(ServerError::Corrupt(found));
        }
        let group = started?;
        group.spawn(recovery::complete(group.clone(), storage.clone(), recovery.clone()));
        if environment.newest_format > COMMAND_FORMAT {
            let directory = DataDirectory::new(&config.data_dir);
            group.spawn(record_adoption(group.announcements.clone(), environment.newest_format, directory));
        }
        let groups = PeerGroups::new(config.node_id, peer_metrics)
            .over(environment.peer_transport.clone())
            .reporting(group.reports.clone())
            .observing(group.announcements.clone())
            .identified(identity, announcer.clone());
        groups.insert(
            DEFAULT_GROUP,
            group.raft().clone(),
            group.log().clone(),
            snapshot_directory,
            group.recovery().gate().clone(),
            group.hibernation().timers().clone(),
        );
        Ok(SystemGroup { group, groups, dispatcher, clock, announcer, stores, recovery, raft, owner_gate })
    }
}

/// Waits until the cluster has adopted `format`, and records that in the data directory. A node that does not support
/// the format can then refuse the directory without opening any store.
async fn record_adoption(announcements: Announcements, format: u32, directory: DataDirectory) {
    while !announcements.has_applied(format) {
        tokio::time::sleep(ADOPTION_POLL_INTERVAL).await;
    }
    match directory.write_adopted_format(format) {
        Ok(()) => tracing::info!(format, "the cluster has adopted the newest format"),
        Err(error) => tracing::warn!(%error, format, "failed to record the adopted format in the data directory"),
    }
}

/// Loads the cluster ID from the data directory. Also generates a random ID, which is used if this node bootstraps a
/// new cluster.
fn load_identity(config: &Config) -> Result<ClusterIdentity, ServerError> {
    let directory = DataDirectory::new(&config.data_dir);
    let noted = directory.cluster_id().map_err(StoresError::from)?;
    let file = config.cluster_id_file.clone();
    if let Some(id) = noted {
        cluster_id_file::record(file.as_deref(), ClusterId(id));
    }
    let keep = move |id| -> std::io::Result<()> {
        directory.write_cluster_id(id).map_err(std::io::Error::other)?;
        cluster_id_file::record(file.as_deref(), ClusterId(id));
        Ok(())
    };
    Ok(ClusterIdentity::new(noted, rand::random(), keep))
}

/// Creates the cluster clock, resuming from the checkpoint of the previous run if there is one.
fn load_clock(config: &Config, source: Arc<dyn Clock>, registry: &Registry) -> Result<ClusterClock, ServerError> {
    let directory = DataDirectory::new(&config.data_dir);
    let noted = directory.clock_checkpoint();
    let clock = ClusterClock::new(config.node_id, source, ClockMetrics::register(registry)?)
        .trusting_local_clock(config.trust_clock_at_startup);
    Ok(clock.with_checkpoint(noted.as_deref(), move |note| directory.write_clock_checkpoint(note)))
}
