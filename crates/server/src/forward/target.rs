//! Which group a call is for, who leads it, and what can answer it here.

use std::sync::Arc;

use dwell_consensus::leadership::Leadership;
use dwell_consensus::types::GroupId;
use dwell_proto::externalscaler::{GetMetricsRequest, ScaledObjectRef};
use dwell_proto::v1::cluster_server;
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full, Limited};
use prost::Message as _;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;

use super::permit::CatalogPermit;
use crate::api;
use crate::called::{is_about_own_replica, is_diagnostic, is_of_a_scaler, is_of_namespace, service_of};
use crate::replicas::Replicas;
use crate::services::{Elsewhere, SCALER_REQUEST_BYTES_MAX, Services};
use crate::status::{RequestError, unavailable};
use crate::validate;

/// What stands before each message of gRPC: whether it is compressed, and its length.
const GRPC_PREFIX_BYTES: usize = 5;

/// Where a call is answered.
pub(super) struct Target {
    /// Who leads its group.
    pub leadership: watch::Receiver<Leadership>,
    /// What there is of the group on this node.
    pub here: Here,
    /// The caller's own namespace has that leader.
    pub names_leader: bool,
    /// Present if the call depends on the catalog.
    pub permit: Option<CatalogPermit>,
}

pub(super) enum Here {
    /// The system group's services.
    System,
    /// A namespace's.
    Namespace(Routes),
    /// Nothing: the leader answers also what any replica could.
    Nothing,
}

/// Finds the targets of calls; cheap to clone.
#[derive(Clone)]
pub struct Targets {
    /// The system group's.
    pub services: Arc<Services>,
    /// The namespaces on this node.
    pub replicas: Replicas,
}

/// The namespace that a call names, unless it is `default`.
fn named(headers: &HeaderMap) -> Option<String> {
    let name = headers.get(metadata::NAMESPACE).filter(|name| !name.is_empty() && *name != DEFAULT_NAMESPACE)?;
    Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
}

/// What a call is told whose group has no leader.
pub(super) fn no_leader<B>(request: &Request<B>, unreachable: &str) -> Status {
    match named(request.headers()).filter(|_| is_of_namespace(request.uri().path())) {
        Some(name) => unavailable(format!("there is no leader of namespace `{name}` at the moment{unreachable}")),
        None => unavailable(format!("there is no leader at the moment{unreachable}")),
    }
}

impl Targets {
    /// Of a client's call, which is marked with its group. Errors: there is no such namespace, or no telling.
    pub(super) async fn find(&self, request: &mut Request<Body>) -> Result<Target, Status> {
        let Services { group: system, overview, access, .. } = &*self.services;
        request.headers_mut().remove(metadata::GROUP);
        if is_of_a_scaler(request.uri().path())
            && overview.catalog().namespaces().next().is_some()
            && let Some(leadership) = self.scaled_elsewhere(request).await?
        {
            return Ok(Target { leadership, here: Here::Nothing, names_leader: false, permit: None });
        }
        let name = match named(request.headers()) {
            Some(name) if is_of_namespace(request.uri().path()) => name,
            name => {
                let leadership = system.leadership.clone();
                return Ok(Target { leadership, here: Here::System, names_leader: name.is_none(), permit: None });
            }
        };
        // Before the catalog is read.
        let permit = if is_diagnostic(request) { None } else { Some(self.permit(None).await?) };
        let record = match overview.catalog().get(&name) {
            Some(record) => record.clone(),
            None => {
                // It may have been made a moment ago.
                let catalog = overview.current().await;
                let catalog = catalog.ok_or_else(|| unavailable("there is no leader to ask for the namespace"))?;
                catalog.get(&name).cloned().ok_or_else(|| RequestError::no_namespace(&name))?
            }
        };
        request.headers_mut().insert(metadata::GROUP, record.group_id.into());
        let permit = permit.map(|permit| CatalogPermit { group_id: Some(record.group_id), ..permit });
        let reported = system.reports.leadership(record.group_id);
        let replica = self.replicas.get(record.group_id);
        let is_own = is_about_own_replica(request.uri().path());
        if let Some(replica) =
            replica.filter(|it| is_own || knows_best(&it.services.group.leadership.borrow(), &reported.borrow()))
        {
            let leadership = replica.services.group.leadership.clone();
            return Ok(Target {
                leadership,
                here: Here::Namespace(replica.routes.clone()),
                names_leader: true,
                permit,
            });
        }
        let here = if service_of(request) == cluster_server::SERVICE_NAME {
            let elsewhere = Elsewhere { system: self.services.clone(), record, leadership: reported.borrow().clone() };
            Here::Namespace(api::with_status(Routes::default(), elsewhere, access))
        } else {
            Here::Nothing
        };
        Ok(Target { leadership: reported, here, names_leader: true, permit })
    }

