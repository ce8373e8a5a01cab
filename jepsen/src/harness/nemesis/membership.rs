//! Faults that change the cluster's membership.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_local_cluster::run;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::task::JoinHandle;

use super::interface::{Choice, ClusterView, Evidence, Nemesis, Scope};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::node_id::NodeId;

/// Time allowed for a new node to catch up, per attempt.
const CATCH_UP: Duration = Duration::from_secs(10);
/// Delay between attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// Time allowed for the membership change to finish after all other faults are healed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that the server binary supports membership changes.
pub(super) fn possible(binary: &Path) -> Result<(), String> {
    let help = run(&binary.to_string_lossy(), &["cluster", "--help"]).map_err(|error| error.to_string())?;
    let has = |command: &str| help.lines().any(|line| line.trim_start().starts_with(command));
    if has("add ") && has("remove ") {
        Ok(())
    } else {
        Err("the binary lacks `cluster add` or `cluster remove`".to_owned())
    }
}

/// The addition or removal of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Add(NodeId),
    Remove(NodeId),
}

/// A nemesis that adds one node and removes another, in random order.
///
/// Each membership change is retried until it succeeds, regardless of concurrent faults. Removed nodes never rejoin.
#[derive(Default)]
pub(super) struct Exchange {
    steps: Vec<Step>,
    changing: Option<JoinHandle<Result<Vec<String>, HarnessError>>>,
}

impl Nemesis for Exchange {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let added = view.spares.choose(random).map(|node| Step::Add(*node));
        let removed = view.victims(Scope::One, random).first().map(|node| Step::Remove(*node));
        self.steps = added.into_iter().chain(removed).collect();
        // Do not remove a member unless a spare node can replace it. Otherwise the cluster would eventually run out of
        // members.
        if view.spares.is_empty() {
            self.steps.clear();
        }
        if random.random_bool(0.5) {
            self.steps.reverse();
        }
        let nodes = self.steps.iter().map(|step| match step {
            Step::Add(node) | Step::Remove(node) => *node,
        });
        Choice::new(describe(&self.steps), nodes.collect())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let steps = self.steps.clone();
            let cluster = cluster.clone();
            self.changing = Some(tokio::spawn(async move { change(&cluster, &steps).await }));
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let Some(mut changing) = self.changing.take() else {
                return Ok(Evidence::new(false, "change not started"));
            };
            let done = match tokio::time::timeout(TIMEOUT, &mut changing).await {
                Ok(Ok(done)) => done?,
                Ok(Err(error)) => return Err(HarnessError::Invalid(format!("membership task failed: {error}"))),
                Err(_) => {
                    changing.abort();
                    return Err(HarnessError::Deadline {
                        what: "the membership change has not finished".to_owned(),
                        waited: TIMEOUT,
                    });
                }
            };
            Ok(Evidence::new(!done.is_empty(), done.join(", ")))
        }
        .boxed()
    }
}

fn describe(steps: &[Step]) -> String {
    let steps = steps.iter().map(|step| match step {
        Step::Add(node) => format!("add n{node}"),
        Step::Remove(node) => format!("remove n{node}"),
    });
    let steps: Vec<String> = steps.collect();
    if steps.is_empty() { "no spare node is left to add".to_owned() } else { steps.join(", then ") }
}

async fn change(cluster: &Arc<Cluster>, steps: &[Step]) -> Result<Vec<String>, HarnessError> {
    let mut done = Vec::new();
    for step in steps {
        let start = Instant::now();
        match step {
            Step::Add(node) => {
                cluster.prepare_to_join(*node)?;
                let failures = persist(cluster, *step).await;
                done.push(format!("n{node} added after {:.1?} and {failures} failures", start.elapsed()));
            }
            Step::Remove(node) => {
                let failures = persist(cluster, *step).await;
                cluster.retire(*node).await?;
                done.push(format!("n{node} removed after {:.1?} and {failures} failures", start.elapsed()));
            }
        }
    }
    Ok(done)
}

/// Retries a membership change until it succeeds, and returns the number of failed attempts.
async fn persist(cluster: &Cluster, step: Step) -> u32 {
    let mut failures = 0;
    loop {
        let tried = match step {
            Step::Add(node) => cluster.try_to_add(node, CATCH_UP).await,
            Step::Remove(node) => cluster.try_to_remove(node).await,
        };
        let Err(error) = tried else { return failures };
        tracing::info!(%error, "membership change failed; retrying");
        failures += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn adds_one_node_and_removes_one_in_either_order() {
        let mut first_added = 0;
        for seed in 0..100 {
            let view =
                ClusterView { members: vec![1, 2, 3], spares: vec![4, 5], leader: Some(2), ..ClusterView::default() };
            let mut exchange = Exchange::default();
            exchange.choose(&view, &mut StdRng::seed_from_u64(seed));
            let [first, second] = exchange.steps[..] else { panic!("{:?}", exchange.steps) };
            first_added += u32::from(matches!((first, second), (Step::Add(4 | 5), Step::Remove(1..=3))));
            assert!(matches!((first, second), (Step::Add(_), Step::Remove(_)) | (Step::Remove(_), Step::Add(_))));
        }
        assert!((30..70).contains(&first_added), "{first_added}");
    }
}
