//! The queries, and the [`Machine`](crate::Machine) whose methods they are.

pub(crate) mod machine;
pub(crate) mod status;
pub(crate) mod erasure;
pub(crate) mod views;
pub(crate) mod schedule_search;
pub(crate) mod consumers;
pub(crate) mod push;
pub(crate) mod activity;
mod outboxes;
pub(crate) mod calendars;
mod files;
pub(crate) mod owned_work;
pub(crate) mod vitals;
pub(crate) mod fullness;
pub(crate) mod delay_queues;
pub(crate) mod message_lookup;
pub(crate) mod prefetch;
pub(crate) mod browse;
pub(crate) mod export;
pub(crate) mod error_groups;
pub(crate) mod search;

pub(crate) mod history;
pub(crate) mod finished_jobs;
pub(crate) mod dry_run;
pub(crate) mod growth;
pub(crate) mod authorization;
mod held_count;
pub(crate) mod forecast;
pub(crate) mod pause;
pub(crate) mod workload;
mod period_counts;
pub(crate) mod timeline;
pub(crate) mod diagnostics;
mod partition;
