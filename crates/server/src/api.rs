//! Which services stand at which port, each behind its gate.

use dwell_machine::limits::HEADERS_BYTES_MAX;
use dwell_proto::externalscaler::external_scaler_server::ExternalScalerServer;
use dwell_proto::v1::backups_server::BackupsServer;
use dwell_proto::v1::cluster_server::{Cluster, ClusterServer};
use dwell_proto::v1::exchanges_server::ExchangesServer;
use dwell_proto::v1::inventory_server::InventoryServer;
use dwell_proto::v1::membership_server::MembershipServer;
use dwell_proto::v1::messages_server::MessagesServer;
use dwell_proto::v1::namespaces_server::NamespacesServer;
use dwell_proto::v1::queues_server::QueuesServer;
use dwell_proto::v1::schedules_server::SchedulesServer;
use dwell_proto::v1::time_server::TimeServer;
use dwell_proto::v1::users_server::UsersServer;
use dwell_proto::v1::zones_server::ZonesServer;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::access::{Access, Gated};
use crate::encoded::Encoded;
use crate::services::{Backups, SCALER_REQUEST_BYTES_MAX, Scaler, Services};

/// Room for framing and the small fields around bodies.
const ENVELOPE_BYTES: usize = 64 * 1024;
/// Largest request that has no message in it: the headers of a binding or a selection, and what is around them.
const SMALL_REQUEST_BYTES_MAX: usize = HEADERS_BYTES_MAX + ENVELOPE_BYTES;
/// Largest piece of a backup that is restored, and list of its files.
const BACKUP_PIECE_BYTES_MAX: usize = 4 << 20;
/// Largest question about health, or about the API itself: the name of a service.
const QUESTION_BYTES_MAX: usize = 1024;

/// What the leader of any group answers.
fn of_leader(services: &Services, request_bytes_max: usize) -> Routes {
    let (access, request_bytes_max) = (&services.access, request_bytes_max + ENVELOPE_BYTES);
    let messages = MessagesServer::new(services.clone()).max_decoding_message_size(request_bytes_max);
    // A schedule holds a message, with its body.
    let schedules = SchedulesServer::new(services.clone()).max_decoding_message_size(request_bytes_max);
    let (queues, exchanges) = (QueuesServer::new(services.clone()), ExchangesServer::new(services.clone()));
    let (inventory, membership) = (InventoryServer::new(services.clone()), MembershipServer::new(services.clone()));
    Routes::new(Gated::new(Encoded(messages), access))
        .add_service(Gated::new(queues.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(exchanges.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(inventory.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(membership.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(ZonesServer::new(services.clone()), access))
        .add_service(Gated::new(schedules, access))
}

/// What is answered for the cluster and for `default` at both ports: by the leader of the system group, and by the scaler, which
/// is asked for the namespaces of this node.
pub fn of_system(services: &Services, scaler: Scaler, request_bytes_max: usize) -> Routes {
    let access = &services.access;
    let (users, time) = (UsersServer::new(services.clone()), TimeServer::new(services.clone()));
    let namespaces = NamespacesServer::new(services.clone());
    let scaler = ExternalScalerServer::new(scaler).max_decoding_message_size(SCALER_REQUEST_BYTES_MAX);
    of_leader(services, request_bytes_max)
        .add_service(Gated::new(scaler, access))
        .add_service(Gated::new(users.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(time.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
        .add_service(Gated::new(namespaces.max_decoding_message_size(BACKUP_PIECE_BYTES_MAX), access))
}

/// Adds what a node tells of its own part of a group.
pub fn with_status(routes: Routes, cluster: impl Cluster, access: &Access) -> Routes {
    routes
        .add_service(Gated::new(ClusterServer::new(cluster).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX), access))
}

/// Adds what every replica answers itself.
fn with_replica(routes: Routes, services: &Services, backups: Backups) -> Routes {
    let backups = BackupsServer::new(backups).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX);
    with_status(routes, services.clone(), &services.access).add_service(Gated::new(backups, &services.access))
}

/// What a replica of a namespace answers.
pub fn of_namespace(services: &Services, backups: Backups, request_bytes_max: usize) -> Routes {
    with_replica(of_leader(services, request_bytes_max), services, backups).prepare()
}

/// What the client port answers for the cluster and for `default`, and what tells its health checks.
pub fn for_clients(
    services: &Services,
    backups: Backups,
    scaler: Scaler,
    request_bytes_max: usize,
) -> Result<(Routes, HealthReporter), tonic_reflection::server::Error> {
    let (reporter, health) = tonic_health::server::health_reporter();
    let routes = with_replica(of_system(services, scaler, request_bytes_max), services, backups)
        // Anybody may ask, and need not say much.
        .add_service(health.max_decoding_message_size(QUESTION_BYTES_MAX))
        .add_service(description().build_v1()?.max_decoding_message_size(QUESTION_BYTES_MAX))
        // What many tools ask still, Python's among them.
        .add_service(description().build_v1alpha()?.max_decoding_message_size(QUESTION_BYTES_MAX));
    Ok((routes, reporter))
}

/// What reflection tells of.
fn description() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(dwell_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Tells health checks of each service.
pub async fn report_health(reporter: &HealthReporter, status: ServingStatus) {
    let services = [
        <MessagesServer<Services> as NamedService>::NAME,
        <QueuesServer<Services> as NamedService>::NAME,
        <ExchangesServer<Services> as NamedService>::NAME,
        <InventoryServer<Services> as NamedService>::NAME,
        <SchedulesServer<Services> as NamedService>::NAME,
        <MembershipServer<Services> as NamedService>::NAME,
        <NamespacesServer<Services> as NamedService>::NAME,
        <ExternalScalerServer<Scaler> as NamedService>::NAME,
        <BackupsServer<Backups> as NamedService>::NAME,
    ];
    for service in services {
        reporter.set_service_status(service, status).await;
    }
}
