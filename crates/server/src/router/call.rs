//! The properties of an RPC that are known before its body is read: the method, the metadata and the client.

use dwell_api::Operation as _;
use dwell_machine::limits::HEADERS_BYTES_MAX;
use dwell_proto::v1::ErrorReason;
use dwell_proto::{DEFAULT_NAMESPACE, metadata, v1};
use http::{HeaderMap, HeaderValue, Method, Request, header};
use tonic::Status;
use tonic::body::Body;

use crate::admission::principal::Principal;
use crate::broker::local::is_multiplexed;

/// The extra bytes allowed in a request for framing and for fields other than the message bodies.
const ENVELOPE_BYTES: usize = 64 * 1024;
/// The maximum size of an uploaded backup chunk or time zone database.
const UPLOAD_BYTES_MAX: usize = 4 << 20;

/// An incoming RPC, with the properties needed for admission control and routing.
#[derive(Clone)]
pub struct Call {
    pub(super) head: Request<()>,
}

impl Call {
    /// Creates a call from a request head. The head must contain the RPC path, the metadata, and a
    /// [`dwell_transport::Remote`] extension that identifies the client.
    pub fn new(head: Request<()>) -> Call {
        Call { head }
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

    /// Converts the call to a gRPC request.
    pub fn to_grpc(&self, body: Body) -> Request<Body> {
        let mut request = self.head.clone().map(|()| body);
        *request.method_mut() = Method::POST;
        request.headers_mut().entry(header::CONTENT_TYPE).or_insert(tonic::metadata::GRPC_CONTENT_TYPE);
        request
    }

    /// Returns the call's service and method names. Returns `None` for health check, reflection and KEDA scaler calls,
    /// which are not broker operations.
    pub fn operation(&self) -> Option<(&str, &str)> {
        self.path().strip_prefix("/dwell.v1.")?.split_once('/')
    }

    /// Returns the namespace named in the call's metadata, or `None` for the `default` namespace.
    pub fn named_namespace(&self) -> Option<String> {
        let name =
            self.metadata().get(metadata::NAMESPACE).filter(|name| !name.is_empty() && *name != DEFAULT_NAMESPACE)?;
        Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
    }

    /// Returns the namespace whose Raft group executes the call, or `None` if the system Raft group executes it.
    pub fn target_namespace(&self) -> Option<String> {
        match self.operation()? {
            ("Membership", "TransferLeader") | ("Time", "AdvanceClock") => self.named_namespace(),
            ("Membership" | "Namespaces" | "Time" | "Users", _) => None,
            _ => self.named_namespace(),
        }
    }

    /// Returns whether only the leader can execute the call.
    pub fn needs_leader(&self) -> bool {
        !self.is_for_any_node()
            && !self.has_consistency(metadata::CONSISTENCY_STALE)
            && !self.has_consistency(metadata::CONSISTENCY_INCOMPLETE)
    }

    /// Returns whether any node can execute the operation, regardless of the requested read consistency.
    pub fn is_for_any_node(&self) -> bool {
        matches!(self.operation(), None | Some(("Cluster" | "Backups", _)))
    }

    /// Returns the [`metadata::NODE`] header, if the operation is one that a client can address to a member.
    pub fn named_node(&self) -> Option<&HeaderValue> {
        self.metadata().get(metadata::NODE).filter(|_| matches!(self.operation(), Some(("Cluster" | "Backups", _))))
    }

    /// Returns whether the call operates on the local files of the node that received it.
    pub fn is_about_own_replica(&self) -> bool {
        use v1::{CreateBackupRequest, CreateSnapshotRequest, GetStateDigestRequest, ScrubRequest};
        [GetStateDigestRequest::PATH, CreateSnapshotRequest::PATH, ScrubRequest::PATH, CreateBackupRequest::PATH]
            .contains(&self.path())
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
        matches!(self.operation(), Some(("Cluster", "GetClusterStatus" | "GetStateDigest")))
            && !self.has_consistency(metadata::CONSISTENCY_CURRENT)
    }

    /// Returns whether the RPC can modify user accounts, which could invalidate the caller's own credentials. This
    /// includes namespace operations, because deleting a namespace also deletes the permissions granted in it.
    pub fn changes_users(&self) -> bool {
        matches!(self.operation(), Some(("Users" | "Namespaces", _)))
    }

    /// Returns whether the call is a publish or consume stream.
    pub fn is_stream(&self) -> bool {
        is_multiplexed(self.path())
    }

    /// Returns whether the call delivers leased messages. Responses to such a call must not be delayed, or the leases
    /// could be invalid by the time they reach the client.
    pub fn returns_leases(&self) -> bool {
        matches!(self.operation(), Some(("Messages", "Consume" | "Receive")))
    }

    /// Returns the maximum request size for this RPC. Operations that carry message bodies use the `configured` limit.
    pub(super) fn request_limit(&self, configured: usize) -> RequestLimit {
        RequestLimit(match self.operation() {
            Some(("Messages" | "Schedules", _)) => configured + ENVELOPE_BYTES,
            Some(("Namespaces", _)) => UPLOAD_BYTES_MAX,
            _ if self.path() == v1::LoadTimeZonesRequest::PATH => UPLOAD_BYTES_MAX,
            _ => HEADERS_BYTES_MAX + ENVELOPE_BYTES,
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
