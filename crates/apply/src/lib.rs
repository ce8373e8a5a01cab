//! Declares the objects of a namespace from a file, and writes them as one, over the public API.
//!
//! [`apply`] plans a [`File`] against the namespace and executes the plan, and [`export`] is its inverse. The RabbitMQ
//! importer shares [`Object`], [`NamespaceState`] and [`Planner`].
//!
//! The modules, lowest layer first:
//!
//! - `id`, `object`, `state`, `references`: what can be declared, what a namespace has, and what needs what.
//! - `json`, `forms`, `secrets`, `file`, `schema`: the file format. Calendars, queues and schedules have the form of
//!   the HTTP API.
//! - `planner`, `plan`: the action for one object, and the steps for a whole file. Neither does any I/O.
//! - `summary`, `run`, `snapshot`: reporting and executing a plan, and writing a file.

mod id;
mod object;
mod state;
mod references;
mod json;
mod forms;
mod secrets;
mod file;
mod schema;
mod planner;
mod plan;
mod summary;
mod run;
mod snapshot;

pub use file::File;
pub use id::ObjectId;
pub use object::{Action, Object, is_rejection};
pub use planner::Planner;
pub use run::{Options, apply};
pub use schema::json_schema;
pub use snapshot::{Export, export};
pub use state::NamespaceState;
