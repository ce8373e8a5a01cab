//! Tests the job queue features: replacement by ID, delivery limits, on-demand delivery, revocation and history.

mod bulk;
mod debounce;
mod demand;
mod error_groups;
mod failed;
mod failure_details;
mod finished;
mod fixture;
mod groups;
mod group_order;
mod growth;
mod held;
mod history;
mod isolation;
mod outcomes;
mod pause;
mod push;
mod queue_limits;
mod recall_permission;
mod replace;
mod revocation;
mod search;
mod sweep;
mod versions;
mod vitals;
mod workload;
