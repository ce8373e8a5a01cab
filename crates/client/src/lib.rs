//! An asynchronous client for Dwell, a replicated broker for delayed, scheduled and recallable messages.
//!
//! Create a [`Client`] from the addresses of one or more nodes. Any node can serve any call, but the client discovers
//! the leader, connects to it directly, and fails over automatically.
//!
//! A client operates on one namespace, set by [`ClientOptions::namespace`]. Use [`Client::with_namespace`] to access
//! another.
//!
//! # Examples
//!
//! Publish a message with a five-second delay, then consume it:
//!
//! ```no_run
//! # async fn example() -> Result<(), dwell_client::Error> {
//! use std::time::Duration;
//!
//! use dwell_client::{Client, ConsumeOptions, PublishMessage, QueueSettings};
//!
//! let client = Client::connect(["127.0.0.1:7600"])?;
//! client.declare_queue("reminders", QueueSettings::default()).await?;
//! let message = PublishMessage::new("reminders", "water the plants").delay(Duration::from_secs(5));
//! let published = client.publish_one(message).await?;
//! println!("stored as {:?}", published.handle);
//!
//! let mut consumer = client.consume("reminders", ConsumeOptions::default()).await?;
//! while let Some(delivery) = consumer.next().await {
//!     let delivery = delivery?;
//!     println!("{:?}", delivery.message.body);
//!     delivery.ack().await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Retries
//!
//! Operations that are safe to retry are retried with backoff until [`ClientOptions::retry_deadline`] expires.
//!
//! - A [`Publisher`] is idempotent: a request that is resent after a failover is stored only once.
//! - A [`Transaction`] acknowledges and publishes atomically, and is applied only once.
//! - [`Client::send_sequenced`] and a [`Pipeline`] apply a request only once even if the application restarts.
//! - A [`Consumer`] reconnects without a time limit, and keeps its leases across reconnects.
//!
//! [`Error::Timeout`] and [`Error::Unknown`] mean that the operation may or may not have taken effect.
//!
//! # Tracing
//!
//! A message published inside an OpenTelemetry span carries the W3C trace context in its headers. Consumers read it
//! with [`Delivery::span_context`].
//!
//! # Layers
//!
//! The internal modules, from lowest to highest, are `types` (API data and errors), `config` (options), `connection`
//! (node selection and retries), `publisher` and `consumer` (streams that survive a failover), and `client` (one file
//! per service).

mod types;

mod config;

mod connection;

mod publisher;

mod consumer;

mod client;

