//! Sessions, each of which is a `psql` process.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

/// A line that `psql` prints after each group of statements.
const END: &str = "end-of-output";
/// A line that `psql` prints before the message of an expected error.
const ERROR: &str = "start-of-error";

/// A connection, which can keep a transaction or a lock open.
pub struct Session(Child);

impl Session {
    pub(crate) fn open(psql: &Path, url: &str) -> anyhow::Result<Session> {
        let mut command = Command::new(psql);
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1", url]);
        Ok(Session(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    /// Runs statements and returns their rows, with `|` between columns. An error ends the session.
    pub fn run(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        self.exchange(&format!("{sql};"))
    }

    /// Runs a statement that must fail, and returns the error's primary message. The session stays open.
    pub fn error(&mut self, sql: &str) -> anyhow::Result<String> {
        let script = [
            "\\set LAST_ERROR_MESSAGE ''",
            "\\set ON_ERROR_STOP 0",
            &format!("{sql};"),
            "\\set ON_ERROR_STOP 1",
            &format!("\\echo {ERROR}"),
            "\\echo :LAST_ERROR_MESSAGE",
        ];
        let lines = self.exchange(&script.join("\n"))?;
        let message = lines.into_iter().skip_while(|line| line != ERROR).skip(1).collect::<Vec<_>>().join("\n");
        ensure!(!message.is_empty(), "the statement did not fail: {sql}");
        Ok(message)
    }

    fn exchange(&mut self, script: &str) -> anyhow::Result<Vec<String>> {
        writeln!(self.0.stdin.as_mut().context("psql has no input")?, "{script}\n\\echo {END}")?;
        let mut rows = Vec::new();
        for line in BufReader::new(self.0.stdout.as_mut().context("psql has no output")?).lines() {
            match line? {
                line if line == END => return Ok(rows),
                line => rows.push(line),
            }
        }
        anyhow::bail!("psql failed to run: {script}")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Waiting closes the input, which ends `psql`.
        let _ = self.0.wait();
    }
}
