//! Detects performance regressions by comparing the instruction counts of hot paths with a checked-in baseline. Unlike
//! timings, instruction counts are stable on a busy machine.

mod broker;
mod callgrind;
mod entries;
mod baseline;
mod hot_path;
mod machine;
mod jobs;
mod table;

use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, ValueEnum as _};

pub use self::hot_path::HotPath;

use self::baseline::Baselines;
use self::callgrind::Callgrind;
use self::hot_path::{ROUNDS, ROUNDS_MAX};

/// Arguments for the `instructions` subcommand.
#[derive(Debug, Clone, Args)]
pub struct InstructionsArguments {
    /// Record the measured counts as the new baseline instead of checking them
    #[arg(long)]
    pub update: bool,
    /// Hot paths to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<HotPath>,
    /// Path to the baseline file
    #[arg(long, default_value = "bench/instructions.json")]
    pub figures: PathBuf,
    /// Keep the callgrind profiles in this directory, for `callgrind_annotate`
    #[arg(long)]
    pub profiles: Option<PathBuf>,
}

impl InstructionsArguments {
    /// Returns the hot paths to measure.
    pub fn chosen(&self) -> Vec<HotPath> {
        if self.only.is_empty() { HotPath::value_variants().to_vec() } else { self.only.clone() }
    }
}

/// Arguments of the hidden `instructed` subcommand, which runs under callgrind.
#[derive(Debug, Clone, Args)]
pub struct InstructedArguments {
    /// The hot path to run
    pub path: HotPath,
    /// The number of rounds
    #[arg(long)]
    pub rounds: u64,
}

/// Measures instruction counts, then either checks them against the baseline or saves them as the new baseline.
pub async fn run(arguments: &InstructionsArguments) -> anyhow::Result<()> {
    let mut figures = Baselines::read(&arguments.figures)?;
    let callgrind = Callgrind::new(arguments.profiles.clone())?;
    let mut differences = Vec::new();
    println!("{}", table::HEADINGS);
    for path in arguments.chosen() {
        let measured = measure(&callgrind, path).await?;
        let comparison = figures.compare(path, measured);
        println!("{}", table::row(path, &comparison));
        differences.extend(comparison.problem(path));
        if arguments.update {
            figures.set(path, measured);
        }
    }
    if arguments.update {
        return figures.write(&arguments.figures);
    }
    match differences.is_empty() {
        true => Ok(()),
        false => bail!("{}\n{}", differences.join("\n"), figures.advice()),
    }
}

/// Returns the number of instructions per message for `path`.
async fn measure(callgrind: &Callgrind, path: HotPath) -> anyhow::Result<u64> {
    let [few, many] = ROUNDS;
    let fewer = callgrind.count(path, few).await?;
    let more = callgrind.count(path, many).await?;
    per_message(fewer, more, (many - few) * path.messages_per_round())
}

fn per_message(fewer: u64, more: u64, messages: u64) -> anyhow::Result<u64> {
    match more.checked_sub(fewer) {
        Some(difference) => Ok(difference / messages),
        None => bail!(
            "invalid measurement: the long run ({ROUNDS_MAX} rounds) executed fewer instructions than the short run \
             ({more} < {fewer})"
        ),
    }
}

/// Runs a hot path for the requested number of rounds. This function runs in the child process that callgrind measures.
pub fn instructed(arguments: &InstructedArguments) -> anyhow::Result<()> {
    anyhow::ensure!(
        arguments.rounds <= ROUNDS_MAX,
        "`--rounds` must be at most {ROUNDS_MAX} (got {})",
        arguments.rounds
    );
    arguments.path.run(arguments.rounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_costs_are_excluded() {
        assert_eq!(per_message(1_000_000 + 500, 1_000_000 + 1500, 10).unwrap(), 100);
        assert!(per_message(2, 1, 10).is_err());
    }
}
