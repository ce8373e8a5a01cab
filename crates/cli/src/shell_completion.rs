//! Dynamic shell completion, including the names of queues, exchanges, schedules and calendars.

use std::ffi::OsString;

use clap::{Command, CommandFactory, FromArgMatches as _};
use clap_complete::CompleteEnv;
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};

use crate::arguments::{GlobalArguments, password};
use crate::cli::Arguments;
use crate::commands::completion::VARIABLE;
use crate::errors::suggestions::{self, Kind};

/// If a shell requested completions, prints them and exits. This function modifies the process environment, so it must
/// be called before any threads are spawned.
pub fn complete_if_requested() {
    CompleteEnv::with_factory(|| with_names(Arguments::command())).var(VARIABLE).complete();
}

/// Attaches completers to the arguments that take object names. The completers fetch the names from the cluster.
fn with_names(command: Command) -> Command {
    let command = command.mut_args(|argument| match argument_kind(argument.get_id().as_str()) {
        Some(kind) => argument.add(ArgValueCandidates::new(move || names(kind))),
        None => argument,
    });
    command.mut_subcommands(with_names)
}

fn argument_kind(argument: &str) -> Option<Kind> {
    match argument {
        "queue" | "to_queue" | "dead_letter_queue" | "dead_letter_routing_key" => Some(Kind::Queue),
        "exchange" | "to_exchange" | "alternate" | "alternate_exchange" | "dead_letter_exchange" => {
            Some(Kind::Exchange)
        }
        "namespace" => Some(Kind::Namespace),
        "schedule" => Some(Kind::Schedule),
        "calendar" => Some(Kind::Calendar),
        _ => None,
    }
}

/// Lists the completion candidates of one kind. Returns an empty list on any error, to avoid interrupting the user.
fn names(kind: Kind) -> Vec<CompletionCandidate> {
    // The shell invokes this program as `dwell -- dwell queue describe ...`.
    let line = std::env::args_os().skip_while(|word| word != "--").skip(1);
    let Some(global) = global_arguments(line) else { return Vec::new() };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return Vec::new() };
    let names = runtime.block_on(suggestions::all(&global, kind)).unwrap_or_default();
    names.into_iter().map(CompletionCandidate::new).collect()
}

/// Reads the global options from a partial command line and the environment. Returns `None` if connecting would require
/// a password prompt, which must not appear during completion.
fn global_arguments(line: impl Iterator<Item = OsString>) -> Option<GlobalArguments> {
    let matches = Arguments::command().ignore_errors(true).try_get_matches_from(line);
    let global = matches.and_then(|matches| GlobalArguments::from_arg_matches(&matches)).ok()?;
    let is_known = global.user.is_none() || password::is_given(global.password_file.as_deref());
    is_known.then_some(global)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_options_are_read_from_an_incomplete_line() {
        let global = |line: &str| global_arguments(line.split(' ').map(OsString::from)).unwrap();
        assert_eq!(global("dwell --server a:1,b:2 queue describe ").server, ["a:1", "b:2"]);
        assert_eq!(global("dwell queue describe --server c:3 re").server, ["c:3"]);
        assert_eq!(global("dwell publish --nonsense").server.len(), 1);
    }
}
