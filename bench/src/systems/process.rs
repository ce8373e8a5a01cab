//! A server process.

use std::fs::OpenOptions;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use rustix::process::{Pid, Signal};

/// A server that runs in its own process group. Dropping the `Server` kills the server process and its descendants, and
/// waits for them to exit.
#[derive(Debug)]
pub struct Server {
    child: Child,
    group: Pid,
}

impl Server {
    /// Starts the server, appending its output to `log`.
    pub fn start(mut command: Command, log: &Path) -> anyhow::Result<Server> {
        let program = command.get_program().to_string_lossy().into_owned();
        let output = OpenOptions::new().create(true).append(true).open(log);
        let output = output.with_context(|| format!("cannot write {}", log.display()))?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        // Use a separate process group, so that Ctrl-C reaches only this program, which then stops the servers.
        command.process_group(0);
        let child = command.spawn().with_context(|| format!("cannot start {program}"))?;
        let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("invalid process ID")?;
        Ok(Server { child, group })
    }

    /// Returns the ID of the main process.
    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL to the process group without waiting.
    pub fn send_kill(&self) {
        // This fails only if the processes have already exited.
        let _ = rustix::process::kill_process_group(self.group, Signal::KILL);
    }

    /// Suspends or resumes the process group.
    pub fn set_frozen(&self, frozen: bool) -> anyhow::Result<()> {
        let signal = if frozen { Signal::STOP } else { Signal::CONT };
        Ok(rustix::process::kill_process_group(self.group, signal)?)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.send_kill();
        // Wait for the server to exit, so that it cannot write to a directory that is about to be deleted.
        let _ = self.child.wait();
        wait_group_gone(self.group);
    }
}

/// Polls until the process group is empty. `wait` cannot be used, because the remaining processes are not direct
/// children of this process.
fn wait_group_gone(group: Pid) {
    for _ in 0..1000 {
        if rustix::process::test_kill_process_group(group).is_err() {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    tracing::warn!("server process did not exit within 5 seconds of SIGKILL");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_server_kills_its_descendants() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let number = directory.path().join("number");
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("sleep 1000 & echo $! > {}.new; mv {0}.new {0}; wait", number.display()));
        let server = Server::start(command, &log).unwrap();
        while !number.exists() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let child = std::fs::read_to_string(&number).unwrap();
        assert!(crate::usage::tree(server.process_id()).unwrap().contains(&child.trim().parse().unwrap()));
        drop(server);
        // The process may remain a zombie until init reaps it.
        let state = std::fs::read_to_string(format!("/proc/{}/stat", child.trim())).unwrap_or_default();
        assert!(state.is_empty() || state.contains(") Z "), "{state}");
    }
}
