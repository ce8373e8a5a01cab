//! A supervised server process with its own network, disk and clock. It is restarted if it exits unexpectedly.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use dwell_local_cluster::{FakeClock, isolated_command};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};

use super::node_id::NodeId;
use crate::harness::disk::Disk;
use crate::harness::error::{HarnessError, file_error, system_error};
use crate::harness::events::{EventKind, Events};
use crate::harness::namespace::NamespaceThread;

/// The client port. All nodes use the same ports, each on its own IP address.
const CLIENT_PORT: u16 = 7600;
const PEER_PORT: u16 = 7601;
const HTTP_PORT: u16 = 7602;
const AMQP_PORT: u16 = 5672;
/// Poll interval while waiting for a process to exit.
const REAP_INTERVAL: Duration = Duration::from_millis(5);
/// Time allowed for a process to exit or pause before it is considered hung.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// Initial and maximum delay before restarting a process that exited unexpectedly.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));
/// Uptime after which the restart backoff is reset.
const STABLE_UPTIME: Duration = Duration::from_secs(10);
/// Maximum length of the log line that is reported when a node exits unexpectedly.
const MESSAGE_CHARACTERS_MAX: usize = 240;

/// The launch settings that all server processes share.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) binary: PathBuf,
    pub(crate) environment: Vec<(OsString, OsString)>,
    /// The initial members and their addresses.
    pub(crate) members: Vec<(NodeId, Ipv4Addr)>,
}

/// A node of the test cluster. Dropping this value kills the server process and unmounts its disk.
#[derive(Debug)]
pub(crate) struct Node {
    id: NodeId,
    address: Ipv4Addr,
    directory: PathBuf,
    thread: NamespaceThread,
    state: Mutex<State>,
    pub(crate) clock: FakeClock,
    pub(crate) disk: Option<Mutex<Disk>>,
}

#[derive(Debug)]
struct State {
    child: Option<Child>,
    started_at: Instant,
    /// Whether to restart the process when it exits.
    wanted: bool,
    restart_at: Option<Instant>,
    backoff: Duration,
    /// Number of unexpected exits.
    exits: u32,
    /// Exit status and final log line of the last unexpected exit.
    last_reason: String,
    /// The number of consecutive exits that had the same reason as the previous exit.
    repeated: u32,
    /// Whether to start the server with `--join` instead of the initial member list.
    join: bool,
}

impl Node {
    pub(crate) fn new(
        id: NodeId,
        address: Ipv4Addr,
        directory: PathBuf,
        namespace: Option<&str>,
        clock_library: Option<PathBuf>,
        disk: Option<Disk>,
    ) -> Result<Node, HarnessError> {
        let state = State {
            child: None,
            started_at: Instant::now(),
            wanted: false,
            restart_at: None,
            backoff: BACKOFF.0,
            exits: 0,
            last_reason: String::new(),
            repeated: 0,
            join: false,
        };
        Ok(Node {
            id,
            address,
            thread: NamespaceThread::start(namespace)?,
            state: Mutex::new(state),
            clock: FakeClock::new(clock_library, directory.join("clock"), 0)?,
            disk: disk.map(Mutex::new),
            directory,
        })
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    pub(crate) fn client_address(&self) -> String {
        client_address(self.address)
    }

    pub(crate) fn peer_address(&self) -> String {
        peer_address(self.address)
    }

    pub(crate) fn http_address(&self) -> String {
        format!("{}:{HTTP_PORT}", self.address)
    }

    pub(crate) fn amqp_address(&self) -> String {
        format!("{}:{AMQP_PORT}", self.address)
    }

    pub(crate) fn data_directory(&self) -> PathBuf {
        match &self.disk {
            Some(disk) => disk.lock().path().join("data"),
            None => self.directory.join("data"),
        }
    }

    pub(crate) fn cluster_id_file(&self) -> PathBuf {
        self.directory.join("cluster-id")
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.directory.join("server.log")
    }

    /// Starts the process and enables automatic restarts.
    pub(crate) fn start(&self, server: &Server, events: &Events) -> Result<(), HarnessError> {
        let mut state = self.state.lock();
        if state.child.is_some() {
            return Ok(());
        }
        state.backoff = BACKOFF.0;
        self.spawn(server, events, &mut state)
    }

    /// Sets whether the node joins an existing cluster instead of bootstrapping one. Takes effect at the next start.
    pub(crate) fn set_join(&self, join: bool) {
        self.state.lock().join = join;
    }

    fn spawn(&self, server: &Server, events: &Events, state: &mut State) -> Result<(), HarnessError> {
        events.emit(EventKind::Started, Some(self.id), "");
        state.restart_at = None;
        state.wanted = true;
        let log = OpenOptions::new().create(true).append(true).open(self.log_path());
        let log = log.map_err(file_error("write", &self.log_path()))?;
        let errors = log.try_clone().map_err(file_error("write", &self.log_path()))?;
        let mut command = self.command(server, state.join);
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        state.child = Some(self.thread.spawn(command)?);
        state.started_at = Instant::now();
        Ok(())
    }

    fn command(&self, server: &Server, join: bool) -> Command {
        // The server must not outlive the harness, even if the harness is killed.
        let mut command = isolated_command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&server.binary).arg("server");
        command.args(["--node-id", &self.id.to_string()]).arg("--data-dir").arg(self.data_directory());
        command.args(["--client-address", &self.client_address()]);
        command.args(["--peer-address", &self.peer_address()]);
        command.args(["--http-address", &self.http_address()]);
        if join {
            command.arg("--join");
        } else {
            for (id, address) in &server.members {
                let member = format!("{id}={},{}", peer_address(*address), client_address(*address));
                command.args(["--member", &member]);
            }
        }
        // Insecure mode is acceptable because only the harness can reach the test network.
        command.env("DWELL_ALLOW_INSECURE", "true");
        command.env("DWELL_CLUSTER_ID_FILE", self.cluster_id_file());
        command.env("DWELL_API_ENABLED", "false");
        command.env("DWELL_AMQP_ADDRESS", self.amqp_address());
        command.envs(server.environment.iter().map(|(name, value)| (name, value)));
        command.envs(self.clock.environment());
        command
    }

