//! Options for starting a local cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use crate::ports::NodePorts;

/// The cluster's base port, which is the client port of node 1. The next four ports are that node's peer, metrics, AMQP
/// and API ports. Each subsequent node's ports are 10 higher than the previous node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstPort {
    /// Use any free ports.
    Any,
    /// Use this base port for a new cluster if all the required ports are free. Otherwise, fall back to
    /// [`FirstPort::Any`].
    Preferred(u16),
    /// Use exactly this base port. Startup fails if a required port is in use, or if the directory contains a cluster
    /// with different ports.
    Required(u16),
}

/// The options for starting a local cluster. [`LocalClusterOptions::new`] provides the defaults.
#[derive(Debug, Clone)]
pub struct LocalClusterOptions {
    /// The `dwell` binary.
    pub binary: PathBuf,
    /// The number of nodes. Must match the existing cluster in `directory`, if there is one.
    pub nodes: usize,
    /// The directory for data, logs and port assignments. Reusing it restores the same members and their data.
    pub directory: PathBuf,
    /// Environment variables for every node, such as `DWELL_SNAPSHOT_LOG_ENTRIES`. Nodes do not inherit this process's
    /// `DWELL_*` variables, so a cluster behaves the same regardless of the shell that started it.
    pub environment: Vec<(OsString, OsString)>,
    /// Additional environment variables for individual nodes, keyed by node ID.
    pub node_environment: BTreeMap<u64, Vec<(OsString, OsString)>>,
    /// The ports that the nodes listen on.
    pub first_port: FirstPort,
    /// Whether to enable the AMQP gateway. Binaries without AMQP support fail to start if this is set.
    pub amqp: bool,
    /// Whether to enable the HTTP API and the web console.
    pub api: bool,
    /// The maximum time that [`LocalCluster::start`](crate::LocalCluster::start) waits for all nodes to be ready.
    pub ready_timeout: Duration,
}

impl LocalClusterOptions {
    /// Creates options with the defaults: automatically chosen ports, a 60-second readiness timeout, and no extra
    /// environment variables.
    pub fn new(binary: impl Into<PathBuf>, nodes: usize, directory: impl Into<PathBuf>) -> Self {
        Self {
            binary: binary.into(),
            nodes,
            directory: directory.into(),
            environment: Vec::new(),
            node_environment: BTreeMap::new(),
            first_port: FirstPort::Any,
            amqp: false,
            api: false,
            ready_timeout: Duration::from_secs(60),
        }
    }

    /// Adds an environment variable for every node.
    pub fn with_environment(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Returns the environment variables for node `id`.
    pub(crate) fn environment_for(&self, id: u64, ports: &NodePorts) -> Vec<(OsString, OsString)> {
        let own = self.node_environment.get(&id).into_iter().flatten();
        let listeners = [listener("AMQP", self.amqp, ports.amqp), listener("API", self.api, ports.api)];
        self.environment.iter().chain(own).cloned().chain(listeners).collect()
    }
}

/// Returns the variable that configures an optional listener. Without it, all nodes would compete for the default port.
fn listener(name: &str, enabled: bool, port: u16) -> (OsString, OsString) {
    if enabled && port > 0 {
        (format!("DWELL_{name}_ADDRESS").into(), format!("127.0.0.1:{port}").into())
    } else {
        (format!("DWELL_{name}_ENABLED").into(), "false".into())
    }
}
