//! A cluster node, which runs as a server process that can be started, stopped, killed and paused.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use dwell_proto::v1::GetClusterStatusResponse;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};

use crate::command::isolated_command;
use crate::error::{LocalClusterError, file_error};
use crate::log_tail::log_tail;
use crate::ports::NodePorts;
use crate::probe;

/// The time allowed for a server to stop before it is considered hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between checks for process exit.
const REAP_INTERVAL: Duration = Duration::from_millis(2);
/// The timeout for polling requests. A local node responds in about a millisecond unless it is hung, paused or
/// overloaded.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for one-off requests, long enough for an overloaded node to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A node of a local cluster. Its process can be restarted with the same data.
#[derive(Debug)]
pub struct LocalNode {
    id: u64,
    ports: NodePorts,
    binary: PathBuf,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    directory: PathBuf,
    process: Mutex<Option<Process>>,
}

#[derive(Debug)]
struct Process {
    child: Child,
    paused: bool,
}

impl LocalNode {
    /// Configures node `id` without starting it. If `members` is empty, the node will wait to join a cluster.
    pub(crate) fn new(
        id: u64,
        members: &[NodePorts],
        ports: NodePorts,
        binary: &Path,
        directory: PathBuf,
        environment: &[(OsString, OsString)],
    ) -> Self {
        let mut node = Self {
            id,
            ports,
            binary: binary.to_owned(),
            arguments: Vec::new(),
            environment: environment.to_vec(),
            directory,
            process: Mutex::new(None),
        };
        node.arguments = node.server_arguments(members);
        node
    }

