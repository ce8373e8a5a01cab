//! The deterministic state machine of Dwell.
//!
//! The state machine takes commands and the cluster time as input, updates its state, and returns replies and effects.
//! It performs no I/O, reads no clock, uses no randomness, and does not depend on gRPC, Raft or RocksDB. It keeps its
//! data in ordered key-value tables, which it accesses through the small [`Store`] trait. This crate implements every
//! rule in `docs/reference/semantics.md`.
//!
//! The modules are layered. Each module depends only on the modules listed above it.
//!
//! | module | role |
//! |---|---|
//! | [`limits`] | fixed limits and work budgets |
//! | `name_pattern` | regular expressions for permissions and policies |
//! | `error_pattern` | the part of an error that does not vary between messages |
//! | `cron` | the cron expression parser |
//! | `command`, `record` | the data in log entries and in rows |
//! | `time_zones` | the time zone database |
//! | `calendar` | opening hours, working time and working days |
//! | `refusal`, `effect`, `reply` | the results of commands |
//! | `store` | the [`Store`] trait, tables, keys and values |
//! | `recurrence` | due times of schedules |
//! | `routing` | matching messages against an exchange's bindings |
//! | `state` | components with private state: timers, leases, consumers, queues, schedules and so on |
//! | `apply` | command handlers, which coordinate the components |
//! | `conversion` | converting the rows of a 0.3.0 backup |
//! | `restore` | preparing restored data for a new cluster or namespace |
//! | `query` | [`Machine`] and its queries |

#![warn(clippy::iter_over_hash_type)]

pub mod limits;
mod name_pattern;
mod error_pattern;
mod cron;
mod command;
mod record;
mod time_zones;
mod calendar;
mod refusal;
mod effect;
mod reply;
mod store;
mod recurrence;
mod routing;
mod state;
mod apply;
mod conversion;
mod restore;
mod query;

pub use calendar::{Calendar, CalendarError, CoverageWarning, InvalidCalendar, WorkingDelay, ZonedCalendar};
pub use command::*;
pub use conversion::{Change, convert, table_for_conversion};
pub use cron::describe_cron;
pub use cron::dialect::{CronDialect, CronTranslation};
pub use cron::error::CronError;
pub use cron::recurrence_error::RecurrenceError;
pub use cron::translate::translate_cron;
pub use effect::{CloseReason, Delivery, Effect, PullStatus, RevokeReason};
pub use name_pattern::{NamePattern, PatternError};
pub use query::activity::{Activity, BusyQueue};
pub use query::authorization::RemovedRoute;
pub use query::browse::{Browse, Page};
pub use query::calendars::CalendarUsers;
pub use query::consumers::{ConsumerState, ConsumerView};
pub use query::delay_queues::DelayQueue;
pub use query::diagnostics::{DeadEnd, Inspector, Problem};
pub use query::dry_run::DryRun;
pub use query::erasure::PendingDeletions;
pub use query::error_groups::{ErrorGroup, ErrorScan};
pub use query::export::{ExportPage, Exported, Omission};
pub use query::finished_jobs::{FinishedJob, FinishedScan, HistoryPosition};
pub use query::forecast::{DueCount, Forecast};
pub use query::fullness::{Fullness, LimitUse, QueueLimit};
pub use query::growth::Growth;
pub use query::history::{HistoryCoverage, HistoryLink, HistoryPage, HistorySubject};
pub use query::machine::Machine;
pub use query::message_lookup::{Found, MessageView};
pub use query::owned_work::{OwnedWork, WorkAction};
pub use query::pause::PauseStatus;
pub use query::prefetch::{Lookup, LookupKind};
pub use query::push::PushQueue;
pub use query::schedule_search::ScheduleSearch;
pub use query::search::{Search, SearchMatch, SearchPurpose, SearchStep};
pub use query::status::{TimeZonesView, Usage};
pub use query::timeline::{Timeline, TimelineBucket, TimelineScan};
pub use query::views::{ExchangeView, ExclusiveOwner, ProducerView, QueueView, ScheduleView};
pub use query::vitals::{Abandonment, GroupObstacle, LATE_AFTER_MS, Obstacle, Vitals, VitalsScan};
pub use query::workload::Workload;
pub use record::{
    AppliedPolicies, CalendarRecord, ConflictOutcome, ConflictResult, Counts, Death, DeathReason, Disposition,
    FileRecord, FiringOutcome, FiringProblem, FiringRecord, HeldMessages, HistoryEvent, HistoryEventKind, ImportRecord,
    MessageRecord, MovedFrom, MovedSchedule, MutationOutcome, NamespaceRecord, OutboxRecord, QueueKind, Totals,
    UserRecord,
};
pub use recurrence::description::describe_schedule;
pub use recurrence::periods::{CalendarUnit, Periods, PeriodsError};
pub use recurrence::{ScheduleCalendar, check_calendar_zone, meets_transition, preview};
pub use refusal::Refusal;
pub use reply::{
    Applied, BulkCounts, CalendarOutcome, OriginalState, PublishResult, Released, Reply, RoutedCopy, ScanStart,
    SettingDifference, Skipped, TimeSet,
};
pub use restore::{bootstrap_namespace, read_recovery_point_ms, rebootstrap};
pub use state::calendars::StoredCalendar;
pub use state::last_failures::LastFailure;
pub use state::message_records::{read_delivered, read_message};
pub use state::messages::MessageState;
pub use state::meta::read_time_ms;
pub use state::system::catalog::{Catalog, read_catalog};
pub use store::digest::{DigestBuilder, StateDigest};
pub use store::error::StoreError;
pub use store::memory::MemoryStore;
pub use store::row_key::RowKey;
pub use store::sorted_map::SortedMap;
pub use store::table::Table;
pub use store::traits::{Store, StoreRead};
pub use store::value::Value;
pub use time_zones::tzdb::{TimeZoneDatabase, TimeZonesError, build_tzdb_version, bundled_tzdb_update, is_newer};
