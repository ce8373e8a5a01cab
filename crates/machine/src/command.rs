//! Commands, in the form in which they are stored in the Raft log.
//!
//! The types are protobuf messages so that a later format can add fields to them. Tags
//! are never reused. Each log entry holds a format version followed by one [`Batch`].

mod cluster;
mod calendar;
mod consumer;
mod message;
mod exchange;
mod partition;
mod namespace;
mod outbox;
mod file;
mod amqp;
mod setting_text;
mod suspension;
mod push_request;
mod push;
mod queue_settings;
mod queue;
mod policy;
mod backoff;
mod mutation;
mod schedule;
mod storage_limits;
mod time;
mod user;
mod console_session;
mod time_zones;
mod kind;
mod format;
mod user_scope;
mod digest;
mod compact;
mod batch;

pub use amqp::*;
pub use batch::*;
pub use calendar::*;
pub use cluster::*;
pub use compact::*;
pub use console_session::*;
pub use consumer::*;
pub use exchange::*;
pub use file::*;
pub use format::*;
pub use kind::*;
pub use message::*;
pub use mutation::*;
pub use namespace::*;
pub use outbox::*;
pub use partition::*;
pub use policy::*;
pub use push::*;
pub use push_request::*;
pub use queue::*;
pub use queue_settings::*;
pub use schedule::*;
pub use storage_limits::*;
pub use suspension::*;
pub use time::*;
pub use time_zones::*;
pub use user::*;
pub use user_scope::*;
