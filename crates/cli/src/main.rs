//! The `dwell` binary: server, local cluster, client commands and benchmark.
//!
//! The modules, lowest layer first:
//!
//! - `time`, `output`, `process`: formatting, printing and process setup.
//! - `arguments`: options that several commands share.
//! - `errors`: error reports.
//! - `commands`: the subcommands, each with its own options.
//! - `cli`, `help`, `shell_completion`: the complete command line.

// These macros would bypass the escaping in `output`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod time;
mod output;
mod process;
mod arguments;
mod errors;
mod commands;
mod cli;
mod help;
mod shell_completion;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use rustix::fs::Mode;
use rustix::process::umask;

use crate::cli::Arguments;
use crate::errors::incomplete::Incomplete;
use crate::errors::received::Received;
use crate::errors::report;
use crate::errors::unconfirmed::Unconfirmed;

// Disabled in tests, because dwell-test-support installs its own allocator.
#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Make new files accessible only to their owner, because they contain messages, password hashes or keys.
    umask(Mode::RWXG | Mode::RWXO);
    // Disable transparent huge pages, which allocate a full 2 MiB whenever a new heap region is touched. They increase
    // a node's memory use by about 50% without making it faster. A failure here only costs memory, so errors are
    // ignored.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    shell_completion::complete_if_requested();
    run()
}

#[tokio::main]
async fn run() -> ExitCode {
    let matches = help::command_line().try_get_matches();
    let mut arguments = match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => return ExitCode::from(report::print_usage_error(&error)),
    };
    arguments.global.apply_json_flag();
    let global = arguments.global.clone();
    let result = match cli::run(arguments, help::command_line).await {
        Err(error) if output::is_closed(&error) => Ok(()),
        result => result,
    };
    let Err(error) = Incomplete::check(&global.incomplete_reads, result) else { return ExitCode::SUCCESS };
    report::print_error(&global, &error).await;
    if error.is::<Incomplete>() {
        ExitCode::from(Incomplete::EXIT_STATUS)
    } else if error.is::<Received>() {
        ExitCode::from(Received::EXIT_STATUS)
    } else if error.is::<Unconfirmed>() {
        ExitCode::from(Unconfirmed::EXIT_STATUS)
    } else {
        ExitCode::FAILURE
    }
}

#[cfg(test)]
mod tests;
