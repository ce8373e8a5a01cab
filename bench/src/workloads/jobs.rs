//! The job workloads (group `g`), which measure the cost of replace by ID and of message history.
//!
//! The variants of a workload take turns on one cluster, so that changes in the host's speed affect all of them.

mod variant;

use std::path::Path;
use std::time::{Duration, Instant};

use dwell_client::Client;
use tokio::task::JoinSet;

use self::variant::{BODY_BYTES, Variant};
use super::contestant::Contestant;
use super::units::{bytes, short};
use crate::results::Outcome;
use crate::systems::Cluster;

const HOT_IDS: u64 = 1000;
/// The number of turns per variant. It is even, because every other turn runs the variants in reverse order.
const TURNS: u32 = 4;
const WARM_UP: Duration = Duration::from_millis(300);
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

/// A comparison of the throughput of several kinds of traffic.
#[derive(Debug, Clone)]
pub struct Jobs {
    title: String,
    /// The variants to compare. The first is the reference.
    variants: Vec<Variant>,
    /// Whether to restart the nodes after filling the queues, which empties their caches.
    restarts: bool,
    /// The total duration of each variant.
    seconds: f64,
}

/// The totals of a variant's turns.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    messages: f64,
    seconds: f64,
    cpu_seconds: f64,
}

impl Jobs {
    /// Returns all job workloads. `pending` lists the backlog sizes, and `seconds` is the duration of each variant.
    pub fn all(pending: &[u64], seconds: f64) -> Vec<Jobs> {
        let replace = |title: String, waiting, restarts| {
            let variants = vec![Variant::Plain, Variant::WithIds, Variant::Replace { waiting }];
            Jobs { title, variants, restarts, seconds }
        };
        let variants = [false, true].map(|history| Variant::Consumed { history }).into();
        let mut all = vec![
            Jobs { title: "history".to_owned(), variants, restarts: false, seconds },
            replace(format!("replace {} hot IDs", short(HOT_IDS)), HOT_IDS, false),
            replace("replace new IDs".to_owned(), 0, false),
        ];
        all.extend(
            pending.iter().map(|&count| replace(format!("replace in a backlog of {}", short(count)), count, true)),
        );
        all
    }

    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        format!("g: {}, {}", self.title, bytes(BODY_BYTES))
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let mut cluster = contestant.start(directory).await?;
        let client = Client::connect(cluster.addresses())?;
        let mut consumers = JoinSet::new();
        for variant in &self.variants {
            variant.prepare(&client, &mut consumers).await?;
        }
        if self.restarts {
            cluster.kill_all();
            cluster.start_missing()?;
            cluster.wait_serving(RESTART_TIMEOUT).await?;
        }
        let totals = self.take_turns(&cluster, &client).await?;
        if let Some(ended) = consumers.try_join_next() {
            anyhow::bail!("a consumer stopped early: {ended:?}");
        }
        consumers.shutdown().await;
        cluster.stop().await?;
        Ok(self.outcome(&totals))
    }

    async fn take_turns(&self, cluster: &Cluster, client: &Client) -> anyhow::Result<Vec<Totals>> {
        for variant in &self.variants {
            variant.run(client, WARM_UP).await?;
        }
        let duration = Duration::try_from_secs_f64(self.seconds)? / TURNS;
        let mut totals = vec![Totals::default(); self.variants.len()];
        let mut order: Vec<_> = self.variants.iter().zip(&mut totals).collect();
        for _ in 0..TURNS {
            for (variant, total) in &mut order {
                let before = cluster.usage()?;
                let began = Instant::now();
                total.messages += variant.run(client, duration).await? as f64;
                total.seconds += began.elapsed().as_secs_f64();
                total.cpu_seconds += cluster.usage()?.cpu_seconds - before.cpu_seconds;
            }
            order.reverse();
        }
        Ok(totals)
    }

    fn outcome(&self, totals: &[Totals]) -> Outcome {
        let rate = |total: &Totals| total.messages / total.seconds;
        let mut outcome = Outcome::default();
        let reference = self.variants[0].name();
        for (variant, total) in self.variants.iter().zip(totals) {
            let name = variant.name();
            outcome.set(format!("{name}_messages_per_second"), rate(total));
            outcome.set(format!("{name}_server_cpu_us_per_message"), total.cpu_seconds * 1e6 / total.messages);
            if name != reference {
                outcome.set(format!("{name}_to_{reference}_ratio"), rate(total) / rate(&totals[0]));
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_compare_rates_with_the_first_variant() {
        let totals = [1.0, 2.0].map(|seconds| Totals { messages: 1000.0, seconds, cpu_seconds: 1.0 });
        let outcome = Jobs::all(&[], 1.0)[0].outcome(&totals);
        assert_eq!(outcome.metrics["history_on_to_history_off_ratio"], 0.5);
    }
}
