//! Imports definitions and messages from RabbitMQ.
//!
//! [`import_definitions`] creates the objects in an exported definitions file. [`move_messages`] then empties the
//! queues of the running broker into them.
//!
//! The modules, lowest layer first:
//!
//! - `definitions`, `mapping`: the contents of the file, and the namespace of each virtual host.
//! - `state`, `plan`, `planner`: what the cluster has, and what to create. The objects inside a namespace are planned
//!   and declared by `dwell-apply`.
//! - `selection`, `topology`: reading the file, and importing its definitions.
//! - `source`, `remaining_delay`, `drain`: the connection to RabbitMQ, and moving its messages.

mod definitions;
mod mapping;
mod state;
mod plan;
mod planner;
mod selection;
mod topology;
mod source;
mod remaining_delay;
mod drain;

pub use drain::move_messages;
pub use selection::Selection;
pub use topology::import_definitions;
