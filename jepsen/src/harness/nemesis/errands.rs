//! What operators ask of a cluster, again and again, whatever else goes wrong meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError};

/// From one to the next, and how long each is waited for.
const INTERVAL: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Errand {
    HandOver,
    Snapshot,
}

/// Runs one errand until the end.
pub(super) struct Errands {
    errand: Errand,
    running: JoinSet<()>,
    done: Arc<AtomicU32>,
}

impl Errands {
    pub(super) fn new(errand: Errand) -> Errands {
        Errands { errand, running: JoinSet::new(), done: Arc::default() }
    }
}

impl Nemesis for Errands {
    fn choose(&mut self, situation: &Situation, _random: &mut StdRng) -> Choice {
        Choice::new(format!("every {INTERVAL:?}"), situation.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        self.running.spawn(repeat(self.errand, cluster.clone(), self.done.clone()));
        std::future::ready(Ok(())).boxed()
    }

    fn stop<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            self.running.shutdown().await;
            let done = self.done.load(Ordering::Relaxed);
            Ok(Evidence::new(done > 0, format!("done {done} times")))
        }
        .boxed()
    }
}

async fn repeat(errand: Errand, cluster: Arc<Cluster>, done: Arc<AtomicU32>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    for address in cluster.client_addresses().iter().cycle() {
        ticks.tick().await;
        let asked = async {
            match errand {
                Errand::HandOver => cluster.client().transfer_leader(None).await.is_ok(),
                Errand::Snapshot => cluster.client().make_snapshot(address).await.is_ok(),
            }
        };
        let is_done = tokio::time::timeout(INTERVAL, asked).await.unwrap_or(false);
        done.fetch_add(u32::from(is_done), Ordering::Relaxed);
    }
}
