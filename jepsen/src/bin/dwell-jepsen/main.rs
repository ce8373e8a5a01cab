//! `dwell-jepsen` injects faults into a cluster of `dwell` servers and checks the history that the test clients
//! recorded.

mod arguments;
mod check;
mod disaster;
mod incident;
mod outcome;
mod run;
mod scenarios;
mod soak;
mod suite;

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Parser as _;
use dwell_jepsen::harness::Sandbox;
use tokio::signal::unix::{SignalKind, signal};

use self::arguments::{Arguments, BreakCommand, Command};

fn main() -> ExitCode {
    match execute() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn execute() -> anyhow::Result<bool> {
    // Silence the AMQP client (lapin), which logs an error for every broken connection. The history already records
    // those failures.
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn,lapin=off".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let arguments = Arguments::parse();
    match arguments.command {
        Command::Check(arguments) => check::check(&arguments),
        Command::Incident(arguments) => until_interrupted(incident::run(&arguments)).map(|()| true),
        Command::Break(command) => {
            // Dropping the sandbox removes its network namespaces and mounts, so it must outlive every task that uses
            // them.
            let sandbox = Sandbox::enter()?;
            until_interrupted(run_faults(&command, &sandbox))
        }
    }
}

/// Runs `work` on a new runtime, whose tasks have all ended when this returns.
fn until_interrupted<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    runtime.block_on(async {
        tokio::select! {
            outcome = work => outcome,
            interrupted = interruption() => interrupted.and_then(|()| anyhow::bail!("interrupted")),
        }
    })
}

async fn run_faults(command: &BreakCommand, sandbox: &Sandbox) -> anyhow::Result<bool> {
    match command {
        BreakCommand::Run(arguments) => run::run(arguments, sandbox).await,
        BreakCommand::Suite(arguments) => suite::suite(arguments, sandbox).await,
        BreakCommand::Disaster(arguments) => disaster::run(arguments, sandbox).await.map(|()| true),
        BreakCommand::Soak(arguments) => soak::soak(arguments, sandbox).await,
    }
}

/// Waits for SIGINT, SIGTERM or SIGHUP.
async fn interruption() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    tokio::select! {
        pressed = tokio::signal::ctrl_c() => pressed?,
        _ = terminate.recv() => {}
        _ = hang_up.recv() => {}
    }
    Ok(())
}