    /// Who leads the namespace that a scaler asks about, if that is not on this node. KEDA names it in the request, so this reads it.
    async fn scaled_elsewhere(
        &self,
        request: &mut Request<Body>,
    ) -> Result<Option<watch::Receiver<Leadership>>, Status> {
        let body = Limited::new(std::mem::take(request.body_mut()), GRPC_PREFIX_BYTES + SCALER_REQUEST_BYTES_MAX);
        let unread = |error| {
            Status::invalid_argument(format!(
                "a scaler's request, of {SCALER_REQUEST_BYTES_MAX} bytes at most: {error}"
            ))
        };
        let bytes = body.collect().await.map_err(unread)?.to_bytes();
        *request.body_mut() = Body::new(Full::new(bytes.clone()));
        // What makes no sense is refused by the service.
        let message = bytes.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
        let object = match request.uri().path().ends_with("/GetMetrics") {
            true => GetMetricsRequest::decode(message).ok().and_then(|asked| asked.scaled_object_ref),
            false => ScaledObjectRef::decode(message).ok(),
        };
        let (object, of_call) = (object.unwrap_or_default(), named(request.headers()));
        let name = validate::scaled_namespace(&object, of_call.as_deref()).ok().flatten();
        let group_id = name.and_then(|name| Some(self.services.overview.catalog().get(name)?.group_id));
        let elsewhere = group_id.filter(|group_id| self.replicas.get(*group_id).is_none());
        Ok(elsewhere.map(|group_id| self.services.group.reports.leadership(group_id)))
    }

    async fn permit(&self, group_id: Option<GroupId>) -> Result<CatalogPermit, RequestError> {
        let Services { lease, overview, .. } = &*self.services;
        Ok(CatalogPermit { lease: lease.holder().acquire().await?, overview: overview.clone(), group_id })
    }

    /// Returns the permit for a forwarded call, if it needs one: this node authorizes it by its own copy of the users.
    pub(super) async fn forwarded_permit(&self, group_id: Option<GroupId>) -> Result<Option<CatalogPermit>, Status> {
        let needs_permit = group_id.is_some() || self.services.access.is_on();
        Ok(if needs_permit { Some(self.permit(group_id).await?) } else { None })
    }

    /// What answers a call that was passed on; none: the system group's services. Errors: its group is not on this node.
    pub(super) fn passed_on<B>(&self, request: &Request<B>) -> Result<Option<(GroupId, Routes)>, Status> {
        let Some(name) = named(request.headers()).filter(|_| is_of_namespace(request.uri().path())) else {
            return Ok(None);
        };
        let group_id = request.headers().get(metadata::GROUP).and_then(|id| id.to_str().ok()?.parse::<GroupId>().ok());
        // Who does not say is too old to know of any.
        let group_id = group_id.ok_or_else(|| RequestError::no_namespace(&name))?;
        let replica = self.replicas.get(group_id).filter(|replica| replica.services.namespace.name() == name);
        let replica =
            replica.ok_or_else(|| unavailable("the call was passed on to a node that has not got the namespace"))?;
        Ok(Some((group_id, replica.routes.clone())))
    }
}

/// Whether a replica knows its leader as well as the nodes' reports do. One that has just come, or is leaving, does not.
fn knows_best(own: &Leadership, reported: &Leadership) -> bool {
    reported.leader.is_none() || own.leader.is_some() && own.term >= reported.term
}
