//! One file for each command, or for a family of them.

pub mod amqp;
pub mod backup;
pub mod binding;
pub mod cluster;
pub mod completion;
pub mod consume;
pub mod dev;
pub mod exchange;
pub mod filter;
pub mod import;
pub mod inventory;
pub mod message;
pub mod namespace;
pub mod permission;
pub mod pod;
pub mod publish;
pub mod queue;
pub mod receive;
pub mod revise;
pub mod schedule;
pub mod server;
pub mod settle;
pub mod target;
pub mod user;
pub mod version;
pub mod zones;

use futures::future::LocalBoxFuture;

use crate::arguments::{Arguments, Command};
use crate::bench;
use crate::logging::{self, LogFormat};

/// Runs the command.
pub async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let (global, of_cluster) = (&arguments.global, &arguments.global.of_cluster());
    if !matches!(arguments.command, Command::Server(_) | Command::Pod(_)) {
        logging::start(LogFormat::Text, "warn");
    }
    // Each boxed by itself: as one state machine with room for all, they take the compiler far longer.
    let running: LocalBoxFuture<'_, anyhow::Result<()>> = match arguments.command {
        Command::Server(arguments) => Box::pin(server::run(arguments)),
        Command::Pod(arguments) => Box::pin(pod::run(of_cluster, arguments)),
        Command::Dev(arguments) => Box::pin(dev::run(arguments)),
        Command::Amqp(arguments) => Box::pin(amqp::run(of_cluster, arguments)),
        Command::Namespace(arguments) => Box::pin(namespace::run(of_cluster, arguments)),
        Command::Queue(arguments) => Box::pin(queue::run(global, arguments)),
        Command::Exchange(arguments) => Box::pin(exchange::run(global, arguments)),
        Command::Binding(arguments) => Box::pin(binding::run(global, arguments)),
        Command::Publish(arguments) => Box::pin(publish::run(global, arguments)),
        Command::Consume(arguments) => Box::pin(consume::run(global, arguments)),
        Command::Receive(arguments) => Box::pin(receive::run(global, arguments)),
        Command::Recall(arguments) => Box::pin(revise::recall(global, arguments)),
        Command::Reschedule(arguments) => Box::pin(revise::reschedule(global, arguments)),
        Command::Expire(arguments) => Box::pin(revise::expire(global, arguments)),
        Command::Redrive(arguments) => Box::pin(revise::redrive(global, arguments)),
        Command::Get(arguments) => Box::pin(inventory::get(global, arguments)),
        Command::Browse(arguments) => Box::pin(inventory::browse(global, arguments)),
        Command::Forecast(arguments) => Box::pin(inventory::forecast(global, arguments)),
        Command::Schedule(arguments) => Box::pin(schedule::run(global, arguments)),
        Command::Version => return version::run(global.output),
        Command::Completion(arguments) => return completion::run(&arguments),
        Command::Cluster(arguments) => Box::pin(cluster::run(global, arguments)),
        Command::User(arguments) => Box::pin(user::run(global, arguments)),
        Command::Zones(arguments) => Box::pin(zones::run(global, arguments)),
        Command::Permission(arguments) => Box::pin(permission::run(global, arguments)),
        Command::Import(arguments) => Box::pin(import::run(global, arguments)),
        Command::Backup(arguments) => Box::pin(backup::run(global, arguments)),
        Command::Bench(arguments) => Box::pin(bench::run(global, arguments)),
    };
    running.await
}