pub use client::Client;
pub use client::backup::BackupStream;
pub use client::cluster::{ClusterDigest, NodeDigest};
pub use client::exchanges::{Binding, ExchangeSettings};
pub use client::exclusive_owner::QueueOwnership;
pub use client::incomplete_reads::IncompleteReads;
pub use client::inventory::{
    BrowseOptions, BulkMutation, Filter, Mutation, MutationResult, NewTime, Selection, Target, TimelineOptions,
};
pub use client::namespaces::{NamespaceSettings, RestorePart};
pub use client::schedules::ScheduleDefinition;
pub use client::sequenced::{Pipeline, SequencedOutcome, SequencedRequest};
pub use client::transaction::Transaction;
pub use config::login::{Login, Token};
pub use config::options::{ClientOptions, Consistency, ConsumeOptions, PublisherOptions};
pub use consumer::Consumer;
pub use consumer::delivery::Delivery;
pub use dwell_proto::DEFAULT_NAMESPACE;
pub use dwell_proto::duration;
pub use dwell_proto::limits;
pub use dwell_proto::rate;
pub use dwell_proto::v1::AddUserRequest;
pub use dwell_proto::v1::GetErasureStatusResponse as ErasureStatus;
pub use dwell_proto::v1::PushSettings;
pub use dwell_proto::v1::RestorePoint;
pub use dwell_proto::v1::{AdvanceClockResponse as ClockAdvanced, BusyQueue};
pub use dwell_proto::v1::{
    AmqpOverflow, AmqpSettings, ArchiveStatus, AuthMethods, BackupBegin, BrowseMessagesResponse as BrowsePage,
    ClockStatus, ConsoleSession, CreateNamespaceResponse as NamespaceCreated, Death, DeathReason,
    DescribeScheduleResponse as ScheduleReport, DiskSpace, Due, DueTime, EndSessionsResponse as SessionsEnded,
    Exchange, ExchangeKind, ExclusiveOwner, Firing, FiringOutcome, ForecastResponse as Forecast,
    GetClusterStatusResponse as ClusterStatus, GetPlacementResponse as Placement,
    GetProducerResponse as ProducerReport, GetStateDigestResponse as StateDigest, GetTimeZonesResponse as TimeZones,
    Handle, HashProperty, HeaderType, LoadTimeZonesResponse as TimeZonesLoaded, Member, Message, MessageState, Misfire,
    Move, MovedSchedule, MutationOutcome, MutationProgress, Namespace, OriginalState, PauseStatus, Permission,
    PlacedNode, PreviewScheduleResponse as SchedulePreview, Queue, QueueCounts, QueueSettings as DeclaredQueueSettings,
    QueueTotals, QueueType, Quotas, RemoveUserResponse as UserRemoved, Schedule,
    ScheduleDefinition as DeclaredScheduleDefinition, ScrubProgress, SearchProgress, StoredMessage, TimeZoneRules,
    TimeZoneSource, User, binding::Destination, clock_status, schedule_definition::Recurrence,
};
pub use dwell_proto::v1::{
    Calendar, CalendarDefinition, CalendarTiming, DateEntry, DatePeriod, GetCalendarResponse as CalendarReport,
    ImportedDates, Opening, PreviewCalendarRequest, PreviewCalendarResponse as CalendarPreview, Weekday, WeeklyPeriod,
    WhenClosed,
};
pub use dwell_proto::v1::{CalendarUnit, GetTimelineResponse as Timeline, TimelineBucket, TimelineQueue};
pub use dwell_proto::v1::{ClientConnection, ClientProtocol};
pub use dwell_proto::v1::{ClusterHealth, NamespaceAtRisk, cluster_health};
pub use dwell_proto::v1::{
    ConflictAction, ConflictOutcome, ConflictResult, Disposition, FailedSettings, GetHistoryResponse as History,
    HistoryEvent, HistoryEventKind, HistorySettings, RateLimit as DeclaredRateLimit,
};
pub use dwell_proto::v1::{ConsumerState, QueueConsumer, QueueHealth, QueueRates, QueueSample, QueueStatus, WaitCause};
pub use dwell_proto::v1::{
    CronDialect, DeclareScheduleResponse as ScheduleDeclared, ListSchedulesResponse as SchedulePage, Overlap,
};
pub use dwell_proto::v1::{
    DeclareFileRequest, File as FileRecord, FileObject, RecordFileObjectRequest, RecordedObject, file_object,
};
pub use dwell_proto::v1::{DelayQueue, ListDelayQueuesResponse as DelayQueues};
pub use dwell_proto::v1::{DurableProducer, ProducerSequence};
pub use dwell_proto::v1::{
    ErrorGroup, GetJobHistoryResponse as JobHistory, HistoryGap, JobStage, LastFailure,
    ListErrorGroupsResponse as ErrorGroups,
};
pub use dwell_proto::v1::{ErrorReason, Failure, FieldViolation};
pub use dwell_proto::v1::{FinishedJob, ListFinishedJobsResponse as FinishedJobs};
pub use dwell_proto::v1::{ListPoliciesResponse as PolicyList, Policy, PolicySettings, PolicyTarget};
pub use dwell_proto::v1::{Outbox, ReportOutboxRequest as OutboxReport};
pub use dwell_transport::TlsFiles;
/// A re-export of the `opentelemetry` crate. Spans created with an incompatible version of that crate are not
/// propagated.
pub use opentelemetry;
pub use publisher::{Confirm, Publisher};
pub use types::declared::Declared;
pub use types::error::Error;
pub use types::failure_report::FailureReport;
pub use types::message::PublishMessage;
pub use types::published::{PublishOutcome, Published, StoredCopy};
pub use types::settings::*;
