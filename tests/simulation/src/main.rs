//! Runs the simulation with one seed and reports the result. Each seed needs its own process, because randomness is
//! seeded process-wide.

use std::fs;
use std::io::BufWriter;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context as _;
use clap::Parser;
use dwell_jepsen::scenarios::Scenario;
use dwell_simulation::epilogue::Epilogue;
use dwell_simulation::trial::{Outcome, Sabotage, Trial};
use rand::SeedableRng;
use rand::rngs::StdRng;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The stack size of the simulation. Unoptimized code copies the future of all clients several times.
const STACK_BYTES: usize = 16 << 20;

/// The number of panics in all tasks. Any panic fails the run.
static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Run a simulated cluster. Exits with status 1 if an invariant is violated or the run does not finish
#[derive(Debug, Clone, Parser)]
struct Arguments {
    /// Seed for all random choices
    #[arg(long)]
    seed: u64,

    /// Disable random fault injection
    #[arg(long)]
    without_faults: bool,

    /// Create several namespaces and move their replicas between nodes. The workload runs in a namespace with three
    /// replicas. The same seed produces a different run with this option
    #[arg(long)]
    namespaces: bool,

    /// Give the namespace of the workload three partitions. Any node can then fail while it coordinates a call
    #[arg(long, requires = "namespaces", conflicts_with = "epilogue")]
    partitioned: bool,

    /// Introduce a deliberate defect, to verify that the checkers detect it
    #[arg(long)]
    sabotage: Option<Sabotage>,

    /// Fault to inject at the end of the run; by default, it is chosen based on the seed
    #[arg(long)]
    epilogue: Option<Epilogue>,

    /// Scripted failure scenarios to run at the end, instead of choosing one from the seed
    #[arg(long, value_delimiter = ',', conflicts_with = "epilogue")]
    scenarios: Vec<Scenario>,

    /// Directory to write the history to, as JSON Lines
    #[arg(long, value_name = "DIRECTORY")]
    history: Option<PathBuf>,

    /// Directory for temporary node data, preferably on an in-memory file system
    #[arg(long, default_value = "/dev/shm")]
    scratch: PathBuf,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(arguments.seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "off".into());
    tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stderr).init();
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        report_panic(panic);
    }));
    // Use a new thread, so that thread-local random number generators are initialized from the seed.
    let outcome = std::thread::Builder::new().stack_size(STACK_BYTES).spawn({
        let arguments = arguments.clone();
        move || run(&arguments)
    })?;
    let outcome = match outcome.join() {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => {
            eprintln!("seed {}: the simulation failed: {error:#}", arguments.seed);
            return Ok(ExitCode::from(2));
        }
        Err(_) => return Ok(ExitCode::from(2)),
    };
    if let Some(directory) = &arguments.history {
        write_history(&outcome, directory).with_context(|| format!("cannot write to {}", directory.display()))?;
    }
    let panics = PANICS.load(Ordering::Relaxed);
    let summary = &outcome.report.summary;
    println!(
        "seed {} nodes {} faults {} events {} confirmed {} delivered {} redelivered {} violations {} panics {panics} \
         finished {} simulated_s {:.1} fingerprint {:016x}",
        arguments.seed,
        outcome.nodes,
        outcome.plan.len() + outcome.changes.0.len(),
        outcome.history.events.len(),
        summary.confirmed,
        summary.delivered,
        summary.redelivered,
        outcome.violations().len(),
        outcome.failure.is_none(),
        outcome.elapsed.as_secs_f64(),
        outcome.fingerprint(),
    );
    if outcome.is_valid() && panics == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    eprint!("seed {}: {outcome}", arguments.seed);
    Ok(ExitCode::FAILURE)
}

fn run(arguments: &Arguments) -> anyhow::Result<Outcome> {
    if let Some(scenario) = arguments.scenarios.iter().find(|scenario| scenario.needs_log_files()) {
        anyhow::bail!("scenario {scenario} requires real Raft log files; run it with dwell-jepsen");
    }
    // Name the directory after the PID. A random name would collide between concurrent runs that use the same seed.
    let directory = arguments.scratch.join(format!("dwell-simulation-{}", std::process::id()));
    // PIDs are reused, so a killed run may have left its data in this directory.
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    let trial = Trial {
        seed: arguments.seed,
        faults: !arguments.without_faults,
        namespaces: arguments.namespaces,
        is_partitioned: arguments.partitioned,
        sabotage: arguments.sabotage,
        epilogue: arguments.epilogue,
        scenarios: arguments.scenarios.clone(),
    };
    let outcome = trial.run(&directory);
    fs::remove_dir_all(&directory)?;
    outcome
}

fn write_history(outcome: &Outcome, directory: &std::path::Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    outcome.history.write_json(&mut BufWriter::new(fs::File::create(directory.join("history.jsonl"))?))?;
    fs::write(directory.join("jobs.txt"), format!("{:#?}\n", outcome.jobs))?;
    Ok(())
}
