//! What a call is for, as far as its path tells.

use dwell_proto::externalscaler::external_scaler_server;
use dwell_proto::{metadata, v1};
use http::Request;
use tonic::body::Body;
use tonic::server::NamedService;

/// Health is asked for by machines that are no users.
pub fn is_for_everybody(request: &Request<Body>) -> bool {
    type Health = tonic_health::pb::health_server::HealthServer<tonic_health::server::HealthService>;
    service_of(request) == <Health as NamedService>::NAME
}

/// Returns whether a call only reports the node's condition. Such calls need no catalog lease, so they work without a quorum.
pub fn is_diagnostic<B>(request: &Request<B>) -> bool {
    matches!(request.uri().path(), "/dwell.v1.Cluster/GetClusterStatus" | "/dwell.v1.Cluster/GetStateDigest")
        && request.headers().get(metadata::CONSISTENCY).is_none_or(|value| value != metadata::CONSISTENCY_CURRENT)
}

/// The full name of its service.
pub fn service_of(request: &Request<Body>) -> &str {
    request.uri().path().split('/').nth(1).unwrap_or_default()
}

/// True for the path of calls that last as long as the client likes, with a request after the other.
pub fn is_stream(path: &str) -> bool {
    matches!(path.rsplit('/').next().unwrap_or_default(), "PublishStream" | "Consume")
}

/// True for the path of KEDA's calls. They name their namespace in the request.
pub fn is_of_a_scaler(path: &str) -> bool {
    path.split('/').nth(1) == Some(external_scaler_server::SERVICE_NAME)
}

/// True for the path of calls that are answered with messages that somebody else may hold a moment later.
pub fn shows_leases(path: &str) -> bool {
    matches!(path.rsplit('/').next().unwrap_or_default(), "Consume" | "Receive")
}

/// Returns true for the path of calls whose service limits the memory of its own responses.
pub fn has_flow_control(path: &str) -> bool {
    is_stream(path) || shows_leases(path)
}

/// True for the path of calls about the files of the node that is called: its replica answers them, whoever leads.
pub fn is_about_own_replica(path: &str) -> bool {
    matches!(path.rsplit('/').next().unwrap_or_default(), "GetStateDigest" | "MakeSnapshot" | "Scrub" | "CreateBackup")
}

/// True for the path of calls that are answered by the group of the namespace that they name. The others are the cluster's, or the
/// node's.
pub fn is_of_namespace(path: &str) -> bool {
    let Some((service, method)) = path.trim_start_matches('/').split_once('/') else { return false };
    match service {
        v1::messages_server::SERVICE_NAME
        | v1::queues_server::SERVICE_NAME
        | v1::exchanges_server::SERVICE_NAME
        | v1::inventory_server::SERVICE_NAME
        | v1::schedules_server::SERVICE_NAME
        | v1::zones_server::SERVICE_NAME
        | v1::backups_server::SERVICE_NAME
        | v1::cluster_server::SERVICE_NAME => true,
        v1::membership_server::SERVICE_NAME => method == "TransferLeader",
        _ => false,
    }
}