    /// Returns the process ID, or `None` if the server is not running.
    pub(crate) fn process_id(&self) -> Option<u32> {
        let mut state = self.state.lock();
        let child = state.child.as_mut()?;
        matches!(child.try_wait(), Ok(None)).then(|| child.id())
    }

    /// Returns the number of unexpected exits so far.
    pub(crate) fn exits(&self) -> u32 {
        self.state.lock().exits
    }

    /// Sends SIGKILL and disables automatic restarts. Succeeds even if the process is not running.
    pub(crate) fn send_kill(&self) -> Result<(), HarnessError> {
        self.disable_restarts();
        self.signal(Signal::KILL)
    }

    /// Sends SIGTERM and disables automatic restarts.
    pub(crate) fn send_terminate(&self) -> Result<(), HarnessError> {
        self.disable_restarts();
        self.signal(Signal::TERM)
    }

    fn disable_restarts(&self) {
        let mut state = self.state.lock();
        state.wanted = false;
        state.restart_at = None;
    }

    /// Waits for a signaled process to exit. Returns its exit status, or `None` if there was no process.
    pub(crate) async fn reap(&self) -> Result<Option<ExitStatus>, HarnessError> {
        let deadline = Instant::now() + END_TIMEOUT;
        loop {
            {
                let mut state = self.state.lock();
                let Some(child) = state.child.as_mut() else { return Ok(None) };
                if let Some(status) = self.exit_status(child)? {
                    remove_shared_clock(child.id());
                    state.child = None;
                    return Ok(Some(status));
                }
            }
            if Instant::now() >= deadline {
                return Err(HarnessError::Deadline {
                    what: format!("node {} has not exited", self.id),
                    waited: END_TIMEOUT,
                });
            }
            tokio::time::sleep(REAP_INTERVAL).await;
        }
    }

