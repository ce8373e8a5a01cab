//! `dwell completion`: prints the script that registers shell completion.

use anyhow::Context as _;
use clap::Args;
use clap_complete::Shell;
use clap_complete::env::Shells;

use crate::output;

/// The environment variable that switches `dwell` to shell completion mode. Its value is the name of the shell.
pub const VARIABLE: &str = "DWELL_COMPLETE";

#[derive(Debug, Args)]
pub struct CompletionArguments {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(arguments: &CompletionArguments) -> anyhow::Result<()> {
    output::line(script(arguments.shell)?.trim_end())
}

fn script(shell: Shell) -> anyhow::Result<String> {
    let shells = Shells::builtins();
    let shell = shells.completer(&shell.to_string()).with_context(|| format!("unsupported shell: {shell}"))?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "dwell", "dwell", "dwell", &mut script)?;
    Ok(String::from_utf8(script)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shell_gets_a_dynamic_completion_script() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::PowerShell, Shell::Elvish] {
            assert!(script(shell).unwrap().contains(VARIABLE), "{shell}");
        }
    }
}
