//! The node: gRPC front end, forwarding to the leader, deliveries, HTTP for metrics and health.

mod access;
mod amqp;
mod api;
mod asker;
pub mod backup;
mod called;
mod config;
mod deadline;
mod doors;
mod encoded;
mod fence;
mod following;
mod forward;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod hosting;
mod http;
mod hub;
mod known_hosts;
mod memory;
mod metrics;
mod namespace;
mod node;
mod overview;
mod process;
mod processors;
mod recovery;
mod replicas;
mod requests_end;
mod restoring;
mod revocation;
pub mod salvage;
mod scrubber;
mod services;
mod standstill;
mod status;
mod stop;
mod stores;
mod tls;
mod traces;
mod under_way;
mod validate;
mod watermarks;
mod within;

/// The edition of the time-zone database that this build brings.
pub use dwell_machine::build_edition;

pub use config::{Config, ConfigError, ConfigOverrides, Effective, Member, MemberError, Problem, example};
pub use http::{ENROLMENT_PATH, ENROLMENT_STARTED};
pub use memory::MemoryBudget;
pub use node::{Environment, Node, ServerError, run};
pub use watermarks::{Figures, Meter};
