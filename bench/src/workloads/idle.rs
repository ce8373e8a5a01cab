//! (f): what connections of AMQP cost that do nothing.

use std::path::Path;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Contestant, queue_names};
use crate::drivers::amqp::{declare_idle_queues, idle_connection};
use crate::results::Outcome;
use crate::systems::Kind;

const QUEUES: u32 = 10;
/// Connections that are being opened at a time.
const OPENING: usize = 16;
/// For so long nothing is done before memory is looked at.
const REST: Duration = Duration::from_secs(15);

/// Connections with a channel and a consumer each, to all nodes in turn.
#[derive(Debug, Clone)]
pub struct Idle {
    /// How many.
    pub connections: usize,
}

impl Idle {
    /// As the results name it.
    pub fn name(&self) -> String {
        format!("f: {} idle connections", self.connections)
    }

    /// Whether it can be measured of a system.
    pub fn takes_part(kind: Kind) -> bool {
        matches!(kind, Kind::DwellAmqp | Kind::RabbitMq)
    }

    /// By how much all servers together grow: what is replicated of a consumer is counted three times.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        // The servers inherit it.
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
        let cluster = contestant.start(directory).await?;
        let (addresses, queues) = (cluster.addresses(), queue_names(QUEUES));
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
