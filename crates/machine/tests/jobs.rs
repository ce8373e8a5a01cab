//! Tests the job queue features: replacement by ID, delivery limits, on-demand delivery, revocation and history.

mod debounce;
mod demand;
mod fixture;
mod groups;
mod group_order;
mod history;
mod isolation;
mod queue_limits;
mod recall_permission;
mod replace;
mod revocation;
mod versions;
