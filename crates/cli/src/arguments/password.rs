//! Reads passwords from a file, the environment, the terminal or standard input.

use std::io::{BufRead as _, IsTerminal as _};
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context as _, ensure};
use dwell_client::Error;

/// The environment variable that holds the user's password.
pub const PASSWORD_VARIABLE: &str = "DWELL_PASSWORD";

/// Returns the first line of a password file, without the line ending.
pub fn first_line(file: &Path) -> Result<String, Error> {
    let text = std::fs::read_to_string(file);
    let text = text.map_err(|error| Error::InvalidArgument(format!("{}: {error}", file.display()).into()))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Returns `true` if [`login`] can get the password without prompting.
pub fn is_given(file: Option<&Path>) -> bool {
    file.is_some() || std::env::var_os(PASSWORD_VARIABLE).is_some()
}

/// Returns the password to authenticate with. Prompts at most once per process.
pub fn login(user: &str, file: Option<&Path>) -> Result<String, Error> {
    if let Some(file) = file {
        return first_line(file);
    }
    // There is no `--password` flag because command lines are visible to all users on the host.
    if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
        return Ok(password);
    }
    static PROMPTED: OnceLock<String> = OnceLock::new();
    if let Some(password) = PROMPTED.get() {
        return Ok(password.clone());
    }
    // Do not prompt if standard input is redirected, for example from a file of messages.
    if !std::io::stdin().is_terminal() {
        let missing = format!("no password for user `{user}`; set {PASSWORD_VARIABLE} or use --password-file");
        return Err(Error::Unauthenticated(missing.into()));
    }
    let password = prompt_for(&format!("Password for {user}: "))
        .map_err(|error| Error::InvalidArgument(format!("{error:#}").into()))?;
    Ok(PROMPTED.get_or_init(|| password).clone())
}

/// Reads a new password from `file`, if given. Otherwise, prompts twice on the terminal, or reads one line if standard
/// input is redirected.
pub fn new(user: &str, file: Option<&Path>) -> anyhow::Result<String> {
    if let Some(file) = file {
        return Ok(first_line(file)?);
    }
    if std::io::stdin().is_terminal() {
        return prompt_twice(user, prompt_for);
    }
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn prompt_twice(user: &str, mut prompt_for: impl FnMut(&str) -> anyhow::Result<String>) -> anyhow::Result<String> {
    let password = prompt_for(&format!("New password for {user} (8 to 1024 bytes): "))?;
    let again = prompt_for("Confirm password: ")?;
    ensure!(password == again, "the passwords do not match; nothing was changed");
    Ok(password)
}

/// Prompts for a password without echoing it.
fn prompt_for(prompt: &str) -> anyhow::Result<String> {
    rpassword::prompt_password(prompt).context("cannot read the password from the terminal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_password_must_be_confirmed() {
        let mut prompts = Vec::new();
        let password = prompt_twice("ada", |prompt| {
            prompts.push(prompt.to_owned());
            Ok("correct horse".into())
        });
        assert_eq!(password.unwrap(), "correct horse");
        assert_eq!(prompts, ["New password for ada (8 to 1024 bytes): ", "Confirm password: "]);
        let mut typed = ["correct horse", "correct house"].into_iter();
        let refused = prompt_twice("ada", |_| Ok(typed.next().unwrap().into())).unwrap_err();
        assert!(refused.to_string().contains("do not match"), "{refused}");
    }
}
