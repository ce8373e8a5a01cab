//! Assigns a node ID to a pod and persists the ID before the server starts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use dwell_client::{Client, ClientOptions, Error};
use dwell_storage::data_directory::enrolment::{Enrolment, EnrolmentError, Phase};
use futures::future::join_all;

use crate::bootstrap::{Decision, PeerPhase, decide, require_same_restore};
use crate::cluster_record::ClusterRecord;
use crate::restore::{Restore, restored_cluster_id};
use crate::status_server::{StatusServer, probe};
use crate::topology::Topology;

/// The interval between probes of the other pods.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A new node ID is `random * ID_STRIDE + ordinal + 1`, so its last three digits identify the pod.
const ID_STRIDE: u64 = 1000;
/// The number of random bits in a new node ID. IDs appear in metrics and JSON, so they must be small enough for an
/// `f64` to represent exactly.
const ID_BITS: u32 = 40;

/// An error while assigning a node ID to a pod.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// The ID could not be read from or written to the data directory.
    #[error(transparent)]
    Enrolment(#[from] EnrolmentError),
    /// The data could not be restored.
    #[error(transparent)]
    Restore(#[from] anyhow::Error),
    /// Failed to bind the HTTP port on which this pod reports its status to other pods.
    #[error("cannot listen for HTTP connections on {address}: {source}")]
    Listen {
        /// The configured HTTP address.
        address: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

/// Determines and persists this pod's node ID. Polls the other pods until this pod can safely bootstrap or join a
/// cluster. `restore` applies only if this pod bootstraps one. Without a `record`, pods that have all lost their data
/// bootstrap again.
pub async fn enrol(
    topology: &Topology,
    data_directory: &Path,
    http_address: SocketAddr,
    options: &ClientOptions,
    restore: Option<Restore>,
    record: Option<&ClusterRecord>,
) -> Result<Enrolment, EnrolError> {
    let mut own = Enrolment::read(data_directory)?;
    if let Some(started) = own.filter(|own| own.phase == Phase::Started) {
        return Ok(started);
    }
    let server = StatusServer::listen(http_address)
        .await
        .map_err(|source| EnrolError::Listen { address: http_address, source })?;
    loop {
        let phase = own.map(|own| own.phase);
        let restored_id = restored_cluster_id(data_directory)?;
        let answers = probe_peers(topology).await;
        let decision = decide(phase, topology.ordinal, topology.bootstrap_nodes, &answers);
        match consult_record(require_same_restore(decision, restored_id, &answers), record, restore.is_some()).await {
            Decision::Bootstrap => {
                let bootstrap_node = bootstrap_node(topology, Phase::Bootstrap);
                if let Some(restore) = &restore {
                    server.set_status(None, None, "restoring the data");
                    Box::pin(restore.run(bootstrap_node)).await?;
                } else {
                    bootstrap_node.write(data_directory)?;
                }
                own = Some(bootstrap_node);
                let restored_id = restored_cluster_id(data_directory)?;
                server.set_status(Some(Phase::Bootstrap), restored_id, "ready to bootstrap a cluster");
                continue;
            }
            Decision::Start => {
                let started =
                    Enrolment { phase: Phase::Started, ..own.unwrap_or(bootstrap_node(topology, Phase::Started)) };
                started.write(data_directory)?;
                tracing::info!(node_id = started.node_id, "starting as a bootstrap node");
                server.stop().await;
                return Ok(started);
            }
            Decision::Join => match remove_stale_member(topology, &answers, options).await {
                Ok(()) => {
                    let node_id = new_id(topology.ordinal);
                    let joiner = Enrolment { node_id, is_bootstrap_node: false, phase: Phase::Started };
                    joiner.write(data_directory)?;
                    tracing::info!(node_id, "joining an existing cluster");
                    server.stop().await;
                    return Ok(joiner);
                }
                Err(error) => server.set_status(phase, restored_id, &format!("waiting to join the cluster: {error}")),
            },
            Decision::Wait(reason) => server.set_status(phase, restored_id, &reason),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lets a pod bootstrap only if the release has had no cluster, and start only once the record shows that it has one.
///
/// No pod starts while a bootstrap pod is still empty, so the record never blocks the bootstrap that wrote it.
async fn consult_record(decision: Decision, record: Option<&ClusterRecord>, is_restore: bool) -> Decision {
    let permitted = match (&decision, record) {
        (Decision::Bootstrap, Some(record)) => record.check_unused(is_restore).await,
        (Decision::Start, Some(record)) => record.write().await,
        _ => Ok(()),
    };
    permitted.map_or_else(|reason| Decision::Wait(reason.to_string()), |()| decision)
}

/// Returns the identity that this pod has if it is an initial member of the cluster.
pub fn bootstrap_node(topology: &Topology, phase: Phase) -> Enrolment {
    Enrolment { node_id: u64::from(topology.ordinal) + 1, is_bootstrap_node: true, phase }
}

async fn probe_peers(topology: &Topology) -> BTreeMap<u32, PeerPhase> {
    let asked = topology.others().map(async |ordinal| (ordinal, probe(&topology.http_address(ordinal)).await));
    join_all(asked).await.into_iter().filter_map(|(ordinal, answer)| Some((ordinal, answer?))).collect()
}

/// Checks that the cluster has a leader, and removes any member that uses this pod's peer address. Such a member is a
/// stale entry from before the pod lost its data.
async fn remove_stale_member(
    topology: &Topology,
    answers: &BTreeMap<u32, PeerPhase>,
    options: &ClientOptions,
) -> Result<(), Error> {
    let started = answers.iter().filter(|(_, answer)| **answer == PeerPhase::Started);
    let client = Client::connect_with(started.map(|(ordinal, _)| topology.client_address(*ordinal)), options.clone())?;
    let status = client.leader_status().await?;
    let own_address = topology.peer_address(topology.ordinal);
    if let Some(lost) = status.members.iter().find(|member| member.peer_address == own_address) {
        tracing::warn!(node_id = lost.node_id, "local data was lost; removing the old node ID from the cluster");
        client.remove_lost_member(lost.node_id).await?;
    }
    Ok(())
}

/// Generates a random node ID. A pod cannot list all previously used IDs, so it relies on randomness to avoid reusing
/// one.
fn new_id(ordinal: u32) -> u64 {
    let generation = rand::random_range(1..1_u64 << ID_BITS);
    generation * ID_STRIDE + u64::from(ordinal) % ID_STRIDE + 1
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::routing::get;

    use super::*;
    use crate::api::StatefulSetApi;

    /// Returns a record whose API server has only the ConfigMap `name`. A patch replaces the whole object.
    fn record_in(name: &str) -> ClusterRecord {
        let stored = Arc::new(Mutex::new(r#"{"metadata":{}}"#.to_owned()));
        let patched = stored.clone();
        let methods = get(async move || stored.lock().unwrap().clone()).patch(async move |body: String| {
            patched.lock().unwrap().clone_from(&body);
            body
        });
        let server = axum::Router::new().route(&format!("/api/v1/namespaces/n/configmaps/{name}"), methods);
        ClusterRecord::new(Some(StatefulSetApi::new(kube::Client::new(server, "n"), "dwell-0")), "dwell-0".into())
    }

    #[tokio::test]
    async fn a_release_bootstraps_only_once() {
        let record = record_in("dwell-cluster");
        let consult = |decision| consult_record(decision, Some(&record), false);
        for decision in [Decision::Bootstrap, Decision::Bootstrap, Decision::Start, Decision::Start, Decision::Join] {
            assert_eq!(consult(decision.clone()).await, decision);
        }
        let again = consult(Decision::Bootstrap).await;
        assert!(matches!(&again, Decision::Wait(reason) if reason.contains("an empty cluster")), "{again:?}");
        let restore = consult_record(Decision::Bootstrap, Some(&record), true).await;
        assert!(matches!(&restore, Decision::Wait(reason) if reason.contains("configured restore")), "{restore:?}");
    }

    #[tokio::test]
    async fn no_cluster_forms_while_the_record_is_unavailable() {
        for record in [record_in("other"), ClusterRecord::new(None, "dwell-0".into())] {
            for decision in [Decision::Bootstrap, Decision::Start] {
                assert!(matches!(consult_record(decision, Some(&record), false).await, Decision::Wait(_)));
            }
        }
    }

    #[test]
    fn new_ids_are_unique_and_encode_the_pod_ordinal() {
        let ids: std::collections::BTreeSet<u64> = (0..1000).map(|_| new_id(3)).collect();
        assert_eq!(ids.len(), 1000);
        assert!(ids.iter().all(|id| id % ID_STRIDE == 4 && *id > ID_STRIDE && *id < 1 << 53));
    }
}
