//! The definition of each operation: its [`Profile`], its handler, its audit [`Class`], its partition rule and its
//! permission rule.
//!
//! The server does not compile unless every RPC of `dwell.v1` has a row here. The handlers of list requests also filter
//! their results by [`List`].
//!
//! A partition rule is a method of [`Coordinator`]. An operation of the whole cluster has `first`, as it is never divided.

use dwell_partitions::Coordinator;
use dwell_proto::api::reserved_names::{REPLY_QUEUE_PREFIX, is_standard_declaration};
use dwell_proto::api::{MessageStream, Operation as _};
use dwell_proto::v1;
use futures::future::BoxFuture;
use tonic::Status;

use crate::audit::Class;
use crate::auth::Requirement::{
    Administrator, Admitted, AnyChange, Backup, Browse, Configure, List, Membership, Purge, Read, User, Write,
};
use crate::auth::requirements::{
    PermissionRule, Requirements, binding, declared, is_purge, named_queues, recalled, recorded, selected, targets,
    targets_of, updated, viewed,
};
use crate::broker::context::CallContext;
use crate::broker::local::{Handler, Handling, LocalBroker};
use crate::broker::profile::{Profile, Scope, Size};

/// A callback that is generic over the operation type. It lets a protocol front end select an operation by its RPC path
/// at runtime.
pub trait Visitor<T> {
    /// Invokes the callback for the operation type `O`.
    fn visit<O: Handler>(self) -> T;
}

/// The request types of the table.
mod requests {
    pub use dwell_proto::peer::{AwaitReadyRequest, GetWorkloadRequest, SyncTopologyRequest};
    pub use dwell_proto::v1::*;
}

macro_rules! payload {
    ($request:ident) => { requests::$request };
    ($request:ident stream) => { MessageStream<requests::$request> };
}

macro_rules! operations {
    ($($profile:expr => {
        $($request:ident $($stream:ident)? => $handler:ident.$method:ident, $class:ident, $partition_rule:ident, $rule:expr;)*
    })*) => {
        $($(impl PermissionRule for requests::$request {
            fn requirements(&self) -> Requirements<'_> {
                let rule: fn(&Self) -> Requirements<'_> = $rule;
                rule(self)
            }
        }

        impl Handler for payload!($request $($stream)?) {
            const PROFILE: Profile = $profile;
            const AUDIT_CLASS: Class = Class::$class;

            fn handle<'a>(self, broker: &'a LocalBroker, call: &'a CallContext) -> Handling<'a, Self::Response> {
                Box::pin(async move { broker.$handler.$method(call, self).await.map(Into::into) })
            }

            fn coordinate(self, coordinator: Coordinator) -> BoxFuture<'static, Result<Self::Response, Status>> {
                Box::pin(async move { coordinator.$partition_rule(self).await })
            }
        })*)*

        /// Applies `visitor` to the operation at `path`, if there is one.
        pub fn dispatch<T>(path: &str, visitor: impl Visitor<T>) -> Option<T> {
            match path {
                $($(<payload!($request $($stream)?)>::PATH => Some(visitor.visit::<payload!($request $($stream)?)>()),)*)*
                _ => None,
            }
        }
    };
}

