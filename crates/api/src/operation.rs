//! The operations of the client API, and the traits that execute them.

use std::fmt::Debug;

use dwell_proto::v1;
use futures::future::BoxFuture;
use tonic::{Request, Response, Status};

use crate::payload::{MessageStream, Payload};

/// A future that resolves to the response to a request. Dropping the future cancels the request.
pub type ResponseFuture<'a, O> = BoxFuture<'a, Result<Response<<O as Operation>::Response>, Status>>;

/// An operation, identified by the type of its request.
pub trait Operation: Payload {
    /// The result of a successful call.
    type Response: Payload;

    /// The gRPC path of the operation. It also identifies the operation in audit records.
    const PATH: &'static str;

    /// Calls the operation on `broker`.
    fn call(broker: &dyn Broker, request: Request<Self>) -> ResponseFuture<'_, Self>;
}

/// A handler for one API operation. A type that implements this trait for every operation is a [`Broker`].
pub trait Serve<O: Operation> {
    /// Executes the operation once, without retries. If the call fails with `UNAVAILABLE`, the operation may or may not
    /// have taken effect.
    fn serve(&self, request: Request<O>) -> ResponseFuture<'_, O>;
}

macro_rules! operations {
    ($($service:ident.$method:ident($request:ty) -> $response:ty;)*) => {
        /// A service that can execute every [`Operation`] of the client API.
        pub trait Broker: $(Serve<$request> +)* Debug + Send + Sync {}

        impl<B: $(Serve<$request> +)* Debug + Send + Sync> Broker for B {}

        $(impl Operation for $request {
            type Response = $response;

            const PATH: &'static str = concat!("/dwell.v1.", stringify!($service), "/", stringify!($method));

            fn call(broker: &dyn Broker, request: Request<Self>) -> ResponseFuture<'_, Self> {
                broker.serve(request)
            }
        })*

        #[cfg(test)]
        const PATHS: &[&str] = &[$(<$request>::PATH),*];
    };
}

