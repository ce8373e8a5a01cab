//! Prepares and runs external commands, such as `dwell`, `ip` and `mount`.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use crate::error::LocalClusterError;

/// Returns a command that inherits no `DWELL_*` variables, so that the caller's shell cannot configure a server.
pub fn isolated_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"DWELL_")) {
        command.env_remove(name);
    }
    command
}

/// Runs a command to completion and returns its standard output.
///
/// # Errors
/// Fails if the command cannot be started or exits unsuccessfully. The error includes the command's output.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, LocalClusterError> {
    let error = |output: String| {
        let line = std::iter::once(program).chain(arguments.iter().copied()).collect::<Vec<_>>().join(" ");
        LocalClusterError::Command { command: line, output }
    };
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|source| error(source.to_string()))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(printed);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(error(format!("{}: {}{}", output.status, stderr.trim(), printed.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_include_command_and_output() {
        let error = run("sh", &["-c", "echo no such disk >&2; exit 3"]).unwrap_err().to_string();
        assert!(error.contains("exit 3") && error.contains("no such disk"), "{error}");
        assert!(run("no-such-program-here", &[]).is_err());
        assert_eq!(run("echo", &["yes"]).unwrap(), "yes\n");
    }
}