operations! {
    Profile::new(Scope::Namespace, Size::Messages) => {
        PublishRequest => publish.publish, Traffic, publish, |it| targets(&it.messages);
        AckRequest => leases.ack, Traffic, settle, |it| vec![Read(&it.queue)];
        NackRequest => leases.nack, Traffic, settle, |it| vec![Read(&it.queue)];
        ExtendRequest => leases.extend, Traffic, settle, |it| vec![Read(&it.queue)];
        TransactRequest => publish.transact, Traffic, transact, |request| {
            // An empty transaction names no queue, but it can create a durable producer.
            let empty = (request.acks.is_empty() && request.messages.is_empty()).then_some(AnyChange);
            request.acks.iter().map(|ack| Read(&ack.queue)).chain(targets(&request.messages)).chain(empty).collect()
        };
        // Producer IDs are scoped to the caller.
        GetProducerRequest => producers.get_producer, Status, get_producer, |_| vec![User];
        GetOutcomeRequest => producers.get_outcome, Status, get_outcome, |_| vec![User];
        ListProducersRequest => producers.list_producers, Status, list_producers, |_| vec![User];
        DeleteProducerRequest => producers.delete_producer, Change, delete_producer, |request| {
            vec![if request.user.is_some() { Administrator } else { AnyChange }]
        };
        GetQueueCountsRequest => queues.get_queue_counts, Status, get_queue_counts, |it| vec![viewed(&it.queue)];
        // Schedules. A schedule publishes messages, so declaring one also requires permission to publish.
        DeclareScheduleRequest => schedules.declare_schedule, Change, declare_schedule, |request| {
            let message = request.definition.as_ref().and_then(|definition| definition.message.as_ref());
            std::iter::once(Configure(&request.schedule)).chain(message.into_iter().flat_map(targets_of)).collect()
        };
        DeleteScheduleRequest => schedules.delete_schedule, Change, by_schedule, |it| vec![Configure(&it.schedule)];
        PauseScheduleRequest => schedules.pause_schedule, Change, by_schedule, |it| vec![Configure(&it.schedule)];
        ResumeScheduleRequest => schedules.resume_schedule, Change, by_schedule, |it| vec![Configure(&it.schedule)];
        TriggerScheduleRequest => schedules.trigger_schedule, Change, by_schedule, |it| vec![Write(&it.schedule)];
        DescribeScheduleRequest => schedules.describe_schedule, Content, by_schedule, |it| vec![List(&it.schedule)];
        ListSchedulesRequest => schedules.list_schedules, Content, list_schedules, |_| vec![Admitted];
        PreviewScheduleRequest => schedules.preview_schedule, Status, first, |request| {
            let has_calendar = request.definition.as_ref().is_some_and(|definition| !definition.calendar.is_empty());
            vec![if has_calendar { Admitted } else { User }]
        };
        // Calendars. Anyone can use one, and so learn its hours, but a change moves other people's work.
        DeclareCalendarRequest => calendars.declare_calendar, Change, declare, |it| vec![Configure(&it.calendar)];
        ImportDatesRequest => calendars.import_dates, Change, change_topology, |it| vec![Configure(&it.calendar)];
        DeleteCalendarRequest => calendars.delete_calendar, Change, change_topology, |it| vec![Configure(&it.calendar)];
        GetCalendarRequest => calendars.get_calendar, Status, get_calendar, |_| vec![Admitted];
        ListCalendarsRequest => calendars.list_calendars, Status, read_topology, |_| vec![Admitted];
        PreviewCalendarRequest => calendars.preview_calendar, Status, first, |_| vec![Admitted];
    }
    Profile { is_multiplexed: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        PublishStreamRequest stream => publish.publish_stream, Traffic, publish_stream,
            |it| it.publish.as_ref().map_or(vec![User], |it| targets(&it.messages));
    }
    Profile { is_multiplexed: true, returns_leases: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        // Only an attach request needs a permission, because a consumer's later requests affect the same queue.
        ConsumeRequest stream => consume.consume, Traffic, consume, |it| match &it.request {
            Some(v1::consume_request::Request::Attach(attach)) => attach.requirements(),
            _ => vec![User],
        };
    }
    Profile { returns_leases: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        ReceiveRequest => receive.receive, Traffic, receive, |it| vec![Read(&it.queue)];
    }
    Profile::new(Scope::Namespace, Size::Small) => {
        // Queues. A dead-letter target also requires read permission on the queue and write permission on the target.
        // The handler checks those for a declaration, because redeclaring an existing queue does not require them.
        DeclareQueueRequest => queues.declare_queue, Change, declare_queue, declared;
        UpdateQueueRequest => queues.update_queue, Change, update_queue, updated;
        DeleteQueueRequest => queues.delete_queue, Change, delete_queue, |it| vec![Configure(&it.queue)];
        ListConsumersRequest => queues.list_consumers, Status, list_consumers, |it| vec![List(&it.queue)];
        ListDelayQueuesRequest => queues.list_delay_queues, Status, list_delay_queues, |it| match it.queue.as_str() {
            "" => vec![Admitted],
            queue => vec![List(queue)],
        };
        GetQueueSamplesRequest => queues.get_queue_samples, Status, get_queue_samples, |it| vec![List(&it.queue)];
        ListQueuesRequest => queues.list_queues, Status, list_queues, |_| vec![Admitted];
        DescribeQueueRequest => queues.describe_queue, Status, describe_queue, |it| match it.renew {
            // A responder checks whether a requester is still waiting. The queue's random name is its authorization.
            true if it.queue.starts_with(REPLY_QUEUE_PREFIX) => vec![AnyChange],
            _ => vec![viewed(&it.queue)],
        };
        // Exchange requests. A binding requires read permission on its source and write permission on its destination.
        DeclareExchangeRequest => exchanges.declare_exchange, Change, declare_exchange, |request| {
            // Standard exchanges are created on first use. The handler checks the alternate exchange.
            vec![if is_standard_declaration(request) { Admitted } else { Configure(&request.exchange) }]
        };
        DeleteExchangeRequest => exchanges.delete_exchange, Change, delete_exchange, |it| vec![Configure(&it.exchange)];
        ListExchangesRequest => exchanges.list_exchanges, Status, list_exchanges,
            |it| vec![if it.exact { List(&it.prefix) } else { Admitted }];
        BindRequest => exchanges.bind, Change, declare, |it| binding(it.binding.as_ref());
        UnbindRequest => exchanges.unbind, Change, change_topology, |it| binding(it.binding.as_ref());
        ListBindingsRequest => exchanges.list_bindings, Status, read_topology, |_| vec![Admitted];
        // Only administrators may change policies, because a policy can redirect or delete any queue's messages.
        SetPolicyRequest => policies.set_policy, Change, set_policy, |_| vec![Administrator];
        DeletePolicyRequest => policies.delete_policy, Change, change_topology, |_| vec![Administrator];
        SetDefaultQueueTypeRequest => policies.set_default_queue_type, Change, change_topology, |_| vec![Administrator];
        ListPoliciesRequest => policies.list_policies, Status, read_topology, |_| vec![Admitted];
        // Outboxes are scoped to the caller.
        ReportOutboxRequest => outboxes.report_outbox, Traffic, first, |_| vec![AnyChange];
        ListOutboxesRequest => outboxes.list_outboxes, Status, first, |_| vec![Admitted];
        DeleteOutboxRequest => outboxes.delete_outbox, Change, first, |request| {
            vec![if request.user.is_some() { Administrator } else { AnyChange }]
        };
        // The records of `dwell apply`.
        DeclareFileRequest => files.declare_file, Change, first, |it| vec![Configure(&it.file)];
        RecordFileObjectRequest => files.record_file_object, Change, first, recorded;
        GetFileRequest => files.get_file, Status, first, |it| vec![List(&it.file)];
        // Operations on stored messages. The recall permission also covers messages published by other users.
        RecallRequest => inventory.recall, Targeted, mutate, |it| recalled(it.target.as_ref());
        RescheduleRequest => inventory.reschedule, Targeted, mutate, |it| recalled(it.target.as_ref());
        // The handler authorizes and audits each request in the batch as a call of its own.
        MutateBatchRequest => inventory.mutate_batch, Status, mutate_batch, |_| vec![User];
        ExpireNowRequest => inventory.expire_now, Targeted, mutate, |it| recalled(it.target.as_ref());
        RecallMatchingRequest => inventory.recall_matching, Change, mutate_matching, |it| match &it.selection {
            Some(selection) if is_purge(selection) => vec![Purge(&selection.queue)],
            _ => selected(it.selection.as_ref()),
        };
        RescheduleMatchingRequest => inventory.reschedule_matching, Change, mutate_matching, |it| selected(it.selection.as_ref());
        ExpireMatchingRequest => inventory.expire_matching, Change, mutate_matching, |it| selected(it.selection.as_ref());
        // Returning dead letters to their original queues requires only the recall permission. Moving messages to any
        // other queue also requires read permission on the source. Otherwise, users could gain access to messages by
        // moving them to a queue that they can read.
        RetryRequest => inventory.retry, Targeted, mutate, |it| recalled(it.target.as_ref());
        RetryMatchingRequest => inventory.retry_matching, Change, mutate_matching, |it| selected(it.selection.as_ref());
        MoveMatchingRequest => inventory.move_matching, Change, mutate_matching, |request| {
            let mut needs = selected(request.selection.as_ref());
            needs.extend(request.selection.iter().flat_map(named_queues).map(Read));
            needs.push(Write(&request.to_queue));
            needs
        };
        GetMessageRequest => inventory.get_message, Content, by_message, |it| vec![Browse(&it.queue)];
        GetHistoryRequest => inventory.get_history, Content, by_message, |it| vec![Browse(&it.queue)];
        GetJobHistoryRequest => inventory.get_job_history, Content, by_message, |it| vec![Browse(&it.queue)];
        ListFinishedJobsRequest => inventory.list_finished_jobs, Content, list_finished_jobs, |it| vec![Browse(&it.queue)];
        ListErrorGroupsRequest => inventory.list_error_groups, Content, list_error_groups,
            |it| vec![if it.queue.is_empty() { Admitted } else { Browse(&it.queue) }];
        ExportMessagesRequest => inventory.export_messages, Content, export, |it| vec![Browse(&it.queue)];
        BrowseMessagesRequest => inventory.browse_messages, Content, browse, |it| vec![Browse(&it.queue)];
        SearchMessagesRequest => inventory.search_messages, Content, search,
            |it| vec![if it.queue.is_empty() { Admitted } else { Browse(&it.queue) }];
        ForecastRequest => inventory.forecast, Status, forecast, |it| vec![viewed(&it.queue)];
        GetTimelineRequest => inventory.get_timeline, Status, get_timeline,
            |it| vec![if it.queue.is_empty() { Admitted } else { List(&it.queue) }];
        GetPauseStatusRequest => pause.get_pause_status, Status, get_pause_status, |_| vec![Admitted];
        ResumeNamespaceRequest => pause.resume_namespace, Change, resume, |_| vec![Administrator];
        GetTimeZonesRequest => zones.get_time_zones, Status, get_time_zones, |_| vec![User];
        TransferLeaderRequest => membership.transfer_leader, Change, per_group, |_| vec![Administrator];
        AdvanceClockRequest => time.advance_clock, Change, advance_clock, |_| vec![Administrator];
    }
    Profile { is_diagnostic: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        // Any user may read the cluster status, because clients need it to find the leader.
        GetClusterStatusRequest => cluster.get_cluster_status, Status, first, |_| vec![User];
    }
    Profile::new(Scope::Replica, Size::Small) => {
        // Connections reveal the users and addresses of every namespace.
        ListConnectionsRequest => cluster.list_connections, Status, first, |_| vec![Administrator];
        GetErasureStatusRequest => cluster.get_erasure_status, Status, first, |_| vec![Administrator];
    }
    Profile { is_diagnostic: true, uses_own_files: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        // Computing a state digest is restricted, because it reads all of a replica's data.
        GetStateDigestRequest => cluster.get_state_digest, Status, per_group, |_| vec![Administrator];
    }
    Profile { uses_own_files: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        ScrubRequest => cluster.scrub, Change, per_group, |_| vec![Administrator];
        CreateSnapshotRequest => cluster.create_snapshot, Change, per_group, |_| vec![Administrator];
    }
    Profile::new(Scope::Member, Size::Small) => {
        // Backups need a role, because a backup contains all data, including password hashes.
        GetBackupIndexRequest => backups.get_backup_index, Status, per_group, |_| vec![Backup];
    }
    Profile { uses_own_files: true, ..Profile::new(Scope::Member, Size::Small) } => {
        CreateBackupRequest => backups.create_backup, Change, per_group, |_| vec![Backup];
    }
    Profile::new(Scope::Namespace, Size::Upload) => {
        // Only a coordinator reaches a partition with these, after partition 0 has authorized the change itself.
        SyncTopologyRequest => partitions.sync_topology, Status, per_group, |_| vec![User];
        GetWorkloadRequest => partitions.get_workload, Status, per_group, |it| vec![viewed(&it.queue)];
        AwaitReadyRequest => partitions.await_ready, Status, per_group, |it| vec![Read(&it.queue)];
        LoadTimeZonesRequest => zones.load_time_zones, Change, refuse, |_| vec![Administrator];
    }
    Profile::new(Scope::System, Size::Small) => {
        AddMemberRequest => membership.add_member, Change, first, |_| vec![Membership];
        RemoveMemberRequest => membership.remove_member, Change, first, |_| vec![Membership];
        RequestErasureRequest => cluster.request_erasure, Change, first, |_| vec![Administrator];
        SetClusterTimeRequest => time.set_cluster_time, Change, first, |_| vec![Administrator];
    }
    Profile::new(Scope::Accounts, Size::Upload) => {
        // Namespace operations. The handlers withhold the names and totals that the user may not see.
        CreateNamespaceRequest => namespaces.create_namespace, Change, first, |_| vec![Administrator];
        RestoreNamespaceRequest stream => namespaces.restore_namespace, Change, first, |_| vec![Administrator];
        UpdateNamespaceRequest => namespaces.update_namespace, Change, first, |_| vec![Administrator];
        DeleteNamespaceRequest => namespaces.delete_namespace, Change, first, |_| vec![Administrator];
        DescribeNamespaceRequest => namespaces.describe_namespace, Status, first, |_| vec![User];
        ListNamespacesRequest => namespaces.list_namespaces, Status, first, |_| vec![User];
        DrainNodeRequest => namespaces.drain_node, Change, first, |_| vec![Membership];
        GetPlacementRequest => namespaces.get_placement, Status, first, |_| vec![Membership];
    }
    Profile::new(Scope::Accounts, Size::Small) => {
        AddUserRequest => users.add_user, Change, first, |_| vec![Administrator];
        RemoveUserRequest => users.remove_user, Change, first, |_| vec![Administrator];
        SetPasswordRequest => users.set_password, Change, first, |_| vec![Administrator];
        SetPermissionRequest => users.set_permission, Change, first, |_| vec![Administrator];
        SetAuthMethodsRequest => users.set_auth_methods, Change, first, |_| vec![Administrator];
        ListUsersRequest => users.list_users, Status, first, |_| vec![Administrator];
        ListSessionsRequest => users.list_sessions, Status, first, |_| vec![Administrator];
        EndSessionsRequest => users.end_sessions, Change, first, |_| vec![Administrator];
    }
}
