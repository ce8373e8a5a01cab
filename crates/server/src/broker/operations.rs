//! The definition of each operation: its [`Profile`], its handler, its audit [`Class`] and its permission rule.
//!
//! The server does not compile unless every RPC of `dwell.v1` has a row here. The handlers of list requests also filter
//! their results by [`List`].

use dwell_proto::api::reserved_names::{REPLY_QUEUE_PREFIX, is_standard_declaration};
use dwell_proto::api::{MessageStream, Operation as _};
use dwell_proto::v1;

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

macro_rules! payload {
    ($request:ident) => { v1::$request };
    ($request:ident stream) => { MessageStream<v1::$request> };
}

macro_rules! operations {
    ($($profile:expr => {
        $($request:ident $($stream:ident)? => $handler:ident.$method:ident, $class:ident, $rule:expr;)*
    })*) => {
        $($(impl PermissionRule for v1::$request {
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
        PublishRequest => publish.publish, Traffic, |it| targets(&it.messages);
        AckRequest => leases.ack, Traffic, |it| vec![Read(&it.queue)];
        NackRequest => leases.nack, Traffic, |it| vec![Read(&it.queue)];
        ExtendRequest => leases.extend, Traffic, |it| vec![Read(&it.queue)];
        TransactRequest => publish.transact, Traffic, |request| {
            // An empty transaction names no queue, but it can create a durable producer.
            let empty = (request.acks.is_empty() && request.messages.is_empty()).then_some(AnyChange);
            request.acks.iter().map(|ack| Read(&ack.queue)).chain(targets(&request.messages)).chain(empty).collect()
        };
        // Producer IDs are scoped to the caller.
        GetProducerRequest => producers.get_producer, Status, |_| vec![User];
        GetOutcomeRequest => producers.get_outcome, Status, |_| vec![User];
        ListProducersRequest => producers.list_producers, Status, |_| vec![User];
        DeleteProducerRequest => producers.delete_producer, Change, |request| {
            vec![if request.user.is_some() { Administrator } else { AnyChange }]
        };
        GetQueueCountsRequest => queues.get_queue_counts, Status, |it| vec![viewed(&it.queue)];
        // Schedules. A schedule publishes messages, so declaring one also requires permission to publish.
        DeclareScheduleRequest => schedules.declare_schedule, Change, |request| {
            let message = request.definition.as_ref().and_then(|definition| definition.message.as_ref());
            std::iter::once(Configure(&request.schedule)).chain(message.into_iter().flat_map(targets_of)).collect()
        };
        DeleteScheduleRequest => schedules.delete_schedule, Change, |it| vec![Configure(&it.schedule)];
        PauseScheduleRequest => schedules.pause_schedule, Change, |it| vec![Configure(&it.schedule)];
        ResumeScheduleRequest => schedules.resume_schedule, Change, |it| vec![Configure(&it.schedule)];
        TriggerScheduleRequest => schedules.trigger_schedule, Change, |it| vec![Write(&it.schedule)];
        DescribeScheduleRequest => schedules.describe_schedule, Content, |it| vec![List(&it.schedule)];
        ListSchedulesRequest => schedules.list_schedules, Content, |_| vec![Admitted];
        PreviewScheduleRequest => schedules.preview_schedule, Status, |request| {
            let has_calendar = request.definition.as_ref().is_some_and(|definition| !definition.calendar.is_empty());
            vec![if has_calendar { Admitted } else { User }]
        };
        // Calendars. Anyone can use one, and so learn its hours, but a change moves other people's work.
        DeclareCalendarRequest => calendars.declare_calendar, Change, |it| vec![Configure(&it.calendar)];
        ImportDatesRequest => calendars.import_dates, Change, |it| vec![Configure(&it.calendar)];
        DeleteCalendarRequest => calendars.delete_calendar, Change, |it| vec![Configure(&it.calendar)];
        GetCalendarRequest => calendars.get_calendar, Status, |_| vec![Admitted];
        ListCalendarsRequest => calendars.list_calendars, Status, |_| vec![Admitted];
        PreviewCalendarRequest => calendars.preview_calendar, Status, |_| vec![Admitted];
    }
    Profile { is_multiplexed: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        PublishStreamRequest stream => publish.publish_stream, Traffic,
            |it| it.publish.as_ref().map_or(vec![User], |it| targets(&it.messages));
    }
    Profile { is_multiplexed: true, returns_leases: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        // Only an attach request needs a permission, because a consumer's later requests affect the same queue.
        ConsumeRequest stream => consume.consume, Traffic, |it| match &it.request {
            Some(v1::consume_request::Request::Attach(attach)) => attach.requirements(),
            _ => vec![User],
        };
    }
    Profile { returns_leases: true, ..Profile::new(Scope::Namespace, Size::Messages) } => {
        ReceiveRequest => receive.receive, Traffic, |it| vec![Read(&it.queue)];
    }
    Profile::new(Scope::Namespace, Size::Small) => {
        // Queues. A dead-letter target also requires read permission on the queue and write permission on the target.
        // The handler checks those for a declaration, because redeclaring an existing queue does not require them.
        DeclareQueueRequest => queues.declare_queue, Change, declared;
        UpdateQueueRequest => queues.update_queue, Change, updated;
        DeleteQueueRequest => queues.delete_queue, Change, |it| vec![Configure(&it.queue)];
        ListConsumersRequest => queues.list_consumers, Status, |it| vec![List(&it.queue)];
        ListDelayQueuesRequest => queues.list_delay_queues, Status, |it| match it.queue.as_str() {
            "" => vec![Admitted],
            queue => vec![List(queue)],
        };
        GetQueueSamplesRequest => queues.get_queue_samples, Status, |it| vec![List(&it.queue)];
        ListQueuesRequest => queues.list_queues, Status, |_| vec![Admitted];
        DescribeQueueRequest => queues.describe_queue, Status, |it| match it.renew {
            // A responder checks whether a requester is still waiting. The queue's random name is its authorization.
            true if it.queue.starts_with(REPLY_QUEUE_PREFIX) => vec![AnyChange],
            _ => vec![viewed(&it.queue)],
        };
        // Exchange requests. A binding requires read permission on its source and write permission on its destination.
        DeclareExchangeRequest => exchanges.declare_exchange, Change, |request| {
            // Standard exchanges are created on first use. The handler checks the alternate exchange.
            vec![if is_standard_declaration(request) { Admitted } else { Configure(&request.exchange) }]
        };
        DeleteExchangeRequest => exchanges.delete_exchange, Change, |it| vec![Configure(&it.exchange)];
        ListExchangesRequest => exchanges.list_exchanges, Status,
            |it| vec![if it.exact { List(&it.prefix) } else { Admitted }];
        BindRequest => exchanges.bind, Change, |it| binding(it.binding.as_ref());
        UnbindRequest => exchanges.unbind, Change, |it| binding(it.binding.as_ref());
        ListBindingsRequest => exchanges.list_bindings, Status, |_| vec![Admitted];
        // Only administrators may change policies, because a policy can redirect or delete any queue's messages.
        SetPolicyRequest => policies.set_policy, Change, |_| vec![Administrator];
        DeletePolicyRequest => policies.delete_policy, Change, |_| vec![Administrator];
        SetDefaultQueueTypeRequest => policies.set_default_queue_type, Change, |_| vec![Administrator];
        ListPoliciesRequest => policies.list_policies, Status, |_| vec![Admitted];
        // Outboxes are scoped to the caller.
        ReportOutboxRequest => outboxes.report_outbox, Traffic, |_| vec![AnyChange];
        ListOutboxesRequest => outboxes.list_outboxes, Status, |_| vec![Admitted];
        DeleteOutboxRequest => outboxes.delete_outbox, Change, |request| {
            vec![if request.user.is_some() { Administrator } else { AnyChange }]
        };
        // The records of `dwell apply`.
        DeclareFileRequest => files.declare_file, Change, |it| vec![Configure(&it.file)];
        RecordFileObjectRequest => files.record_file_object, Change, recorded;
        GetFileRequest => files.get_file, Status, |it| vec![List(&it.file)];
        // Operations on stored messages. The recall permission also covers messages published by other users.
        RecallRequest => inventory.recall, Targeted, |it| recalled(it.target.as_ref());
        RescheduleRequest => inventory.reschedule, Targeted, |it| recalled(it.target.as_ref());
        // The handler authorizes and audits each request in the batch as a call of its own.
        MutateBatchRequest => inventory.mutate_batch, Status, |_| vec![User];
        ExpireNowRequest => inventory.expire_now, Targeted, |it| recalled(it.target.as_ref());
        RecallMatchingRequest => inventory.recall_matching, Change, |it| match &it.selection {
            Some(selection) if is_purge(selection) => vec![Purge(&selection.queue)],
            _ => selected(it.selection.as_ref()),
        };
        RescheduleMatchingRequest => inventory.reschedule_matching, Change, |it| selected(it.selection.as_ref());
        ExpireMatchingRequest => inventory.expire_matching, Change, |it| selected(it.selection.as_ref());
        // Returning dead letters to their original queues requires only the recall permission. Moving messages to any
        // other queue also requires read permission on the source. Otherwise, users could gain access to messages by
        // moving them to a queue that they can read.
        RetryRequest => inventory.retry, Targeted, |it| recalled(it.target.as_ref());
        RetryMatchingRequest => inventory.retry_matching, Change, |it| selected(it.selection.as_ref());
        MoveMatchingRequest => inventory.move_matching, Change, |request| {
            let mut needs = selected(request.selection.as_ref());
            needs.extend(request.selection.iter().flat_map(named_queues).map(Read));
            needs.push(Write(&request.to_queue));
            needs
        };
        GetMessageRequest => inventory.get_message, Content, |it| vec![Browse(&it.queue)];
        GetHistoryRequest => inventory.get_history, Content, |it| vec![Browse(&it.queue)];
        GetJobHistoryRequest => inventory.get_job_history, Content, |it| vec![Browse(&it.queue)];
        ListFinishedJobsRequest => inventory.list_finished_jobs, Content, |it| vec![Browse(&it.queue)];
        ListErrorGroupsRequest => inventory.list_error_groups, Content,
            |it| vec![if it.queue.is_empty() { Admitted } else { Browse(&it.queue) }];
        ExportMessagesRequest => inventory.export_messages, Content, |it| vec![Browse(&it.queue)];
        BrowseMessagesRequest => inventory.browse_messages, Content, |it| vec![Browse(&it.queue)];
        SearchMessagesRequest => inventory.search_messages, Content,
            |it| vec![if it.queue.is_empty() { Admitted } else { Browse(&it.queue) }];
        ForecastRequest => inventory.forecast, Status, |it| vec![viewed(&it.queue)];
        GetTimelineRequest => inventory.get_timeline, Status,
            |it| vec![if it.queue.is_empty() { Admitted } else { List(&it.queue) }];
        GetPauseStatusRequest => pause.get_pause_status, Status, |_| vec![Admitted];
        ResumeNamespaceRequest => pause.resume_namespace, Change, |_| vec![Administrator];
        GetTimeZonesRequest => zones.get_time_zones, Status, |_| vec![User];
        TransferLeaderRequest => membership.transfer_leader, Change, |_| vec![Administrator];
        AdvanceClockRequest => time.advance_clock, Change, |_| vec![Administrator];
    }
    Profile { is_diagnostic: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        // Any user may read the cluster status, because clients need it to find the leader.
        GetClusterStatusRequest => cluster.get_cluster_status, Status, |_| vec![User];
    }
    Profile::new(Scope::Replica, Size::Small) => {
        // Connections reveal the users and addresses of every namespace.
        ListConnectionsRequest => cluster.list_connections, Status, |_| vec![Administrator];
        GetErasureStatusRequest => cluster.get_erasure_status, Status, |_| vec![Administrator];
    }
    Profile { is_diagnostic: true, uses_own_files: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        // Computing a state digest is restricted, because it reads all of a replica's data.
        GetStateDigestRequest => cluster.get_state_digest, Status, |_| vec![Administrator];
    }
    Profile { uses_own_files: true, ..Profile::new(Scope::Replica, Size::Small) } => {
        ScrubRequest => cluster.scrub, Change, |_| vec![Administrator];
        CreateSnapshotRequest => cluster.create_snapshot, Change, |_| vec![Administrator];
    }
    Profile::new(Scope::Member, Size::Small) => {
        // Backups need a role, because a backup contains all data, including password hashes.
        GetBackupIndexRequest => backups.get_backup_index, Status, |_| vec![Backup];
    }
    Profile { uses_own_files: true, ..Profile::new(Scope::Member, Size::Small) } => {
        CreateBackupRequest => backups.create_backup, Change, |_| vec![Backup];
    }
    Profile::new(Scope::Namespace, Size::Upload) => {
        LoadTimeZonesRequest => zones.load_time_zones, Change, |_| vec![Administrator];
    }
    Profile::new(Scope::System, Size::Small) => {
        AddMemberRequest => membership.add_member, Change, |_| vec![Membership];
        RemoveMemberRequest => membership.remove_member, Change, |_| vec![Membership];
        RequestErasureRequest => cluster.request_erasure, Change, |_| vec![Administrator];
        SetClusterTimeRequest => time.set_cluster_time, Change, |_| vec![Administrator];
    }
    Profile::new(Scope::Accounts, Size::Upload) => {
        // Namespace operations. The handlers withhold the names and totals that the user may not see.
        CreateNamespaceRequest => namespaces.create_namespace, Change, |_| vec![Administrator];
        RestoreNamespaceRequest stream => namespaces.restore_namespace, Change, |_| vec![Administrator];
        UpdateNamespaceRequest => namespaces.update_namespace, Change, |_| vec![Administrator];
        DeleteNamespaceRequest => namespaces.delete_namespace, Change, |_| vec![Administrator];
        DescribeNamespaceRequest => namespaces.describe_namespace, Status, |_| vec![User];
        ListNamespacesRequest => namespaces.list_namespaces, Status, |_| vec![User];
        DrainNodeRequest => namespaces.drain_node, Change, |_| vec![Membership];
        GetPlacementRequest => namespaces.get_placement, Status, |_| vec![Membership];
    }
    Profile::new(Scope::Accounts, Size::Small) => {
        AddUserRequest => users.add_user, Change, |_| vec![Administrator];
        RemoveUserRequest => users.remove_user, Change, |_| vec![Administrator];
        SetPasswordRequest => users.set_password, Change, |_| vec![Administrator];
        SetPermissionRequest => users.set_permission, Change, |_| vec![Administrator];
        SetAuthMethodsRequest => users.set_auth_methods, Change, |_| vec![Administrator];
        ListUsersRequest => users.list_users, Status, |_| vec![Administrator];
        ListSessionsRequest => users.list_sessions, Status, |_| vec![Administrator];
        EndSessionsRequest => users.end_sessions, Change, |_| vec![Administrator];
    }
}
