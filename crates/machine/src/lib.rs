//! The deterministic state machine of Dwell.
//!
//! It is a function from state, machine time and commands to new state, replies and effects. It does no I/O,
//! reads no clock, draws no random number and knows neither gRPC nor Raft nor RocksDB: it sees ordered rows
//! through the small [`Store`] trait. Every rule of `docs/semantics.md` lives here.

#![warn(clippy::iter_over_hash_type)]

mod backoff;
mod body;
mod browse;
mod capacity;
mod catalog;
mod command;
mod consumer;
mod death;
mod dedupe;
mod digest;
mod dispatch;
mod dry_run;
mod due;
mod elapsed;
mod ending;
mod exchange;
mod group;
mod holding;
mod identity;
mod key;
mod known_counts;
mod lease;
mod letter_targets;
mod lifecycle;
pub mod limits;
mod machine;
mod migrate;
mod namespace;
mod onward;
mod outcome;
mod owner;
mod passing;
mod problem;
mod producer;
mod publish;
mod queue;
mod ready;
mod record;
mod recurrence;
mod redrive;
mod release;
mod renewal;
mod replan;
mod reply;
mod revise;
mod revise_matching;
mod routing;
mod row_key;
mod schedule;
mod set_time;
mod sorted_map;
mod state;
mod store;
mod topology;
mod transact;
mod usage;
mod user;
mod value;
mod view;
mod walk;
mod zones;

pub use body::read_message;
pub use browse::{Browse, Page};
pub use catalog::Catalog;
pub use command::*;
pub use digest::{DigestBuilder, StateDigest};
pub use due::{DueCount, Forecast};
pub use identity::{found_anew, found_namespace};
pub use machine::{Machine, read_catalog};
pub use problem::{DeadEnd, Inspector, Problem};
pub use producer::{ProducerView, of_user};
pub use record::{
    Counts, Death, DeathReason, FiringRecord, MessageRecord, MovedSchedule, NamespaceRecord, Totals, UserRecord,
};
pub use recurrence::{CronError, RecurrenceError};
pub use renewal::ZonesView;
pub use reply::{
    Applied, CloseReason, Delivery, Effect, FirstState, PublishResult, Refusal, Released, Reply, RevisionOutcome,
    RoutedCopy, Stayed, TimeSet,
};
pub use row_key::RowKey;
pub use schedule::{FiringOutcome, preview};
pub use sorted_map::SortedMap;
pub use store::{MemoryStore, Store, StoreError, StoreRead, Table};
pub use usage::Usage;
pub use value::Value;
pub use view::{ExchangeView, Found, Keeper, MessageState, MessageView, QueueView, ScheduleView};
pub use zones::{ZoneDatabase, ZonesError, build_edition, is_newer, renewal_by_build};
