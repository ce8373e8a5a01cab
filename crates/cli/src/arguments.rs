//! Options that several commands share.

mod builder;
mod choice;
mod confirm;
mod directory;
mod size;
mod time;
pub mod password;
mod global;
mod node;
mod outbox_database;
pub mod message;
pub mod calendar_timing;
pub mod filter;
pub mod target;
pub mod settle;

pub use self::builder::SetIfSome;
pub use self::choice::{choice_name, choices, one_of};
pub use self::confirm::ConfirmArguments;
pub use self::directory::local_directory;
pub use self::global::{GLOBAL_HEADING, GlobalArguments, ReadArguments};
pub use self::node::NodeArguments;
pub use self::outbox_database::OutboxDatabaseArguments;
pub use self::size::parse_bytes;
pub use self::time::{LocalZone, Time};
