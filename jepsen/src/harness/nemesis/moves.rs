//! Moves, creates and deletes namespaces concurrently with other faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::workload::namespaces::{Operation, persist, restore};

/// The interval between operations. Also used as the timeout for each operation.
const INTERVAL: Duration = Duration::from_millis(1500);
/// Number of namespace operations to plan, which is enough to fill the longest period of fault injection.
const OPERATIONS: usize = 6;
/// Interval between polls for replica moves in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The observed replica moves, each identified by its namespace and start time.
type Seen = Arc<Mutex<BTreeSet<(String, i64)>>>;

/// A nemesis that drains a node and then runs random namespace operations. When the fault ends, all drains are
/// cancelled and the replica counts are restored.
#[derive(Default)]
pub(super) struct Moves {
    operations: Vec<Operation>,
    running: JoinSet<()>,
    seen: Seen,
}

impl Nemesis for Moves {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let drained = view.one(random);
        self.operations = drained.iter().map(|node| Operation::Drain(*node)).collect();
        self.operations.extend((1..OPERATIONS).map(|_| Operation::draw(random, &view.members)));
        Choice::new(format!("one operation every {INTERVAL:?}: {:?}", self.operations), drained)
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        self.running.spawn(operate(cluster.clone(), self.operations.clone()));
        self.running.spawn(sample(cluster.clone(), self.seen.clone()));
        std::future::ready(Ok(())).boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            self.running.shutdown().await;
            let violation = persist("undoing drains and replica changes", || restore(cluster.client())).await.err();
            let seen = self.seen.lock().len();
            Ok(Evidence { violation, ..Evidence::new(seen > 0, format!("{seen} moves observed")) })
        }
        .boxed()
    }
}

async fn operate(cluster: Arc<Cluster>, operations: Vec<Operation>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    for operation in operations {
        ticks.tick().await;
        let outcome = tokio::time::timeout(INTERVAL, operation.attempt(cluster.client())).await;
        tracing::info!(?operation, ?outcome, "attempted a namespace operation");
    }
}

async fn sample(cluster: Arc<Cluster>, seen: Seen) {
    loop {
        let moves = cluster.client().placement().await.unwrap_or_default().moves;
        seen.lock().extend(moves.into_iter().map(|one| (one.namespace, one.started_at_ms)));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
