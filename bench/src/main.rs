//! `dwell-bench` benchmarks Dwell against other brokers or builds. See `bench/README.md`.

mod usage;
mod files;
mod quiet;
mod results;
mod assignment;
mod drivers;
mod load;
mod load_process;
mod systems;
mod workloads;
mod report;
mod attacks;
mod namespaces;
mod console;
mod outbox;
mod backup;
mod import;
mod orders;
mod steady;
mod arguments;
mod runner;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::arguments::{Arguments, Command};

// The load generator shares the CPUs with the servers, so it should be as fast as `dwell bench`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Silence lapin, which would log an error for each of thousands of connections when a server stops.
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn,lapin=off".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let Arguments { command, dwell } = Arguments::parse();
    match run_until_stopped(command, dwell.as_deref()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn run_until_stopped(command: Command, dwell: Option<&Path>) -> anyhow::Result<()> {
    tokio::select! {
        outcome = run(command, dwell) => outcome,
        stopped = stopped() => stopped,
    }
}

async fn run(command: Command, dwell: Option<&Path>) -> anyhow::Result<()> {
    // Only the subcommands that start a server require the binary to exist.
    let dwell = || arguments::dwell(dwell);
    match command {
        Command::Run(arguments) => runner::run(&arguments, &dwell()?).await,
        Command::Quick(arguments) => runner::quick(&arguments, &dwell()?).await,
        Command::Attacks(arguments) => attacks::run(&arguments, &dwell()?).await,
        Command::Namespaces(arguments) => namespaces::run(&arguments, &dwell()?).await,
        Command::Console(arguments) => console::run(&arguments, &dwell()?).await,
        Command::Import(arguments) => import::run(&arguments, &dwell()?).await,
        Command::Outbox(arguments) => outbox::run(&arguments, &dwell()?).await,
        Command::Backup(arguments) => backup::run(&arguments, &dwell()?).await,
        Command::Orders(arguments) => orders::run(&arguments, &dwell()?).await,
        Command::Steady(arguments) => steady::run(&arguments, &dwell()?).await,
        Command::Ratios(arguments) => report::targets::check(&arguments.output),
        Command::Report(arguments) => report::write(&arguments.output),
        Command::Load => load::serve().await,
    }
}

/// Resolves with an error on SIGINT or SIGTERM. The caller then drops the benchmark, which kills its child processes.
async fn stopped() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        _ = terminate.recv() => {}
    }
    anyhow::bail!("interrupted by a signal")
}
