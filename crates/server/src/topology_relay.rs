//! Completes the topology changes whose coordinator has died or could not reach a partition, and those that a restore
//! has left in only some partitions.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_machine::Machine;
use dwell_proto::metadata;
use futures::future::join_all;
use http::HeaderValue;

use crate::auth::NODE_USER;
use crate::broker::replicas::{Replica, Replicas, Running};
use crate::broker::resources::Resources;
use crate::namespaces::namespace::Namespace;
use crate::router::admit::Router;
use crate::router::call::Call;
use crate::router::node_broker::NodeBroker;

/// The interval at which the leader of a partition 0 looks for changes that have not reached all partitions.
const INTERVAL: Duration = Duration::from_secs(1);

/// Relays the changes of each partition 0 that this node leads, until the node stops.
pub async fn run(replicas: Replicas, router: Arc<Router>) {
    let firsts = |running: &Running| -> Vec<Arc<Replica>> {
        let is_first =
            |replica: &&Arc<Replica>| replica.resources.namespace.partition().is_some_and(|it| it.index == 0);
        running.values().filter(is_first).cloned().collect()
    };

    let mut running = replicas.watch();
    while running.wait_for(|running| !firsts(running).is_empty()).await.is_ok() {
        tokio::time::sleep(INTERVAL).await;
        let mut led = firsts(&running.borrow());
        led.retain(|replica| replica.resources.group.leadership.borrow().is_local);

        // The relays must not keep a replica's files open while they wait for another partition.
        let mut relays = Vec::new();
        for replica in led {
            if is_behind(&replica.resources).await {
                relays.push(relay(&router, replica.resources.namespace.clone()));
            }
        }
        join_all(relays).await;
    }
}

async fn is_behind(Resources { group, .. }: &Resources) -> bool {
    let is_behind = |machine: &Machine| {
        let (confirmed, applied) = machine.topology_numbers();
        confirmed < applied || machine.is_paused()
    };
    group.read(Consistency::Stale, is_behind).await.unwrap_or(false)
}

async fn relay(router: &Arc<Router>, namespace: Namespace) {
    let relayed = async {
        let mut head = http::Request::new(());
        head.headers_mut().insert(metadata::CALLER, HeaderValue::from_static(NODE_USER));

        let count = namespace.partition().map_or(0, |partition| partition.count as usize);
        NodeBroker::coordinator(router, &Call::new(head).within(namespace.name())?, count)?.relay_topology().await
    };
    if let Err(status) = relayed.await {
        tracing::debug!(namespace = namespace.name(), error = status.message(), "failed to relay topology changes");
    }
}
