//! The gRPC services that are not broker operations: health checks, reflection and the KEDA scaler.

use dwell_proto::externalscaler::external_scaler_server::ExternalScalerServer;
use dwell_proto::v1;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::grpc::scaler::{SCALER_REQUEST_BYTES_MAX, Scaler};

/// The maximum size of a health or reflection request. The limit is small because these requests contain only a service
/// name.
const REQUEST_BYTES_MAX: usize = 1024;

/// Returns the routes for the health, reflection and scaler services, and a handle for setting the health status.
pub fn routes(scaler: Scaler) -> Result<(Routes, HealthReporter), tonic_reflection::server::Error> {
    let (reporter, health) = tonic_health::server::health_reporter();
    let routes = Routes::new(ExternalScalerServer::new(scaler).max_decoding_message_size(SCALER_REQUEST_BYTES_MAX))
        // Health checks are unauthenticated, so their size limit is small.
        .add_service(health.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(description().build_v1()?.max_decoding_message_size(REQUEST_BYTES_MAX))
        // Many tools, including Python's gRPC library, still use `v1alpha` reflection.
        .add_service(description().build_v1alpha()?.max_decoding_message_size(REQUEST_BYTES_MAX));
    Ok((routes.prepare(), reporter))
}

/// Returns a reflection builder with the Dwell and health service descriptors.
fn description() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(dwell_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Sets the status that health checks report for each service.
pub async fn report_health(reporter: &HealthReporter, status: ServingStatus) {
    let services = [
        v1::messages_server::SERVICE_NAME,
        v1::queues_server::SERVICE_NAME,
        v1::exchanges_server::SERVICE_NAME,
        v1::policies_server::SERVICE_NAME,
        v1::inventory_server::SERVICE_NAME,
        v1::schedules_server::SERVICE_NAME,
        v1::outboxes_server::SERVICE_NAME,
        v1::files_server::SERVICE_NAME,
        v1::membership_server::SERVICE_NAME,
        v1::namespaces_server::SERVICE_NAME,
        <ExternalScalerServer<Scaler> as NamedService>::NAME,
        v1::backups_server::SERVICE_NAME,
    ];
    for service in services {
        reporter.set_service_status(service, status).await;
    }
}
