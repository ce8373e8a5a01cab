//! The Rust client of Dwell.
//!
//! A [`Client`] is given the addresses of one or more nodes. Any node serves any call; the client learns who
//! leads and goes there directly, and goes elsewhere when that node fails. Everything that can be repeated
//! safely is repeated, with backoff, until [`ClientOptions::retry_deadline`]:
//!
//! * A [`Publisher`] numbers its requests, so that a publish repeated after a failover is stored once.
//! * A [`Transaction`] acknowledges and publishes in one step, and is done once.
//! * A [`Consumer`] keeps its id, so that it keeps its leases when its stream breaks and it attaches again.
//! * A message that is published within an OpenTelemetry span carries its context, as W3C trace context in its headers,
//!   and the consumer goes on from [`Delivery::span_context`].
//! * Where an outcome cannot be known, the error says so: [`Error::Timeout`] and [`Error::Unknown`].
//!
//! Its calls are for one namespace: [`ClientOptions::namespace`]. [`Client::within`] gives a client of another.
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

mod backoff;
mod backup;
mod call;
mod client;
mod cluster;
mod connections;
mod consumer;
mod declared;
mod delivery;
mod directory;
mod error;
mod exchanges;
mod inventory;
mod keeper;
mod line;
mod login;
mod message;
mod namespaces;
mod options;
mod producers;
mod published;
mod publisher;
mod schedules;
mod scope;
mod scrub;
mod settings;
mod settle;
mod time;
mod trace;
mod transaction;
mod users;
mod zones;

pub use backup::BackupStream;
pub use client::Client;
pub use cluster::{ClusterDigest, NodeDigest};
pub use consumer::Consumer;
pub use declared::Declared;
pub use delivery::Delivery;
pub use dwell_proto::DEFAULT_NAMESPACE;
pub use dwell_proto::v1::{
    BackoffKind, BackupBegin, BackupChunk, BrowseMessagesResponse as BrowsePage, ClockStatus,
    CreateNamespaceResponse as NamespaceCreated, Death, DeathReason, DescribeScheduleResponse as ScheduleReport,
    DiskSpace, Due, DueTime, Exchange, ExchangeKind, Firing, FiringOutcome, FirstState, ForecastResponse as Forecast,
    GetClusterStatusResponse as ClusterStatus, GetPlacementResponse as Placement,
    GetProducerResponse as ProducerReport, GetStateDigestResponse as StateDigest, GetZonesResponse as Zones, Handle,
    HeaderType, Keeper, LoadZonesResponse as ZonesLoaded, Member, Message, MessageState, Misfire, Move, MovedSchedule,
    Namespace, Overflow, Permission, PlacedNode, PreviewScheduleResponse as SchedulePreview, Proofs, Queue,
    QueueCounts, QueueSettings as DeclaredQueueSettings, QueueTotals, Quotas, RemoveUserResponse as UserRemoved,
    ReviseProgress, Schedule, ScheduleDefinition as DeclaredScheduleDefinition, ScrubProgress, StoredMessage, User,
    ZoneRules, ZoneSource, clock_status, schedule_definition::Recurrence,
};
pub use dwell_transport::TlsFiles;
pub use error::Error;
pub use exchanges::{Binding, Destination, ExchangeSettings};
pub use inventory::{BrowseOptions, Filter, NewTime, Revised, Revising, Revision, RevisionOutcome, Selection, Target};
pub use keeper::QueueKeeper;
pub use line::LocalServices;
pub use login::{Login, Token};
pub use message::PublishMessage;
pub use namespaces::NamespaceSettings;
/// The version whose current context is looked at: another one's is not seen.
pub use opentelemetry;
pub use options::{ClientOptions, Consistency, ConsumeOptions, PublisherOptions};
pub use published::{PublishOutcome, Published, StoredCopy};
pub use publisher::{Confirm, Publisher};
pub use schedules::ScheduleDefinition;
pub use settings::{Backoff, QueueSettings};
pub use transaction::Transaction;
