//! Namespaces are moved, made and deleted, whatever else goes wrong meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError};
use crate::workload::namespaces::{Operation, persist, restore};

/// From one operation to the next, and how long each is waited for.
const INTERVAL: Duration = Duration::from_millis(1500);
/// As many as the longest episode has time for.
const OPERATIONS: usize = 6;
/// How often it is looked what is being moved.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The moves that were under way: of which namespace, and since when.
type Seen = Arc<Mutex<BTreeSet<(String, i64)>>>;

/// Drains a node, goes on with what is drawn, and takes drains and changes of replicas back at the end.
#[derive(Default)]
pub(super) struct Moves {
    operations: Vec<Operation>,
    running: JoinSet<()>,
    seen: Seen,
}

impl Nemesis for Moves {
    fn choose(&mut self, situation: &Situation, random: &mut StdRng) -> Choice {
        let drained = situation.one(random);
        self.operations = drained.iter().map(|node| Operation::Drain(*node)).collect();
        self.operations.extend((1..OPERATIONS).map(|_| Operation::draw(random, &situation.members)));
        Choice::new(format!("one every {INTERVAL:?}: {:?}", self.operations), drained)
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        self.running.spawn(operate(cluster.clone(), self.operations.clone()));
        self.running.spawn(look(cluster.clone(), self.seen.clone()));
        std::future::ready(Ok(())).boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            self.running.shutdown().await;
            let violation = persist("ending the drains", || restore(cluster.client())).await.err();
            let seen = self.seen.lock().len();
            Ok(Evidence { violation, ..Evidence::new(seen > 0, format!("{seen} moves were seen")) })
        }
        .boxed()
    }
}

async fn operate(cluster: Arc<Cluster>, operations: Vec<Operation>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    for operation in operations {
        ticks.tick().await;
        let outcome = tokio::time::timeout(INTERVAL, operation.attempt(cluster.client())).await;
        tracing::info!(?operation, ?outcome, "asked for");
    }
}

async fn look(cluster: Arc<Cluster>, seen: Seen) {
    loop {
        let moves = cluster.client().placement().await.unwrap_or_default().moves;
        seen.lock().extend(moves.into_iter().map(|one| (one.namespace, one.began_at_ms)));
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
