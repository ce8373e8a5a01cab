//! A handle to the process that generates load.

use std::process::Stdio;

use anyhow::{Context as _, bail};
use dwell_load::LoadReport;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::assignment::Assignment;
use crate::load::{Event, LoadTrace};

/// A load generator process. Dropping the handle kills the process.
pub struct LoadProcess {
    child: Child,
    input: ChildStdin,
    events: Lines<BufReader<ChildStdout>>,
}

impl LoadProcess {
    /// Starts the process, and waits until its queues and consumers are ready.
    pub async fn prepare(assignment: &Assignment) -> anyhow::Result<LoadProcess> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("load").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        // Use a separate process group, so that Ctrl-C reaches only the parent, which then stops the child.
        command.process_group(0);
        let mut child = command.spawn().context("cannot start the load generator")?;
        let input = child.stdin.take().context("the load generator has no stdin")?;
        let output = child.stdout.take().context("the load generator has no stdout")?;
        let mut process = LoadProcess { child, input, events: BufReader::new(output).lines() };
        process.send_line(&serde_json::to_string(assignment)?).await?;
        match process.event().await? {
            Event::Ready => Ok(process),
            other => bail!("expected `ready` from the load generator, got {other:?}"),
        }
    }

    /// Starts the load.
    pub async fn begin(&mut self) -> anyhow::Result<()> {
        self.send_line("begin").await
    }

    /// Waits until all messages have been published and received. This method is cancel safe.
    pub async fn measured(&mut self) -> anyhow::Result<LoadTrace> {
        match self.event().await? {
            Event::Measured(trace) => Ok(trace),
            other => bail!("expected `measured` from the load generator, got {other:?}"),
        }
    }

    /// Returns the final report once the process has exited.
    pub async fn report(mut self) -> anyhow::Result<LoadReport> {
        let Event::Report(report) = self.event().await? else { bail!("the load generator did not send a report") };
        self.child.wait().await?;
        Ok(*report)
    }

    async fn send_line(&mut self, line: &str) -> anyhow::Result<()> {
        self.input.write_all(format!("{line}\n").as_bytes()).await?;
        Ok(self.input.flush().await?)
    }

    async fn event(&mut self) -> anyhow::Result<Event> {
        match self.events.next_line().await? {
            Some(line) => {
                serde_json::from_str(&line).with_context(|| format!("invalid load generator output {line:?}"))
            }
            None => bail!("the load generator exited unexpectedly; see its error above"),
        }
    }
}
