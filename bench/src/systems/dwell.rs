//! Runs a Dwell cluster with the default settings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, ClusterStatus};
use dwell_local_cluster::{http_get, isolated_command};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::interface::System;
use super::network::Network;

/// The timeout for status and readiness checks.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The client protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Dwell's own API.
    Grpc,
    /// AMQP, which the RabbitMQ benchmarks also use.
    Amqp,
}

/// The configuration of a Dwell cluster under test.
pub struct Dwell {
    binary: PathBuf,
    directory: PathBuf,
    nodes: Vec<Node>,
    protocol: Protocol,
}

struct Node {
    client: String,
    peer: String,
    http: String,
    amqp: String,
}

impl Dwell {
    /// Creates the configuration, allocating ports for every node.
    pub fn new(
        binary: &Path,
        nodes: usize,
        directory: &Path,
        network: &Network,
        protocol: Protocol,
    ) -> anyhow::Result<Dwell> {
        let ports = network.ports(4 * nodes)?;
        let node = |(node, ports): (usize, &[u16; 4])| {
            let at = |port: u16| format!("{}:{port}", network.address(node));
            Node { client: at(ports[0]), peer: at(ports[1]), http: at(ports[2]), amqp: at(ports[3]) }
        };
        let nodes = ports.as_chunks::<4>().0.iter().enumerate().map(node).collect();
        Ok(Dwell { binary: binary.to_owned(), directory: directory.to_owned(), nodes, protocol })
    }

    async fn status(&self, node: usize) -> anyhow::Result<ClusterStatus> {
        let address = &self.nodes[node].client;
        let options = ClientOptions::default().connect_timeout(STATUS_TIMEOUT);
        Ok(Client::connect_with([address], options)?.cluster_status(address).await?)
    }
}

impl System for Dwell {
    fn settings(&self) -> Vec<(&'static str, String)> {
        let version = Command::new(&self.binary).arg("--version").output();
        let version = version.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
        let clients = match self.protocol {
            Protocol::Grpc => "dwell-client; one connection to the leader per producer",
            Protocol::Amqp => "lapin or fe2o3-amqp; connects to the leader for a single queue, otherwise round-robin",
        };
        [
            ("version", version.unwrap_or_default()),
            ("settings", "defaults of `dwell server`: state_memory_bytes 256 MiB, heartbeat 100 ms".to_owned()),
            ("replication", "one Raft group of all nodes; confirms after fsync on a majority".to_owned()),
            ("acknowledgement", "per message, confirmed once a majority has it on disk".to_owned()),
            ("clients", clients.to_owned()),
        ]
        .into()
    }

    fn address(&self, node: usize) -> String {
        match self.protocol {
            Protocol::Grpc => self.nodes[node].client.clone(),
            Protocol::Amqp => self.nodes[node].amqp.clone(),
        }
    }

    fn metrics_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    fn command(&self, node: usize) -> anyhow::Result<Command> {
        let addresses = &self.nodes[node];
        let mut command = isolated_command(&self.binary);
        // Allow insecure listeners, because the nodes in the network partition workload use non-loopback addresses.
        command.env("DWELL_ALLOW_INSECURE", "true");
        command.env("DWELL_API_ENABLED", "false");
        command.arg("server").args(["--node-id", &(node + 1).to_string()]);
        command.arg("--data-dir").arg(self.directory.join(format!("node-{}", node + 1)));
        command.env("DWELL_CLUSTER_ID_FILE", self.directory.join(format!("node-{}.cluster-id", node + 1)));
        command.args(["--client-address", &addresses.client, "--peer-address", &addresses.peer]);
        command.args(["--http-address", &addresses.http]);
        if self.protocol == Protocol::Amqp {
            command.args(["--amqp-address", &addresses.amqp]);
        } else {
            command.env("DWELL_AMQP_ENABLED", "false");
        }
        for (number, member) in (1..).zip(&self.nodes) {
            command.args(["--member", &format!("{number}={},{}", member.peer, member.client)]);
        }
        Ok(command)
    }

    fn formed(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            // With a single queue, AMQP clients connect to the first node. Make that node the leader, to match the
            // RabbitMQ setup.
            if self.protocol == Protocol::Amqp {
                Client::connect([&self.nodes[0].client])?.transfer_leader(Some(1)).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn serves(&self, node: usize) -> BoxFuture<'_, bool> {
        let answer = http_get(&self.nodes[node].http, "/readyz", STATUS_TIMEOUT);
        answer.map(|answer| matches!(answer, Ok((200, _)))).boxed()
    }

    fn leader<'a>(&'a self, _queue: &'a str) -> BoxFuture<'a, anyhow::Result<usize>> {
        async move {
            let statuses = futures::future::try_join_all((0..self.nodes.len()).map(|node| self.status(node))).await?;
            // After a freeze or partition, the old leader briefly still reports itself as the leader.
            let leaders: BTreeSet<_> = statuses.iter().map(|status| status.leader_id).collect();
            anyhow::ensure!(leaders.len() == 1, "the nodes do not agree on the leader: {leaders:?}");
            let leads = |status: &ClusterStatus| status.leader_id == Some(status.node_id);
            statuses.iter().position(leads).context("the cluster has no leader")
        }
        .boxed()
    }
}
