//! Repeatedly triggers leadership transfers and snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;

/// The interval between attempts. Also used as the timeout for each attempt.
const INTERVAL: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Task {
    HandOver,
    Snapshot,
}

/// A nemesis that repeatedly transfers leadership or triggers snapshots until it is stopped.
pub(super) struct Maintenance {
    task: Task,
    running: JoinSet<()>,
    done: Arc<AtomicU32>,
}

impl Maintenance {
    pub(super) fn new(task: Task) -> Maintenance {
        Maintenance { task, running: JoinSet::new(), done: Arc::default() }
    }
}

impl Nemesis for Maintenance {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        Choice::new(format!("every {INTERVAL:?}"), view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        self.running.spawn(repeat(self.task, cluster.clone(), self.done.clone()));
        std::future::ready(Ok(())).boxed()
    }

    fn stop<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            self.running.shutdown().await;
            let done = self.done.load(Ordering::Relaxed);
            Ok(Evidence::new(done > 0, format!("succeeded {done} times")))
        }
        .boxed()
    }
}

async fn repeat(task: Task, cluster: Arc<Cluster>, done: Arc<AtomicU32>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    for address in cluster.client_addresses().iter().cycle() {
        ticks.tick().await;
        let attempt = async {
            match task {
                Task::HandOver => cluster.client().transfer_leader(None).await.is_ok(),
                Task::Snapshot => cluster.client().create_snapshot(address).await.is_ok(),
            }
        };
        let is_done = tokio::time::timeout(INTERVAL, attempt).await.unwrap_or(false);
        done.fetch_add(u32::from(is_done), Ordering::Relaxed);
    }
}
