"""The gRPC methods that the client uses."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from google.protobuf.message import Message

from dwell.v1 import (
    cluster_pb2,
    exchanges_pb2,
    inventory_pb2,
    messages_pb2,
    namespaces_pb2,
    policies_pb2,
    queues_pb2,
    schedules_pb2,
    time_pb2,
    users_pb2,
)

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)


@dataclass(frozen=True)
class Method(Generic[Request, Response]):
    """The path, request type and response type of a gRPC method."""

    path: str
    request: type[Request]
    response: type[Response]


def _method(name: str, request: type[Request], response: type[Response]) -> Method[Request, Response]:
    return Method(f"/dwell.v1.{name}", request, response)


PUBLISH = _method("Messages/Publish", messages_pb2.PublishRequest, messages_pb2.PublishResponse)
CONSUME = _method("Messages/Consume", messages_pb2.ConsumeRequest, messages_pb2.ConsumeResponse)
RECEIVE = _method("Messages/Receive", messages_pb2.ReceiveRequest, messages_pb2.ReceiveResponse)
ACK = _method("Messages/Ack", messages_pb2.AckRequest, messages_pb2.AckResponse)
NACK = _method("Messages/Nack", messages_pb2.NackRequest, messages_pb2.NackResponse)
EXTEND = _method("Messages/Extend", messages_pb2.ExtendRequest, messages_pb2.ExtendResponse)
TRANSACT = _method("Messages/Transact", messages_pb2.TransactRequest, messages_pb2.TransactResponse)

RECALL = _method("Inventory/Recall", inventory_pb2.RecallRequest, inventory_pb2.MutationResponse)
RESCHEDULE = _method("Inventory/Reschedule", inventory_pb2.RescheduleRequest, inventory_pb2.MutationResponse)
EXPIRE = _method("Inventory/ExpireNow", inventory_pb2.ExpireNowRequest, inventory_pb2.MutationResponse)
RECALL_MATCHING = _method(
    "Inventory/RecallMatching", inventory_pb2.RecallMatchingRequest, inventory_pb2.MutationProgress
)
RESCHEDULE_MATCHING = _method(
    "Inventory/RescheduleMatching", inventory_pb2.RescheduleMatchingRequest, inventory_pb2.MutationProgress
)
EXPIRE_MATCHING = _method(
    "Inventory/ExpireMatching", inventory_pb2.ExpireMatchingRequest, inventory_pb2.MutationProgress
)
REDRIVE_MATCHING = _method(
    "Inventory/RedriveMatching", inventory_pb2.RedriveMatchingRequest, inventory_pb2.MutationProgress
)
GET = _method("Inventory/GetMessage", inventory_pb2.GetMessageRequest, inventory_pb2.GetMessageResponse)
HISTORY = _method("Inventory/GetHistory", inventory_pb2.GetHistoryRequest, inventory_pb2.GetHistoryResponse)
BROWSE = _method("Inventory/BrowseMessages", inventory_pb2.BrowseMessagesRequest, inventory_pb2.BrowseMessagesResponse)
FORECAST = _method("Inventory/Forecast", inventory_pb2.ForecastRequest, inventory_pb2.ForecastResponse)
GET_TIMELINE = _method("Inventory/GetTimeline", inventory_pb2.GetTimelineRequest, inventory_pb2.GetTimelineResponse)

DECLARE_QUEUE = _method("Queues/DeclareQueue", queues_pb2.DeclareQueueRequest, queues_pb2.DeclareQueueResponse)
UPDATE_QUEUE = _method("Queues/UpdateQueue", queues_pb2.UpdateQueueRequest, queues_pb2.UpdateQueueResponse)
DELETE_QUEUE = _method("Queues/DeleteQueue", queues_pb2.DeleteQueueRequest, queues_pb2.DeleteQueueResponse)
LIST_QUEUES = _method("Queues/ListQueues", queues_pb2.ListQueuesRequest, queues_pb2.ListQueuesResponse)
DESCRIBE_QUEUE = _method("Queues/DescribeQueue", queues_pb2.DescribeQueueRequest, queues_pb2.DescribeQueueResponse)

DECLARE_EXCHANGE = _method(
    "Exchanges/DeclareExchange", exchanges_pb2.DeclareExchangeRequest, exchanges_pb2.DeclareExchangeResponse
)
DELETE_EXCHANGE = _method(
    "Exchanges/DeleteExchange", exchanges_pb2.DeleteExchangeRequest, exchanges_pb2.DeleteExchangeResponse
)
LIST_EXCHANGES = _method(
    "Exchanges/ListExchanges", exchanges_pb2.ListExchangesRequest, exchanges_pb2.ListExchangesResponse
)
BIND = _method("Exchanges/Bind", exchanges_pb2.BindRequest, exchanges_pb2.BindResponse)
UNBIND = _method("Exchanges/Unbind", exchanges_pb2.UnbindRequest, exchanges_pb2.UnbindResponse)

SET_POLICY = _method("Policies/SetPolicy", policies_pb2.SetPolicyRequest, policies_pb2.SetPolicyResponse)
DELETE_POLICY = _method("Policies/DeletePolicy", policies_pb2.DeletePolicyRequest, policies_pb2.DeletePolicyResponse)
LIST_POLICIES = _method("Policies/ListPolicies", policies_pb2.ListPoliciesRequest, policies_pb2.ListPoliciesResponse)
SET_DEFAULT_QUEUE_TYPE = _method(
    "Policies/SetDefaultQueueType", policies_pb2.SetDefaultQueueTypeRequest, policies_pb2.SetDefaultQueueTypeResponse
)

DECLARE_SCHEDULE = _method(
    "Schedules/DeclareSchedule", schedules_pb2.DeclareScheduleRequest, schedules_pb2.DeclareScheduleResponse
)
DELETE_SCHEDULE = _method(
    "Schedules/DeleteSchedule", schedules_pb2.DeleteScheduleRequest, schedules_pb2.DeleteScheduleResponse
)
PAUSE_SCHEDULE = _method(
    "Schedules/PauseSchedule", schedules_pb2.PauseScheduleRequest, schedules_pb2.PauseScheduleResponse
)
RESUME_SCHEDULE = _method(
    "Schedules/ResumeSchedule", schedules_pb2.ResumeScheduleRequest, schedules_pb2.ResumeScheduleResponse
)
TRIGGER_SCHEDULE = _method(
    "Schedules/TriggerSchedule", schedules_pb2.TriggerScheduleRequest, schedules_pb2.TriggerScheduleResponse
)
DESCRIBE_SCHEDULE = _method(
    "Schedules/DescribeSchedule", schedules_pb2.DescribeScheduleRequest, schedules_pb2.DescribeScheduleResponse
)
LIST_SCHEDULES = _method(
    "Schedules/ListSchedules", schedules_pb2.ListSchedulesRequest, schedules_pb2.ListSchedulesResponse
)
PREVIEW_SCHEDULE = _method(
    "Schedules/PreviewSchedule", schedules_pb2.PreviewScheduleRequest, schedules_pb2.PreviewScheduleResponse
)

ADD_USER = _method("Users/AddUser", users_pb2.AddUserRequest, users_pb2.AddUserResponse)
REMOVE_USER = _method("Users/RemoveUser", users_pb2.RemoveUserRequest, users_pb2.RemoveUserResponse)
SET_PASSWORD = _method("Users/SetPassword", users_pb2.SetPasswordRequest, users_pb2.SetPasswordResponse)
SET_PERMISSION = _method("Users/SetPermission", users_pb2.SetPermissionRequest, users_pb2.SetPermissionResponse)
LIST_USERS = _method("Users/ListUsers", users_pb2.ListUsersRequest, users_pb2.ListUsersResponse)

CLUSTER_STATUS = _method(
    "Cluster/GetClusterStatus", cluster_pb2.GetClusterStatusRequest, cluster_pb2.GetClusterStatusResponse
)
ADVANCE_CLOCK = _method("Time/AdvanceClock", time_pb2.AdvanceClockRequest, time_pb2.AdvanceClockResponse)
CREATE_NAMESPACE = _method(
    "Namespaces/CreateNamespace", namespaces_pb2.CreateNamespaceRequest, namespaces_pb2.CreateNamespaceResponse
)
DELETE_NAMESPACE = _method(
    "Namespaces/DeleteNamespace", namespaces_pb2.DeleteNamespaceRequest, namespaces_pb2.DeleteNamespaceResponse
)