    fn server_arguments(&self, members: &[NodePorts]) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = vec!["server".into()];
        let mut flag = |name: &str, value: OsString| arguments.extend([OsString::from(name), value]);
        flag("--node-id", self.id.to_string().into());
        flag("--data-dir", self.data_directory().into());
        flag("--client-address", self.client_address().into());
        flag("--peer-address", self.peer_address().into());
        flag("--http-address", self.http_address().into());
        for (id, member) in (1_u64..).zip(members) {
            flag("--member", format!("{id}={},{}", address(member.peer), address(member.client)).into());
        }
        if members.is_empty() {
            arguments.push("--join".into());
        }
        arguments
    }

    /// Returns the node ID. IDs start at 1.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the `host:port` that clients connect to.
    pub fn client_address(&self) -> String {
        address(self.ports.client)
    }

    /// Returns the `host:port` that other nodes connect to.
    pub fn peer_address(&self) -> String {
        address(self.ports.peer)
    }

    /// Returns the `host:port` for AMQP clients. The node listens on it only if
    /// [`LocalClusterOptions::amqp`](crate::LocalClusterOptions::amqp) is set.
    pub fn amqp_address(&self) -> String {
        address(self.ports.amqp)
    }

    /// Returns the `host:port` of the HTTP API and the web console. The node listens on it only if
    /// [`LocalClusterOptions::api`](crate::LocalClusterOptions::api) is set.
    pub fn api_address(&self) -> String {
        address(self.ports.api)
    }

    /// Returns the `host:port` of the metrics and health endpoints.
    pub fn http_address(&self) -> String {
        address(self.ports.http)
    }

    /// Returns the directory that contains the node's Raft log and state.
    pub fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns the file that keeps the node from bootstrapping again after it has lost its data directory.
    pub fn cluster_id_file(&self) -> PathBuf {
        self.directory.join("cluster-id")
    }

    /// Returns the file that keeps the node from starting with an older copy of its data directory.
    pub fn external_witness_file(&self) -> PathBuf {
        self.cluster_id_file().with_extension("witness")
    }

    /// Returns the file to which the node's standard output and standard error are appended.
    pub fn log_path(&self) -> PathBuf {
        self.directory.join("server.log")
    }

    /// Returns the last lines of the node's log, for use in error messages.
    pub fn log_tail(&self) -> String {
        format!("--- node {}, {}", self.id, log_tail(&self.log_path()))
    }

    /// Starts the process without waiting for it to be ready.
    pub fn start(&self) -> Result<(), LocalClusterError> {
        self.start_with(&[])
    }

    /// Like [`LocalNode::start`], but sets additional environment variables for this run.
    pub fn start_with(&self, environment: &[(&str, &str)]) -> Result<(), LocalClusterError> {
        let mut process = self.process.lock();
        if let Some(running) = process.as_mut()
            && self.exit_status(running)?.is_none()
        {
            return Err(LocalClusterError::Running(self.id));
        }
        std::fs::create_dir_all(&self.directory).map_err(file_error("create", &self.directory))?;
        let log = self.open_log()?;
        let errors = log.try_clone().map_err(file_error("write", &self.log_path()))?;
        let child = self
            .command()
            .args(&self.arguments)
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn();
        let child = child.map_err(|source| LocalClusterError::Spawn { binary: self.binary.clone(), source })?;
        tracing::debug!(node = self.id, process = child.id(), "started");
        *process = Some(Process { child, paused: false });
        Ok(())
    }

    /// Returns the `dwell backup restore` command that fills this node's data directory from the repository at `url`.
    pub fn restore_command(&self, url: &str) -> Command {
        let mut command = self.command();
        // The options are those of `dwell server`.
        command.args(["backup", "restore", url]).args(&self.arguments[1..]);
        command
    }

    fn command(&self) -> Command {
        let mut command = isolated_command(&self.binary);
        command.env("DWELL_CLUSTER_ID_FILE", self.cluster_id_file());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    fn open_log(&self) -> Result<File, LocalClusterError> {
        let path = self.log_path();
        OpenOptions::new().create(true).append(true).open(&path).map_err(file_error("write", &path))
    }

    /// Returns true if the process is alive, even if it is paused.
    pub fn is_running(&self) -> bool {
        matches!(self.process.lock().as_mut().map(|process| process.child.try_wait()), Some(Ok(None)))
    }

    /// Returns true if the process is paused.
    pub fn is_paused(&self) -> bool {
        self.process.lock().as_ref().is_some_and(|process| process.paused)
    }

    /// Returns the process ID, or `None` if the node is not running.
    pub fn process_id(&self) -> Option<u32> {
        self.is_running().then(|| self.process.lock().as_ref().map(|process| process.child.id())).flatten()
    }

    /// Returns an error if the process exited without a call to [`LocalNode::kill`] or [`LocalNode::stop`].
    pub fn check_alive(&self) -> Result<(), LocalClusterError> {
        let mut process = self.process.lock();
        let Some(running) = process.as_mut() else { return Ok(()) };
        match self.exit_status(running)? {
            None => Ok(()),
            Some(status) => Err(LocalClusterError::Exited { node: self.id, status, log: self.log_tail() }),
        }
    }

    /// Sends `SIGKILL` to simulate a crash, and waits for the process to exit.
    pub async fn kill(&self) -> Result<(), LocalClusterError> {
        self.send_kill()?;
        self.reap(STOP_TIMEOUT).await
    }

    /// Sends `SIGTERM` and waits for the process to exit. Succeeds if the process has already exited on its own.
    pub async fn stop(&self) -> Result<(), LocalClusterError> {
        // A paused process cannot handle the signal.
        if self.is_paused() {
            self.resume()?;
        }
        match self.signal(Signal::TERM) {
            // The process has already exited, for example because it also received the Ctrl-C from the terminal.
            Err(LocalClusterError::NotRunning(_)) if self.process.lock().is_some() => {}
            sent => sent.map(drop)?,
        }
        self.reap(STOP_TIMEOUT).await
    }

    /// Pauses the process with `SIGSTOP`. Once this returns, the node stops responding but its connections stay open.
    pub fn pause(&self) -> Result<(), LocalClusterError> {
        let id = self.signal(Signal::STOP)?;
        // Wait until the process has actually stopped. The signal is delivered to a single thread. If that thread is
        // blocked on disk I/O, the other threads keep serving requests until it wakes up.
        let halted = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| rustix::process::waitid(WaitId::Pid(id), halted))
            .map_err(|error| LocalClusterError::Process { node: self.id, source: error.into() })?;
        self.set_paused(true);
        Ok(())
    }

    /// Resumes a paused process.
    pub fn resume(&self) -> Result<(), LocalClusterError> {
        self.signal(Signal::CONT)?;
        self.set_paused(false);
        Ok(())
    }

    /// Sends `SIGKILL` without waiting, so that several nodes can be killed simultaneously.
    pub(crate) fn send_kill(&self) -> Result<(), LocalClusterError> {
        self.signal(Signal::KILL).map(drop)
    }

    /// Waits for the process to exit after it has been signaled.
    pub(crate) async fn reap(&self, timeout: Duration) -> Result<(), LocalClusterError> {
        let deadline = Instant::now() + timeout;
        loop {
            {
                let mut process = self.process.lock();
                let Some(ending) = process.as_mut() else { return Ok(()) };
                if self.exit_status(ending)?.is_some() {
                    *process = None;
                    return Ok(());
                }
            }
            if Instant::now() >= deadline {
                let what = format!("node {} has not exited", self.id);
                return Err(LocalClusterError::Deadline { what, waited: timeout, logs: self.log_tail() });
            }
            tokio::time::sleep(REAP_INTERVAL).await;
        }
    }

    /// Returns the cluster status as this node reports it.
    pub async fn status(&self) -> Result<GetClusterStatusResponse, LocalClusterError> {
        self.status_within(REQUEST_TIMEOUT).await
    }

    /// Like [`Self::status`], with a short timeout so that a hung node does not delay polling.
    pub(crate) async fn poll_status(&self) -> Result<GetClusterStatusResponse, LocalClusterError> {
        self.status_within(POLL_TIMEOUT).await
    }

    async fn status_within(&self, timeout: Duration) -> Result<GetClusterStatusResponse, LocalClusterError> {
        let answer = probe::status(&self.client_address(), timeout).await;
        answer.map_err(|reason| LocalClusterError::NoAnswer { node: self.id, reason })
    }

    /// Sends an HTTP GET request for a path such as `/metrics`. Returns the status code and body.
    pub async fn http_get(&self, path: &str) -> Result<(u16, String), LocalClusterError> {
        let answer = probe::http_get(&self.http_address(), path, REQUEST_TIMEOUT).await;
        answer.map_err(|reason| LocalClusterError::NoAnswer { node: self.id, reason })
    }

    /// Returns the reason that the node is not ready, or `None` if it is ready.
    pub async fn not_ready_reason(&self) -> Option<String> {
        match probe::http_get(&self.http_address(), "/readyz", POLL_TIMEOUT).await {
            Ok((200, _)) => None,
            Ok((code, body)) => Some(format!("/readyz returned {code} {}", body.trim())),
            Err(reason) => Some(reason),
        }
    }

    /// Returns the peak resident memory of the running process, in bytes. The peak resets when the node restarts.
    pub fn memory_peak_bytes(&self) -> Result<u64, LocalClusterError> {
        let id = self.process_id().ok_or(LocalClusterError::NotRunning(self.id))?;
        let path = PathBuf::from(format!("/proc/{id}/status"));
        let text = std::fs::read_to_string(&path).map_err(file_error("read", &path))?;
        parse_memory_peak(&text).ok_or(LocalClusterError::NotRunning(self.id))
    }

    fn set_paused(&self, paused: bool) {
        if let Some(process) = self.process.lock().as_mut() {
            process.paused = paused;
        }
    }

    fn signal(&self, signal: Signal) -> Result<Pid, LocalClusterError> {
        let mut process = self.process.lock();
        let running = process.as_mut().ok_or(LocalClusterError::NotRunning(self.id))?;
        // The PID cannot be reused until the process is reaped, so it is safe to signal after this check.
        if self.exit_status(running)?.is_some() {
            return Err(LocalClusterError::NotRunning(self.id));
        }
        let id = i32::try_from(running.child.id()).ok().and_then(Pid::from_raw);
        let id = id.ok_or(LocalClusterError::NotRunning(self.id))?;
        rustix::process::kill_process(id, signal)
            .map_err(|error| LocalClusterError::Process { node: self.id, source: error.into() })?;
        Ok(id)
    }

    fn exit_status(&self, process: &mut Process) -> Result<Option<ExitStatus>, LocalClusterError> {
        process.child.try_wait().map_err(|source| LocalClusterError::Process { node: self.id, source })
    }
}