operations! {
    Backups.GetBackupIndex(v1::GetBackupIndexRequest) -> v1::GetBackupIndexResponse;
    Backups.CreateBackup(v1::CreateBackupRequest) -> MessageStream<v1::CreateBackupResponse>;
    Cluster.GetClusterStatus(v1::GetClusterStatusRequest) -> v1::GetClusterStatusResponse;
    Cluster.GetStateDigest(v1::GetStateDigestRequest) -> v1::GetStateDigestResponse;
    Cluster.CreateSnapshot(v1::CreateSnapshotRequest) -> v1::CreateSnapshotResponse;
    Cluster.Scrub(v1::ScrubRequest) -> MessageStream<v1::ScrubProgress>;
    Membership.AddMember(v1::AddMemberRequest) -> v1::AddMemberResponse;
    Membership.RemoveMember(v1::RemoveMemberRequest) -> v1::RemoveMemberResponse;
    Membership.TransferLeader(v1::TransferLeaderRequest) -> v1::TransferLeaderResponse;
    Exchanges.DeclareExchange(v1::DeclareExchangeRequest) -> v1::DeclareExchangeResponse;
    Exchanges.DeleteExchange(v1::DeleteExchangeRequest) -> v1::DeleteExchangeResponse;
    Exchanges.ListExchanges(v1::ListExchangesRequest) -> v1::ListExchangesResponse;
    Exchanges.Bind(v1::BindRequest) -> v1::BindResponse;
    Exchanges.Unbind(v1::UnbindRequest) -> v1::UnbindResponse;
    Exchanges.ListBindings(v1::ListBindingsRequest) -> v1::ListBindingsResponse;
    Inventory.Recall(v1::RecallRequest) -> v1::MutationResponse;
    Inventory.Reschedule(v1::RescheduleRequest) -> v1::MutationResponse;
    Inventory.ExpireNow(v1::ExpireNowRequest) -> v1::MutationResponse;
    Inventory.RecallMatching(v1::RecallMatchingRequest) -> MessageStream<v1::MutationProgress>;
    Inventory.RescheduleMatching(v1::RescheduleMatchingRequest) -> MessageStream<v1::MutationProgress>;
    Inventory.ExpireMatching(v1::ExpireMatchingRequest) -> MessageStream<v1::MutationProgress>;
    Inventory.RedriveMatching(v1::RedriveMatchingRequest) -> MessageStream<v1::MutationProgress>;
    Inventory.GetMessage(v1::GetMessageRequest) -> v1::GetMessageResponse;
    Inventory.GetHistory(v1::GetHistoryRequest) -> v1::GetHistoryResponse;
    Inventory.BrowseMessages(v1::BrowseMessagesRequest) -> v1::BrowseMessagesResponse;
    Inventory.Forecast(v1::ForecastRequest) -> v1::ForecastResponse;
    Inventory.GetTimeline(v1::GetTimelineRequest) -> v1::GetTimelineResponse;
    Messages.Publish(v1::PublishRequest) -> v1::PublishResponse;
    Messages.PublishStream(MessageStream<v1::PublishStreamRequest>) -> MessageStream<v1::PublishStreamResponse>;
    Messages.Consume(MessageStream<v1::ConsumeRequest>) -> MessageStream<v1::ConsumeResponse>;
    Messages.Receive(v1::ReceiveRequest) -> v1::ReceiveResponse;
    Messages.Ack(v1::AckRequest) -> v1::AckResponse;
    Messages.Nack(v1::NackRequest) -> v1::NackResponse;
    Messages.Extend(v1::ExtendRequest) -> v1::ExtendResponse;
    Messages.Transact(v1::TransactRequest) -> v1::TransactResponse;
    Messages.GetProducer(v1::GetProducerRequest) -> v1::GetProducerResponse;
    Messages.GetQueueCounts(v1::GetQueueCountsRequest) -> v1::GetQueueCountsResponse;
    Namespaces.CreateNamespace(v1::CreateNamespaceRequest) -> v1::CreateNamespaceResponse;
    Namespaces.RestoreNamespace(MessageStream<v1::RestoreNamespaceRequest>) -> v1::CreateNamespaceResponse;
    Namespaces.UpdateNamespace(v1::UpdateNamespaceRequest) -> v1::UpdateNamespaceResponse;
    Namespaces.DeleteNamespace(v1::DeleteNamespaceRequest) -> v1::DeleteNamespaceResponse;
    Namespaces.DescribeNamespace(v1::DescribeNamespaceRequest) -> v1::DescribeNamespaceResponse;
    Namespaces.ListNamespaces(v1::ListNamespacesRequest) -> v1::ListNamespacesResponse;
    Namespaces.DrainNode(v1::DrainNodeRequest) -> v1::DrainNodeResponse;
    Namespaces.GetPlacement(v1::GetPlacementRequest) -> v1::GetPlacementResponse;
    Policies.SetPolicy(v1::SetPolicyRequest) -> v1::SetPolicyResponse;
    Policies.DeletePolicy(v1::DeletePolicyRequest) -> v1::DeletePolicyResponse;
    Policies.ListPolicies(v1::ListPoliciesRequest) -> v1::ListPoliciesResponse;
    Policies.SetDefaultQueueType(v1::SetDefaultQueueTypeRequest) -> v1::SetDefaultQueueTypeResponse;
    Queues.DeclareQueue(v1::DeclareQueueRequest) -> v1::DeclareQueueResponse;
    Queues.UpdateQueue(v1::UpdateQueueRequest) -> v1::UpdateQueueResponse;
    Queues.DeleteQueue(v1::DeleteQueueRequest) -> v1::DeleteQueueResponse;
    Queues.ListQueues(v1::ListQueuesRequest) -> v1::ListQueuesResponse;
    Queues.DescribeQueue(v1::DescribeQueueRequest) -> v1::DescribeQueueResponse;
    Schedules.DeclareSchedule(v1::DeclareScheduleRequest) -> v1::DeclareScheduleResponse;
    Schedules.DeleteSchedule(v1::DeleteScheduleRequest) -> v1::DeleteScheduleResponse;
    Schedules.PauseSchedule(v1::PauseScheduleRequest) -> v1::PauseScheduleResponse;
    Schedules.ResumeSchedule(v1::ResumeScheduleRequest) -> v1::ResumeScheduleResponse;
    Schedules.TriggerSchedule(v1::TriggerScheduleRequest) -> v1::TriggerScheduleResponse;
    Schedules.DescribeSchedule(v1::DescribeScheduleRequest) -> v1::DescribeScheduleResponse;
    Schedules.ListSchedules(v1::ListSchedulesRequest) -> v1::ListSchedulesResponse;
    Schedules.PreviewSchedule(v1::PreviewScheduleRequest) -> v1::PreviewScheduleResponse;
    Time.SetClusterTime(v1::SetClusterTimeRequest) -> v1::SetClusterTimeResponse;
    Time.AdvanceClock(v1::AdvanceClockRequest) -> v1::AdvanceClockResponse;
    Users.AddUser(v1::AddUserRequest) -> v1::AddUserResponse;
    Users.RemoveUser(v1::RemoveUserRequest) -> v1::RemoveUserResponse;
    Users.SetPassword(v1::SetPasswordRequest) -> v1::SetPasswordResponse;
    Users.SetPermission(v1::SetPermissionRequest) -> v1::SetPermissionResponse;
    Users.SetAuthMethods(v1::SetAuthMethodsRequest) -> v1::SetAuthMethodsResponse;
    Users.ListUsers(v1::ListUsersRequest) -> v1::ListUsersResponse;
    TimeZones.GetTimeZones(v1::GetTimeZonesRequest) -> v1::GetTimeZonesResponse;
    TimeZones.LoadTimeZones(v1::LoadTimeZonesRequest) -> v1::LoadTimeZonesResponse;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;

    #[test]
    fn operations_match_the_rpcs_in_the_proto_files() {
        let files = prost_types::FileDescriptorSet::decode(dwell_proto::FILE_DESCRIPTOR_SET).unwrap().file;
        let mut declared = BTreeSet::new();
        for service in files.iter().filter(|file| file.package() == "dwell.v1").flat_map(|file| &file.service) {
            declared.extend(service.method.iter().map(|it| format!("/dwell.v1.{}/{}", service.name(), it.name())));
        }
        assert_eq!(declared, super::PATHS.iter().map(ToString::to_string).collect());
    }
}
