//! What a node does for the namespaces besides `default`. While there are none it does nothing.
//!
//! - [`host`] starts the replicas that the catalog places on this node, and removes the others.
//! - [`steward`] looks after those that run: it reports which ones lead, stops their timers, and brings their voters to what the catalog says.
//! - [`balancer`] hands leaderships to nodes that have fewer.
//! - [`reconciler`], on the system group's leader, decides what is moved next.

mod balancer;
mod host;
mod metrics;
mod reconciler;
mod steward;

use dwell_consensus::reports::Report;
use dwell_machine::Catalog;

pub use self::host::Host;
pub use self::metrics::HostingMetrics;
use crate::config::Config;
use crate::replicas::Replicas;
use crate::services::Services;

/// Looks after the namespaces for as long as the node runs. `services` are the system group's.
pub async fn tend(services: Services, replicas: Replicas, metrics: HostingMetrics, config: Config) {
    let (overview, system) = (&services.overview, &services.group);
    let is_empty = |catalog: &Catalog| catalog.namespaces().next().is_none();
    let mut catalogs = overview.catalogs();
    while catalogs.wait_for(|catalog| !is_empty(catalog)).await.is_ok() {
        tokio::select! {
            biased;
            _ = async { catalogs.wait_for(|catalog| is_empty(catalog)).await.is_ok() } => {}
            () = system.listen_to_reports() => return,
            () = steward::run(&services, &replicas, &metrics) => {}
            () = reconciler::run(overview, &metrics, config.move_bytes_per_second) => {}
            () = balancer::run(overview, &replicas, &metrics), if config.balance_leaders => {}
        }
        system.reports.publish(Report::default());
        metrics.resting.set(0);
        metrics.overdue.set(0);
    }
}
