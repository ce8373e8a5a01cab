//! Runs the simulation with many seeds, each in a separate process, and reports the seeds that fail.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Parser;
use parking_lot::Mutex;

/// The interval between progress reports.
const PROGRESS: Duration = Duration::from_secs(30);

/// Run the simulation with many seeds
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of consecutive seeds to run
    #[arg(long, default_value_t = 1000)]
    seeds: u64,

    /// First seed to run
    #[arg(long, default_value_t = 1)]
    first: u64,

    /// Number of seeds to run a second time with namespaces enabled, starting at `--first`. Default: one sixth of
    /// `--seeds`
    #[arg(long)]
    namespaces: Option<u64>,

    /// Number of seeds to run with a partitioned namespace, starting at `--first`. Default: one sixth of `--seeds`
    #[arg(long)]
    partitioned: Option<u64>,

    /// Number of additional random seeds. Each seed is printed and then run in each of those three ways
    #[arg(long, default_value_t = 0)]
    fresh: u64,

    /// Number of seeds to run in parallel. Default: the number of CPUs
    #[arg(long)]
    jobs: Option<usize>,

    /// Run each seed twice and check that the histories are identical
    #[arg(long)]
    twice: bool,

    /// Directory in which to save the event history of each failed run
    #[arg(long, default_value = "target/simulation")]
    output: PathBuf,

    /// Program that runs one seed. Default: `simulate` in the same directory as this program
    #[arg(long)]
    simulate: Option<PathBuf>,
}

/// The parameters of a simulation run. The `Display` output is the command-line arguments needed to reproduce the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Seed {
    options: &'static str,
    number: u64,
}

impl fmt::Display for Seed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.number, self.options)
    }
}

/// The totals across all runs.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    faults: u64,
    events: u64,
    confirmed: u64,
    delivered: u64,
    simulated_s: f64,
    failed: Vec<Seed>,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let simulate = match &arguments.simulate {
        Some(path) => path.clone(),
        None => std::env::current_exe()?.with_file_name("simulate"),
    };
    let fresh: Vec<u64> = (0..arguments.fresh).map(|_| rand::random::<u32>().into()).collect();
    if !fresh.is_empty() {
        println!("fresh seeds: {fresh:?}");
    }
    let some = |count: u64, options| {
        let numbers = fresh.iter().copied().chain(arguments.first..arguments.first + count);
        numbers.map(move |number| Seed { options, number })
    };
    let with_namespaces = some(arguments.namespaces.unwrap_or(arguments.seeds / 6), " --namespaces");
    let partitioned = some(arguments.partitioned.unwrap_or(arguments.seeds / 6), " --namespaces --partitioned");
    let seeds: Vec<Seed> = partitioned.chain(with_namespaces).chain(some(arguments.seeds, "")).collect();
    let jobs = arguments.jobs.map_or_else(std::thread::available_parallelism, |jobs| {
        Ok(jobs.try_into().unwrap_or(std::num::NonZero::<usize>::MIN))
    })?;

    let started = Instant::now();
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.get())
            .map(|_| {
                scope.spawn(|| -> anyhow::Result<()> {
                    let mut last_report = Instant::now();
                    while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                        let summary = run_seed(&simulate, *seed, &arguments)?;
                        let mut totals = totals.lock();
                        totals.add(*seed, &summary);
                        if last_report.elapsed() >= PROGRESS {
                            last_report = Instant::now();
                            println!("{} of {} seeds, {} failed", totals.seeds, seeds.len(), totals.failed.len());
                        }
                    }
                    Ok(())
                })
            })
            .collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let totals = totals.lock();
    println!(
        "{} seeds in {:.0} s: {} faults, {} events, {} messages confirmed, {} delivered, {:.0} s of simulated time",
        totals.seeds,
        started.elapsed().as_secs_f64(),
        totals.faults,
        totals.events,
        totals.confirmed,
        totals.delivered,
        totals.simulated_s,
    );
    if totals.failed.is_empty() {
        println!("no violations");
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = totals.failed.clone();
    failed.sort_unstable();
    let names = failed.iter().map(Seed::to_string).collect::<Vec<_>>().join(", ");
    println!("{} FAILED: {names}; histories are in {}", failed.len(), arguments.output.display());
    println!("reproduce with: {} --seed {}", simulate.display(), failed[0]);
    Ok(ExitCode::FAILURE)
}

/// Runs the simulation with one seed. Returns the summary line, or `None` if the run failed.
fn run_seed(simulate: &Path, seed: Seed, arguments: &Arguments) -> anyhow::Result<Option<String>> {
    let run = |more: &[&str]| -> anyhow::Result<Output> {
        let output = Command::new(simulate).arg("--seed").args(seed.to_string().split(' ')).args(more).output();
        output.with_context(|| format!("cannot run {}", simulate.display()))
    };
    let output = run(&[])?;
    let line = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() && arguments.twice {
        let again = String::from_utf8_lossy(&run(&[])?.stdout).trim().to_owned();
        if again != line {
            println!("seed {seed} is not deterministic:\n  {line}\n  {again}");
            return Ok(None);
        }
    }
    if output.status.success() {
        return Ok(Some(line));
    }
    let directory = arguments.output.join(seed.to_string().replace(" -", ""));
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("report.txt"), [line.as_bytes(), b"\n", &output.stderr].concat())?;
    println!("--seed {seed} failed:\n{}", String::from_utf8_lossy(&output.stderr).trim());
    run(&["--history", &directory.to_string_lossy()])?;
    Ok(None)
}

impl Totals {
    fn add(&mut self, seed: Seed, line: &Option<String>) {
        self.seeds += 1;
        let Some(line) = line else {
            self.failed.push(seed);
            return;
        };
        let mut words = line.split_whitespace();
        while let (Some(name), Some(value)) = (words.next(), words.next()) {
            let number = value.parse().unwrap_or(0);
            match name {
                "faults" => self.faults += number,
                "events" => self.events += number,
                "confirmed" => self.confirmed += number,
                "delivered" => self.delivered += number,
                "simulated_s" => self.simulated_s += value.parse().unwrap_or(0.0),
                _ => {}
            }
        }
    }
}
