//! The protobuf records that are stored in the state machine's tables.

mod encoding;

mod token_bucket;
mod count_page;

mod group;
mod history;
mod failure;
mod message;
mod message_id;
mod lease;
mod garbage;
mod calendar;
mod schedule;
mod namespace;
mod outbox;
mod file;
mod policy;
mod push;
mod queue;
mod session;
mod time;
mod topology;
mod user;
mod time_zones;

pub use calendar::*;
pub use failure::*;
pub use file::*;
pub use history::*;
pub use message::*;
pub use namespace::*;
pub use outbox::*;
pub use policy::*;
pub use queue::*;
pub use session::*;

pub(crate) use count_page::CountPageRecord;
pub(crate) use encoding::*;
pub(crate) use garbage::*;
pub(crate) use group::*;
pub(crate) use lease::*;
pub(crate) use message_id::{IdDigest, IdRecord};
pub(crate) use push::*;
pub use schedule::*;
pub use time_zones::*;
pub(crate) use token_bucket::TokenBucket;
pub(crate) use topology::*;
pub use user::*;
