//! The idle-connection workload (group `f`), which measures the cost of idle AMQP connections.

use std::path::Path;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::contestant::Contestant;
use super::defaults::queue_names;
use crate::assignment::Kind;
use crate::drivers::amqp::{declare_idle_queues, idle_connection};
use crate::results::Outcome;

const QUEUES: u32 = 10;
/// The number of connections to open concurrently.
const OPENING: usize = 16;
/// The idle period before each memory measurement.
const REST: Duration = Duration::from_secs(15);

/// A workload that opens idle connections to the nodes in round-robin order. Each connection has one channel and one
/// consumer.
#[derive(Debug, Clone)]
pub struct Idle {
    /// The number of connections.
    pub connections: usize,
}

impl Idle {
    /// Returns the name that identifies this workload in the results.
    pub fn name(&self) -> String {
        format!("f: {} idle connections", self.connections)
    }

    /// Returns whether the workload can run on the given system.
    pub fn supports(kind: Kind) -> bool {
        matches!(kind, Kind::DwellAmqp | Kind::RabbitMq)
    }

    /// Measures the combined memory growth of the three servers. Replicated consumer state is counted once per server.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        // Raise the open file limit first, so that the servers inherit it.
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
        let cluster = contestant.start(directory).await?;
        let addresses = cluster.addresses();
        let queues = queue_names(QUEUES);
        declare_idle_queues(&addresses[0], &queues).await?;
        tokio::time::sleep(REST).await;
        let before = cluster.usage()?;
        let places = addresses.iter().cycle().zip(queues.iter().cycle()).take(self.connections);
        let opening = futures::stream::iter(places).map(|(address, queue)| idle_connection(address, queue));
        let open: Vec<_> = opening.buffer_unordered(OPENING).try_collect().await?;
        let opened = cluster.usage()?;
        tokio::time::sleep(REST).await;
        let after = cluster.usage()?;
        anyhow::ensure!(open.iter().all(|(connection, _)| connection.status().connected()), "a connection was lost");
        let mut outcome = Outcome::default();
        let grown_kib = after.resident_bytes.saturating_sub(before.resident_bytes) as f64 / 1024.0;
        outcome.set("memory_per_connection_kib", grown_kib / self.connections as f64);
        outcome.set("server_cpu_s_per_second", (after.cpu_seconds - opened.cpu_seconds) / REST.as_secs_f64());
        cluster.stop().await?;
        Ok(outcome)
    }
}
