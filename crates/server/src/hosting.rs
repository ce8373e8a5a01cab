//! Runs and moves replicas, and places leaders.
//!
//! - [`replica_manager`] starts the replicas that the namespace catalog assigns to this node, and removes replicas that
//!   are no longer assigned.
//! - [`maintenance`] reports which replicas are leaders, hibernates idle replicas, and updates each Raft group's voters
//!   to match the catalog.
//! - [`handover`] transfers leadership to nodes that would serve a group better.
//! - [`leader_balancer`] transfers leadership to nodes that lead fewer namespaces.
//! - [`move_scheduler`] runs on the leader of the system Raft group and chooses the next namespace to move.

mod context;
mod metrics;
mod handover;
mod leader_balancer;
mod replica_manager;
mod move_scheduler;
mod maintenance;

use dwell_consensus::peer::reports::Report;
use dwell_machine::Catalog;

pub use self::context::HostingContext;
pub use self::metrics::HostingMetrics;
pub use self::replica_manager::ReplicaManager;
use crate::config::Config;
use crate::namespaces::majority;

/// Runs the background tasks of this module until the node stops.
pub async fn maintain(context: HostingContext, config: Config) {
    tokio::select! {
        biased;
        () = context.cluster_view.system().poll_reports() => {}
        () = handover::run(&context) => {}
        () = maintain_namespaces(&context, &config) => {}
        () = majority::log_outages(&context.cluster_view) => {}
    }
}

/// Maintains replicas, schedules replica moves and balances leaders. This work runs only while a namespace other than
/// `default` exists.
async fn maintain_namespaces(context: &HostingContext, config: &Config) {
    let HostingContext { cluster_view, replicas, metrics, .. } = context;
    let system = cluster_view.system();
    let is_empty = |catalog: &Catalog| catalog.namespaces().next().is_none();
    let mut catalogs = cluster_view.catalogs();
    while catalogs.wait_for(|catalog| !is_empty(catalog)).await.is_ok() {
        tokio::select! {
            biased;
            _ = async { catalogs.wait_for(|catalog| is_empty(catalog)).await.is_ok() } => {}
            () = maintenance::run(context) => {}
            () = move_scheduler::run(cluster_view, metrics, config.move_bytes_per_second) => {}
            () = leader_balancer::run(cluster_view, replicas), if config.balance_leaders => {}
        }
        system.reports.publish(Report::default());
        metrics.hibernated.set(0);
        metrics.overdue.set(0);
    }
}
