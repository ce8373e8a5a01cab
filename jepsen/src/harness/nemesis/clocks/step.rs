//! Makes all clocks jump simultaneously, as a faulty time source would.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::control::{observe, reset_clocks, set_all};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::nemesis::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::node_id::NodeId;

/// Size of the clock step, forward or backward.
const STEP_MS: i64 = 60_000;

/// A nemesis that shifts all clocks by the same amount, and resets them when the fault ends.
#[derive(Default)]
pub(in super::super) struct Step {
    errors: Vec<(NodeId, i64)>,
}

impl Nemesis for Step {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let error_ms = if random.random_bool(0.5) { STEP_MS } else { -STEP_MS };
        // Include the spare nodes, because a spare may join the cluster during the fault.
        let nodes = view.members.iter().chain(&view.spares);
        self.errors = nodes.map(|node| (*node, error_ms)).collect();
        Choice::new(format!("all clocks {error_ms:+} ms"), view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move { set_all(cluster, &self.errors) }.boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let evidence = observe(cluster, &self.errors).await?;
            reset_clocks(cluster).await?;
            Ok(evidence)
        }
        .boxed()
    }
}
