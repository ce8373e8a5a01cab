//! `dwell completion`: scripts by which a shell asks this binary how a command line may go on, and the answers. They know the
//! names of queues, exchanges and schedules.

use std::ffi::OsString;

use anyhow::Context as _;
use clap::{Args, Command, CommandFactory, FromArgMatches as _};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use clap_complete::env::Shells;
use clap_complete::{CompleteEnv, Shell};

use crate::arguments::{Arguments, GlobalArguments};
use crate::output;
use crate::password;
use crate::similar::{self, Kind};

/// Names the shell that asks; without it, nobody does.
const VARIABLE: &str = "DWELL_COMPLETE";

#[derive(Debug, Args)]
pub struct CompletionArguments {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(arguments: &CompletionArguments) -> anyhow::Result<()> {
    output::line(script(arguments.shell)?.trim_end())
}

fn script(shell: Shell) -> anyhow::Result<String> {
    let shells = Shells::builtins();
    let shell = shells.completer(&shell.to_string()).with_context(|| format!("{shell} is not known"))?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "dwell", "dwell", "dwell", &mut script)?;
    Ok(String::from_utf8(script)?)
}

/// Answers a shell, if one asks, and ends the process then. To be called before there are threads: it changes the process's
/// environment.
pub fn answer() {
    CompleteEnv::with_factory(|| with_names(Arguments::command())).var(VARIABLE).complete();
}

/// Has arguments that name something completed by what there is in the cluster.
fn with_names(command: Command) -> Command {
    let command = command.mut_args(|argument| match kind_of(argument.get_id().as_str()) {
        Some(kind) => argument.add(ArgValueCandidates::new(move || names(kind))),
        None => argument,
    });
    command.mut_subcommands(with_names)
}

fn kind_of(argument: &str) -> Option<Kind> {
    match argument {
        "queue" | "dead_letter_key" => Some(Kind::Queue),
        "exchange" | "to_exchange" | "alternate" | "dead_letter_exchange" => Some(Kind::Exchange),
        "namespace" => Some(Kind::Namespace),
        "schedule" => Some(Kind::Schedule),
        _ => None,
    }
}

/// None if the cluster does not say: whoever types goes on typing.
fn names(kind: Kind) -> Vec<CompletionCandidate> {
    // What a shell calls is `dwell -- dwell queue describe ...`.
    let line = std::env::args_os().skip_while(|word| word != "--").skip(1);
    let Some(global) = global_arguments(line) else { return Vec::new() };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return Vec::new() };
    let names = runtime.block_on(similar::all(&global, kind)).unwrap_or_default();
    names.into_iter().map(CompletionCandidate::new).collect()
}

/// Where the cluster is, by the line as far as it is written, and the environment. `None`: only somebody at the terminal could
/// say who calls, and nobody is to be asked in the middle of a line.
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
    fn every_shell_gets_a_script_that_asks_this_binary() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::PowerShell, Shell::Elvish] {
            assert!(script(shell).unwrap().contains(VARIABLE), "{shell}");
        }
    }

    #[test]
    fn a_line_that_is_not_finished_says_where_the_cluster_is() {
        let global = |line: &str| global_arguments(line.split(' ').map(OsString::from)).unwrap();
        assert_eq!(global("dwell --server a:1,b:2 queue describe ").server, ["a:1", "b:2"]);
        assert_eq!(global("dwell queue describe --server c:3 re").server, ["c:3"]);
        assert_eq!(global("dwell publish --nonsense").server.len(), 1);
    }
}
