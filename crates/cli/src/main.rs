//! The `dwell` binary: server, local cluster, client commands, benchmark.

mod arguments;
mod bench;
mod commands;
#[cfg(test)]
mod deployed;
mod emptying;
mod failure;
mod help;
mod hint;
mod logging;
mod malloc;
mod move_timeout;
mod output;
mod password;
mod pod;
mod render;
mod signals;
mod similar;
mod times;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use dwell_allocator as _;
use rustix::fs::Mode;
use rustix::process::umask;

use crate::arguments::Arguments;

fn main() -> ExitCode {
    // Whatever is written holds messages, hashes of passwords, or keys: it is for this user alone.
    umask(Mode::RWXG | Mode::RWXO);
    // With huge pages each corner of the heap that is touched takes 2 MiB: a node would have half as much again, and be no quicker.
    // Where the system does not allow it, that is all that comes of it.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    commands::completion::answer();
    run()
}

#[tokio::main]
async fn run() -> ExitCode {
    let matches = help::command_line().try_get_matches();
    let arguments = match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => return ExitCode::from(failure::tell_usage(&error)),
    };
    let global = arguments.global.clone();
    match commands::run(arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_closed(&error) => ExitCode::SUCCESS,
        Err(error) => {
            failure::tell(&global, &error).await;
            ExitCode::FAILURE
        }
    }
}
