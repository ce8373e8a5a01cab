//! NATS with JetStream.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::interface::{NODES, READY_TIMEOUT, System, is_listening, until};
use super::network::Network;

/// The first NATS version that can fsync before it confirms a publish.
const SYNC_VERSION: (u32, u32) = (2, 10);
/// The first NATS version that has message schedules.
const SCHEDULES_VERSION: (u32, u32) = (2, 12);

/// The configuration of a NATS cluster under test.
pub struct Nats {
    binary: PathBuf,
    directory: PathBuf,
    version: (u32, u32),
    nodes: Vec<Node>,
}

struct Node {
    client: String,
    route: String,
}

impl Nats {
    /// Allocates ports and writes the configuration files.
    pub fn new(binary: &Path, directory: &Path, network: &Network) -> anyhow::Result<Nats> {
        let version = version(binary)?;
        let ports = network.ports(2 * NODES)?;
        let node = |(node, ports): (usize, &[u16; 2])| {
            let at = |port: u16| format!("{}:{port}", network.address(node));
            Node { client: at(ports[0]), route: at(ports[1]) }
        };
        let nodes = ports.as_chunks::<2>().0.iter().enumerate().map(node).collect();
        let nats = Nats { binary: binary.to_owned(), directory: directory.to_owned(), version, nodes };
        for node in 0..NODES {
            std::fs::write(nats.configuration_path(node), nats.configuration(node))?;
        }
        Ok(nats)
    }

    fn syncs(&self) -> bool {
        self.version >= SYNC_VERSION
    }

    fn configuration_path(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{}.conf", node + 1))
    }

    fn configuration(&self, node: usize) -> String {
        let routes: Vec<String> = self.nodes.iter().map(|node| format!("\"nats://{}\"", node.route)).collect();
        let sync = if self.syncs() { ", sync_interval: always" } else { "" };
        format!(
            "server_name: n{number}\nlisten: \"{client}\"\n\
             jetstream {{ store_dir: \"{store}\"{sync} }}\n\
             cluster {{ name: bench, listen: \"{route}\", routes: [{routes}] }}\n",
            number = node + 1,
            client = self.nodes[node].client,
            store = self.directory.join(format!("node-{}", node + 1)).display(),
            route = self.nodes[node].route,
            routes = routes.join(", "),
        )
    }

    /// Returns whether JetStream has elected a leader that can create streams. The JetStream API does not respond
    /// without a leader.
    async fn has_leader(&self) -> bool {
        let request = async {
            let client = async_nats::connect(&self.nodes[0].client).await.ok()?;
            // Avoid `query_account`, because it expects response fields that NATS 2.9 does not send.
            client.request("$JS.API.INFO", Default::default()).await.ok()
        };
        tokio::time::timeout(Duration::from_secs(2), request).await.ok().flatten().is_some()
    }
}

impl System for Nats {
    fn settings(&self) -> Vec<(&'static str, String)> {
        let (major, minor) = self.version;
        let sync = match self.syncs() {
            true => "`sync_interval: always`: every replica syncs before it responds",
            false => {
                "NOT SYNCED: this version confirms messages once in the page cache of a majority, and syncs every two \
                 minutes; a power cut loses confirmed messages"
            }
        };
        [
            ("version", format!("{major}.{minor}")),
            ("sync", sync.to_owned()),
            ("replication", "streams with three replicas, file storage, work-queue retention".to_owned()),
            ("queues", "one stream per queue; more than ten queues share ten streams as subjects".to_owned()),
            ("consumers", "durable pull consumer per queue; explicit, unconfirmed acknowledgements".to_owned()),
            (
                "clients",
                "async-nats; connects to the stream's leader for a single queue, otherwise round-robin".to_owned(),
            ),
        ]
        .into()
    }

    fn address(&self, node: usize) -> String {
        self.nodes[node].client.clone()
    }

    fn command(&self, node: usize) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.binary);
        command.arg("--config").arg(self.configuration_path(node));
        Ok(command)
    }

    fn formed(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        until(READY_TIMEOUT, || self.has_leader().boxed()).boxed()
    }

    fn serves(&self, node: usize) -> BoxFuture<'_, bool> {
        async move { is_listening(&self.nodes[node].client).await }.boxed()
    }

    fn leader<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, anyhow::Result<usize>> {
        async move {
            let addresses = self.nodes.iter().map(|node| node.client.clone()).collect::<Vec<_>>();
            crate::drivers::nats::stream_leader(&addresses, queue).await
        }
        .boxed()
    }
}

/// Returns whether a server is too old for message schedules. Returns `false` if it cannot be run, so that the error is
/// reported when the cluster starts.
pub fn lacks_schedules(binary: &Path) -> bool {
    version(binary).is_ok_and(|version| version < SCHEDULES_VERSION)
}

fn version(binary: &Path) -> anyhow::Result<(u32, u32)> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}; try `tools/setup bench-peers`", binary.display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    parse_version(&text).with_context(|| format!("cannot parse the NATS version from {text:?}"))
}

fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.trim().rsplit_once('v')?.1.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_version_as_the_server_prints_it() {
        assert_eq!(parse_version("nats-server: v2.9.10\n"), Some((2, 9)));
        assert_eq!(parse_version("nats-server: v2.12.1"), Some((2, 12)));
        assert_eq!(parse_version("nonsense"), None);
    }
}
