//! The subcommands. Each module implements a command or a group of related commands.

mod delay_queues;
mod matching_schedules;
mod pause;

pub mod transfer;
pub mod amqp;
pub mod apply;
pub mod backup;
pub mod bench;
pub mod calendar;
pub mod cluster;
pub mod completion;
pub mod consume;
pub mod dev;
pub mod error_groups;
pub mod exchange;
pub mod get;
pub mod import;
pub mod list;
pub mod man;
pub mod mutate;
pub mod namespace;
pub mod outbox;
pub mod pod;
pub mod policy;
pub mod publish;
pub mod queue;
pub mod schedule;
pub mod server;
pub mod test_server;
pub mod timeline;
pub mod user;
pub mod version;
