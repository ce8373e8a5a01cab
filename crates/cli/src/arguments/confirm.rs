//! Confirmation of destructive commands.

use std::io::{BufRead, IsTerminal as _, Write, stderr, stdin};

use anyhow::ensure;
use clap::Args;

use crate::output::escape;

/// The option that every destructive command has.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct ConfirmArguments {
    /// Do not ask for confirmation at a terminal
    #[arg(short, long)]
    pub yes: bool,
}

impl ConfirmArguments {
    /// Returns whether [`ConfirmArguments::ask`] would prompt. Check this before making requests for the prompt's text.
    pub fn will_ask(self) -> bool {
        !self.yes && stdin().is_terminal() && stderr().is_terminal()
    }

    /// At a terminal, prints what will be lost and fails unless the user agrees. Does nothing elsewhere.
    pub fn ask(self, loss: &str) -> anyhow::Result<()> {
        if self.will_ask() { prompt(loss, stdin().lock(), stderr()) } else { Ok(()) }
    }
}

fn prompt(loss: &str, mut input: impl BufRead, mut output: impl Write) -> anyhow::Result<()> {
    write!(output, "{}\nContinue? [y/N] ", escape::text(loss))?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "cancelled; nothing was changed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        for (answer, confirms) in [("y\n", true), ("Yes\n", true), ("n\n", false), ("\n", false), ("", false)] {
            let mut shown = Vec::new();
            assert_eq!(prompt("This deletes it.", answer.as_bytes(), &mut shown).is_ok(), confirms, "{answer:?}");
            assert_eq!(shown, b"This deletes it.\nContinue? [y/N] ");
        }
    }
}