    /// Sends SIGSTOP and waits until all threads have stopped. Returns false if the process is not running.
    pub(crate) async fn pause(&self) -> Result<bool, HarnessError> {
        let Some(process) = self.process_id() else { return Ok(false) };
        self.signal(Signal::STOP)?;
        let deadline = Instant::now() + END_TIMEOUT;
        while !has_halted(process) {
            if Instant::now() >= deadline {
                return Err(HarnessError::Deadline {
                    what: format!("node {} has not paused", self.id),
                    waited: END_TIMEOUT,
                });
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(true)
    }

    /// Resumes a paused process.
    pub(crate) fn resume(&self) -> Result<(), HarnessError> {
        self.signal(Signal::CONT)
    }

    /// Returns true if the process is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.process_id().is_some_and(has_halted)
    }

    fn signal(&self, signal: Signal) -> Result<(), HarnessError> {
        let mut state = self.state.lock();
        let Some(child) = state.child.as_mut() else { return Ok(()) };
        // The PID cannot be reused until the child is reaped, so sending the signal is safe even if the child exits
        // after this check.
        if self.exit_status(child)?.is_some() {
            return Ok(());
        }
        let Some(process) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) else { return Ok(()) };
        kill_process(process, signal).map_err(system_error(format!("send a signal to node {}", self.id)))
    }

    fn exit_status(&self, child: &mut Child) -> Result<Option<ExitStatus>, HarnessError> {
        child.try_wait().map_err(system_error(format!("check the process status of node {}", self.id)))
    }

    /// Checks whether the process has exited unexpectedly. If so, restarts it once the backoff has elapsed.
    pub(crate) fn supervise(&self, server: &Server, events: &Events) -> Result<(), HarnessError> {
        let mut state = self.state.lock();
        if !state.wanted {
            return Ok(());
        }
        if let Some(child) = state.child.as_mut()
            && let Some(status) = self.exit_status(child)?
        {
            remove_shared_clock(child.id());
            self.ended(&mut state, status, events);
        }
        if state.restart_at.is_some_and(|at| Instant::now() >= at) {
            self.spawn(server, events, &mut state)?;
            if is_reported(state.repeated) {
                events.emit(EventKind::Restarted, Some(self.id), format!("after {} exits", state.exits));
            }
        }
        Ok(())
    }

    fn ended(&self, state: &mut MutexGuard<'_, State>, status: ExitStatus, events: &Events) {
        state.child = None;
        state.exits += 1;
        if state.started_at.elapsed() >= STABLE_UPTIME {
            state.backoff = BACKOFF.0;
        }
        state.restart_at = Some(Instant::now() + state.backoff);
        state.backoff = (state.backoff * 2).min(BACKOFF.1);
        let how = status.signal().map_or_else(|| status.to_string(), |signal| format!("signal {signal}"));
        let reason = format!("{how}: {}", self.exit_message());
        let same = reason == state.last_reason;
        state.repeated = if same { state.repeated + 1 } else { 0 };
        let text = if same { format!("same reason, repeated {} times", state.repeated) } else { reason.clone() };
        state.last_reason = reason;
        if is_reported(state.repeated) {
            events.emit(EventKind::Exited, Some(self.id), text);
        }
    }

    /// Returns the last line of the server log, truncated for display.
    pub(crate) fn exit_message(&self) -> String {
        let text = tail(&self.log_path()).unwrap_or_default();
        text.lines().next_back().unwrap_or_default().chars().take(MESSAGE_CHARACTERS_MAX).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.state.get_mut().child.take() {
            // The process must exit before its disk can be unmounted. Errors can be ignored, because they occur only if
            // the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
            remove_shared_clock(child.id());
        }
    }
}

/// Returns whether a repeated process exit should be reported. In a crash loop, only the first two exits and every
/// tenth exit after that are reported.
fn is_reported(repeated: u32) -> bool {
    repeated <= 1 || repeated.is_multiple_of(10)
}

fn client_address(address: Ipv4Addr) -> String {
    format!("{address}:{CLIENT_PORT}")
}

fn peer_address(address: Ipv4Addr) -> String {
    format!("{address}:{PEER_PORT}")
}

/// Removes the shared memory files that libfaketime leaves behind when a process is killed.
fn remove_shared_clock(process: u32) {
    for name in [format!("faketime_shm_{process}"), format!("sem.faketime_sem_{process}")] {
        // Ignore errors, because the file is already gone if the process exited cleanly.
        let _ = std::fs::remove_file(Path::new("/dev/shm").join(name));
    }
}

/// Returns true if all threads of a process are stopped.
fn has_halted(process: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{process}/task")) else { return false };
    let mut states = threads.flatten().map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The thread state follows the parenthesized command name. Split from the right, because the name itself may
        // contain any character.
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
    });
    states.all(|halted| halted)
}

/// Returns the last 4 KiB of a file.
fn tail(path: &Path) -> std::io::Result<String> {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(4096)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
