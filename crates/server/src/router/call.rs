//! The properties of an RPC that are known before its body is read: the method, the metadata and the client.

use dwell_consensus::types::GroupId;
use dwell_machine::limits::HEADERS_BYTES_MAX;
use dwell_proto::api::Operation as _;
use dwell_proto::v1::{ErrorReason, GetPauseStatusRequest, TransferLeaderRequest};
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use dwell_transport::Remote;
use http::{HeaderMap, HeaderValue, Method, Request, header};
use tonic::Status;
use tonic::body::Body;

use crate::admission::principal::Principal;
use crate::broker::local::Handler;
use crate::broker::operations::{Visitor, dispatch};
use crate::broker::profile::{Profile, Scope, Size};

/// The extra bytes allowed in a request for framing and for fields other than the message bodies.
const ENVELOPE_BYTES: usize = 64 * 1024;
/// The maximum size of an uploaded backup chunk or time zone database.
const UPLOAD_BYTES_MAX: usize = 4 << 20;

/// An incoming RPC, with the properties needed for admission control and routing.
#[derive(Clone)]
pub struct Call {
    pub(super) head: Request<()>,
    profile: Option<Profile>,
}

/// The partition in which the node itself makes a call. It is a request extension, so no client can set it.
#[derive(Clone, Copy)]
pub(super) struct InPartition(pub usize);

struct ProfileOf;

impl Visitor<Profile> for ProfileOf {
    fn visit<O: Handler>(self) -> Profile {
        O::PROFILE
    }
}

impl Call {
    /// Creates a call from a request head. The head must contain the RPC path, the metadata, and a
    /// [`Remote`] extension that identifies the client.
    pub fn new(head: Request<()>) -> Call {
        let path = head.uri().path();
        // An unknown operation is forwarded, because the leader may run a newer version.
        let unknown = path.starts_with("/dwell.v1.").then_some(Profile::new(Scope::Namespace, Size::Small));
        Call { profile: dispatch(path, ProfileOf).or(unknown), head }
    }

    /// Returns the RPC method path.
    pub fn path(&self) -> &str {
        self.head.uri().path()
    }

    /// Returns the metadata.
    pub fn metadata(&self) -> &HeaderMap {
        self.head.headers()
    }

    /// Returns the user or source address whose resource limits apply to the call.
    pub fn principal(&self) -> Principal {
        Principal::of(&self.head)
    }

