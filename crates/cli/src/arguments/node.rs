//! Options that identify and configure a node.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use dwell_server::{ConfigOverrides, Member};

use super::directory::local_directory;

/// Node configuration options, shared by `dwell server` and the offline recovery commands.
#[derive(Debug, Args)]
pub struct NodeArguments {
    /// Path to a TOML configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Node ID (1 or higher); must be unique in the cluster and never reused
    #[arg(long, value_name = "ID")]
    node_id: Option<u64>,
    /// Directory for the Raft log, state store and snapshots
    #[arg(long, value_name = "DIRECTORY", value_parser = local_directory())]
    data_dir: Option<PathBuf>,
    /// File outside the data volume that keeps a node without its data from bootstrapping again (required with
    /// --member)
    #[arg(long, value_name = "FILE")]
    cluster_id_file: Option<PathBuf>,
    /// Initial cluster member (repeatable); use the same list on every node [default: this node only]
    #[arg(long = "member", value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS")]
    members: Vec<Member>,
    /// Address to listen on for gRPC clients
    #[arg(long, value_name = "IP:PORT")]
    client_address: Option<SocketAddr>,
    /// Address to listen on for AMQP 0-9-1 and 1.0 clients [default: loopback port 5672, if it is free]
    #[arg(long, value_name = "IP:PORT")]
    amqp_address: Option<SocketAddr>,
    /// Address to listen on for connections from other nodes
    #[arg(long, value_name = "IP:PORT")]
    peer_address: Option<SocketAddr>,
    /// Address to serve HTTP metrics and health checks on
    #[arg(long, value_name = "IP:PORT")]
    http_address: Option<SocketAddr>,
    /// Address to serve the web console and the HTTP API on [default: 127.0.0.1:7604, if it is free]
    #[arg(long, value_name = "IP:PORT")]
    api_address: Option<SocketAddr>,
    /// Allow listening on non-loopback addresses without TLS (trusted networks only)
    #[arg(long)]
    allow_insecure: bool,
}

impl NodeArguments {
    /// Splits the arguments into the configuration file path and the setting overrides.
    pub fn into_overrides(self) -> (Option<PathBuf>, ConfigOverrides) {
        let overrides = ConfigOverrides {
            node_id: self.node_id,
            data_dir: self.data_dir,
            cluster_id_file: self.cluster_id_file,
            members: (!self.members.is_empty()).then_some(self.members),
            client_address: self.client_address,
            amqp_address: self.amqp_address,
            peer_address: self.peer_address,
            http_address: self.http_address,
            api_address: self.api_address,
            allow_insecure: self.allow_insecure.then_some(true),
            ..ConfigOverrides::default()
        };
        (self.config, overrides)
    }
}