impl Drop for LocalNode {
    fn drop(&mut self) {
        let Some(mut process) = self.process.get_mut().take() else { return };
        // Ignore errors, which only mean that the process has already exited. Wait for the exit, so that the process
        // cannot write to its directory while the directory is being deleted.
        let _ = process.child.kill();
        let _ = process.child.wait();
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Parses the peak memory usage (`VmHWM`) and converts it from KiB to bytes.
fn parse_memory_peak(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a node that runs a shell script instead of a server, which is enough to test process control.
    fn node_running(directory: &Path, script: &str) -> LocalNode {
        let ports = NodePorts { client: 1, peer: 2, http: 3, api: 4, amqp: 5 };
        let mut node = LocalNode::new(1, &[ports], ports, Path::new("/bin/sh"), directory.join("node-1"), &[]);
        node.arguments = vec!["-c".into(), script.into()];
        node
    }

    async fn until(mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !condition() {
            assert!(Instant::now() < deadline, "timed out waiting for the condition");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_killed_node_is_gone_and_can_start_again() {
        let directory = tempfile::tempdir().unwrap();
        let node = node_running(directory.path(), "exec sleep 1000");
        node.start().unwrap();
        let first = node.process_id().unwrap();
        assert!(matches!(node.start(), Err(LocalClusterError::Running(1))));
        node.kill().await.unwrap();
        assert!(!node.is_running());
        assert!(matches!(node.kill().await, Err(LocalClusterError::NotRunning(1))));
        node.start().unwrap();
        assert_ne!(node.process_id().unwrap(), first);
    }

    #[tokio::test]
    async fn a_paused_node_can_be_killed_and_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let node = node_running(directory.path(), "exec sleep 1000");
        node.start().unwrap();
        node.pause().unwrap();
        assert!(node.is_running() && node.is_paused());
        node.stop().await.unwrap();
        node.start().unwrap();
        assert!(!node.is_paused());
        node.pause().unwrap();
        node.kill().await.unwrap();
        assert!(!node.is_running());
    }

    #[tokio::test]
    async fn an_unexpected_exit_is_reported_with_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let node = node_running(directory.path(), "echo the disk is full >&2; exit 3");
        node.start().unwrap();
        until(|| !node.is_running()).await;
        let error = node.check_alive().unwrap_err();
        assert!(error.to_string().contains("the disk is full"), "{error}");
    }

    #[tokio::test]
    async fn stopping_a_node_that_already_exited_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        let node = node_running(directory.path(), "exit 0");
        node.start().unwrap();
        until(|| !node.is_running()).await;
        node.stop().await.unwrap();
        node.check_alive().unwrap();
        assert!(matches!(node.stop().await, Err(LocalClusterError::NotRunning(1))));
    }

    #[tokio::test]
    async fn a_dropped_node_leaves_no_process() {
        let directory = tempfile::tempdir().unwrap();
        let node = node_running(directory.path(), "exec sleep 1000");
        node.start().unwrap();
        let id = node.process_id().unwrap();
        drop(node);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
    }

    #[test]
    fn the_command_line_names_every_member() {
        let members =
            [1, 11].map(|first| NodePorts { client: first, peer: first + 1, http: first + 2, api: 0, amqp: 0 });
        let node = LocalNode::new(2, &members, members[1], Path::new("dwell"), "/tmp/node-2".into(), &[]);
        let line: Vec<_> = node.arguments.iter().map(|argument| argument.to_string_lossy()).collect();
        let expected = "server --node-id 2 --data-dir /tmp/node-2/data --client-address 127.0.0.1:11 \
                        --peer-address 127.0.0.1:12 --http-address 127.0.0.1:13 \
                        --member 1=127.0.0.1:2,127.0.0.1:1 --member 2=127.0.0.1:12,127.0.0.1:11";
        assert_eq!(line.join(" "), expected);
    }

    #[test]
    fn a_node_without_members_joins() {
        let ports = NodePorts { client: 1, peer: 2, http: 3, api: 4, amqp: 5 };
        let node = LocalNode::new(4, &[], ports, Path::new("dwell"), "/tmp/node-4".into(), &[]);
        assert_eq!(node.arguments.last(), Some(&"--join".into()));
    }

    #[test]
    fn reads_the_peak_of_resident_memory() {
        assert_eq!(parse_memory_peak("Name:\tdwell\nVmHWM:\t    2048 kB\nVmRSS:\t 1 kB\n"), Some(2 * 1024 * 1024));
        assert_eq!(parse_memory_peak("Name:\tdwell\n"), None);
    }
}