    /// Records the call's user agent, user and namespace on its connection. The last two must have been verified.
    pub(super) fn label_connection(&self) {
        let Some(Remote { labels, .. }) = self.head.extensions().get::<Remote>() else { return };
        if let Some(agent) = self.metadata().get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()) {
            labels.set_client_name(agent);
        }
        if let Some(user) = self.metadata().get(metadata::CALLER).and_then(|user| user.to_str().ok()) {
            labels.set_user(user);
        }
        if self.scope() == Some(Scope::Namespace) {
            labels.set_namespace(self.named_namespace().as_deref().unwrap_or(DEFAULT_NAMESPACE));
        }
    }

    /// Returns the same call for another namespace.
    pub fn within(&self, namespace: &str) -> Result<Call, Status> {
        let name = HeaderValue::from_str(namespace).map_err(|_| ErrorReason::InvalidRequest.status("bad namespace"))?;
        let mut call = self.clone();
        call.head.headers_mut().insert(metadata::NAMESPACE, name);
        Ok(call)
    }

    /// Converts the call to a gRPC request.
    pub fn to_grpc(&self, body: Body) -> Request<Body> {
        let mut request = self.head.clone().map(|()| body);
        *request.method_mut() = Method::POST;
        request.headers_mut().entry(header::CONTENT_TYPE).or_insert(tonic::metadata::GRPC_CONTENT_TYPE);
        request
    }

    /// Returns where the operation is executed. Returns `None` for health check, reflection and KEDA scaler calls,
    /// which are not broker operations.
    pub fn scope(&self) -> Option<Scope> {
        self.profile.map(|it| it.scope)
    }

    /// Returns the namespace named in the call's metadata, or `None` for the `default` namespace.
    pub fn named_namespace(&self) -> Option<String> {
        let name =
            self.metadata().get(metadata::NAMESPACE).filter(|name| !name.is_empty() && *name != DEFAULT_NAMESPACE)?;
        Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
    }

    /// Returns the namespace whose Raft group executes the call, or `None` if the system Raft group executes it.
    pub fn target_namespace(&self) -> Option<String> {
        if matches!(self.scope()?, Scope::System | Scope::Accounts) { None } else { self.named_namespace() }
    }

    /// Returns the Raft group that the call has been routed to, unless that is the system group.
    pub(super) fn group_id(&self) -> Option<GroupId> {
        self.metadata().get(metadata::GROUP)?.to_str().ok()?.parse().ok()
    }

    /// Returns whether the operation concerns one Raft group rather than its messages, so that a client can address a
    /// partition by its own name.
    pub(super) fn is_about_group(&self) -> bool {
        self.is_for_any_node() || [TransferLeaderRequest::PATH, GetPauseStatusRequest::PATH].contains(&self.path())
    }

    /// Returns whether the operation reports on the node, so that any partition of a namespace gives the answer.
    pub(super) fn is_about_node(&self) -> bool {
        self.scope() == Some(Scope::Replica) && !self.is_about_own_replica()
    }

    /// Returns whether only the leader can execute the call.
    pub fn needs_leader(&self) -> bool {
        !self.is_for_any_node()
            && !self.has_consistency(metadata::CONSISTENCY_STALE)
            && !self.has_consistency(metadata::CONSISTENCY_INCOMPLETE)
    }

    /// Returns whether any node can execute the operation, regardless of the requested read consistency.
    pub fn is_for_any_node(&self) -> bool {
        matches!(self.scope(), None | Some(Scope::Member | Scope::Replica))
    }

    /// Returns the [`metadata::NODE`] header, if the operation is one that a client can address to a member.
    pub fn named_node(&self) -> Option<&HeaderValue> {
        self.metadata().get(metadata::NODE).filter(|_| matches!(self.scope(), Some(Scope::Member | Scope::Replica)))
    }

    /// Returns whether the call operates on the local files of the node that received it.
    pub fn is_about_own_replica(&self) -> bool {
        self.profile.is_some_and(|it| it.uses_own_files)
    }

    /// Returns whether this is a health check request, which does not require authentication.
    pub fn is_public(&self) -> bool {
        self.path().starts_with("/grpc.health.v1.Health/")
    }

    /// Returns whether the call is from the KEDA autoscaler, which specifies the namespace in the request body.
    pub fn is_scaler(&self) -> bool {
        self.path().starts_with("/externalscaler.ExternalScaler/")
    }

    /// Returns whether the call only reports the node's status. Such calls work even on a node that is catching up
    /// or was removed.
    pub fn is_diagnostic(&self) -> bool {
        self.profile.is_some_and(|it| it.is_diagnostic) && !self.has_consistency(metadata::CONSISTENCY_CURRENT)
    }

    /// Returns whether the RPC can modify user accounts, which could invalidate the caller's own credentials. This
    /// includes namespace operations, because deleting a namespace also deletes the permissions granted in it.
    pub fn changes_users(&self) -> bool {
        self.scope() == Some(Scope::Accounts)
    }

    /// Returns whether the call is a publish or consume stream.
    pub fn is_stream(&self) -> bool {
        self.profile.is_some_and(|it| it.is_multiplexed)
    }

    /// Returns whether the call delivers leased messages. Responses to such a call must not be delayed, or the leases
    /// could be invalid by the time they reach the client.
    pub fn returns_leases(&self) -> bool {
        self.profile.is_some_and(|it| it.returns_leases)
    }

    /// Returns the maximum request size for this RPC. Operations that carry message bodies use the `configured` limit.
    pub(super) fn request_limit(&self, configured: usize) -> RequestLimit {
        RequestLimit(match self.profile.map_or(Size::Small, |it| it.size) {
            Size::Messages => configured + ENVELOPE_BYTES,
            Size::Upload => UPLOAD_BYTES_MAX,
            Size::Small => HEADERS_BYTES_MAX + ENVELOPE_BYTES,
        })
    }

    fn has_consistency(&self, level: &str) -> bool {
        self.metadata().get(metadata::CONSISTENCY).is_some_and(|value| value == level)
    }
}

/// The maximum encoded size of a request, in bytes.
#[derive(Clone, Copy)]
pub struct RequestLimit(pub usize);

impl RequestLimit {
    /// Fails with `OUT_OF_RANGE` if `bytes` exceeds the limit.
    pub fn check(self, bytes: usize) -> Result<(), Status> {
        if bytes > self.0 {
            return Err(ErrorReason::RequestTooLarge
                .status(format!("the request is too large: {bytes} bytes (the limit is {})", self.0)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(path: &str) -> Call {
        Call::new(Request::builder().uri(path).body(()).unwrap())
    }

    #[test]
    fn only_leader_operations_are_forwarded() {
        assert!(call("/dwell.v1.Messages/Publish").needs_leader());
        assert!(call("/dwell.v1.Queues/DescribeQueue").needs_leader());
        assert!(call("/dwell.v1.Exchanges/Bind").needs_leader());
        assert!(call("/dwell.v1.Inventory/RecallMatching").needs_leader());
        assert!(call("/dwell.v1.Schedules/TriggerSchedule").needs_leader());
        assert!(call("/dwell.v1.Membership/AddMember").needs_leader());
        assert!(call("/dwell.v1.TimeZones/LoadTimeZones").needs_leader());
        assert!(call("/dwell.v1.Users/AddUser").needs_leader());
        assert!(call("/dwell.v1.Time/SetClusterTime").needs_leader());
        assert!(!call("/dwell.v1.Cluster/GetClusterStatus").needs_leader());
        assert!(!call("/dwell.v1.Cluster/GetStateDigest").needs_leader());
        assert!(!call("/dwell.v1.Backups/CreateBackup").needs_leader());
        assert!(!call("/grpc.health.v1.Health/Check").needs_leader());
        assert!(!call("/externalscaler.ExternalScaler/GetMetrics").needs_leader());
        let mut stale = call("/dwell.v1.Queues/DescribeQueue");
        stale.head.headers_mut().insert(metadata::CONSISTENCY, HeaderValue::from_static(metadata::CONSISTENCY_STALE));
        assert!(!stale.needs_leader());
    }
}
