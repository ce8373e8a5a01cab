//! Clocks of a minority, wrong by anything.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::super::{Choice, Evidence, Nemesis, Situation};
use super::{JUMP_INTERVAL, Jumping, describe, observe, set_all, set_right};
use crate::harness::{Cluster, HarnessError, NodeId};

/// A clock is wrong by so much at the least,
const ERROR_MS_MIN: f64 = 1000.0;
/// and by ten years at most.
const ERROR_MS_MAX: f64 = 10.0 * 365.0 * 86_400_000.0;

/// Sets the clocks of a minority wrong, and right at the end.
#[derive(Default)]
pub(in super::super) struct Minority {
    errors: Vec<(NodeId, i64)>,
}

impl Nemesis for Minority {
    fn choose(&mut self, situation: &Situation, random: &mut StdRng) -> Choice {
        let nodes = minority(situation, random);
        self.errors = nodes.iter().map(|node| (*node, error_ms(random))).collect();
        Choice::new(describe(&self.errors), nodes)
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move { set_all(cluster, &self.errors) }.boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let evidence = observe(cluster, &self.errors).await?;
            set_right(cluster).await?;
            Ok(evidence)
        }
        .boxed()
    }
}

/// Has the clocks of a minority jump from one error to another one.
#[derive(Default)]
pub(in super::super) struct MinorityJump {
    nodes: Vec<NodeId>,
    seed: u64,
    jumping: Jumping,
}

impl Nemesis for MinorityJump {
    fn choose(&mut self, situation: &Situation, random: &mut StdRng) -> Choice {
        self.nodes = minority(situation, random);
        self.seed = random.random();
        Choice::new(format!("jump every {JUMP_INTERVAL:?}, by up to ten years"), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let nodes = self.nodes.clone();
            let mut random = StdRng::seed_from_u64(self.seed);
            let draw = move || nodes.iter().map(|node| (*node, error_ms(&mut random))).collect();
            self.jumping = Jumping::start(cluster, draw)?;
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move { self.jumping.stop(cluster, &self.nodes).await }.boxed()
    }
}

/// The leader, three times out of four, and others: a minority still when another node is removed meanwhile.
fn minority(situation: &Situation, random: &mut StdRng) -> Vec<NodeId> {
    let mut nodes = situation.members.clone();
    nodes.shuffle(random);
    if random.random_bool(0.75) {
        nodes.sort_by_key(|node| Some(*node) != situation.leader);
    }
    nodes.truncate((situation.members.len().saturating_sub(2) / 2).max(1));
    nodes
}

/// Of any order of magnitude, ahead or behind.
fn error_ms(random: &mut StdRng) -> i64 {
    let magnitude_ms = random.random_range(ERROR_MS_MIN.ln()..ERROR_MS_MAX.ln()).exp() as i64;
    if random.random_bool(0.5) { magnitude_ms } else { -magnitude_ms }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_minority_is_one_even_without_one_more_node_and_has_the_leader_mostly() {
        let mut led = 0;
        for seed in 0..200 {
            let random = &mut StdRng::seed_from_u64(seed);
            for members in [3, 5, 7] {
                let situation = Situation {
                    members: (1..=members).collect(),
                    spares: Vec::new(),
                    leader: Some(3),
                    damaged: BTreeSet::new(),
                    has_namespaces: false,
                };
                let wrong = minority(&situation, random);
                assert!(!wrong.is_empty() && wrong.len() as u64 <= (members - 1) / 2, "{wrong:?} of {members}");
                led += usize::from(members == 5 && wrong.contains(&3));
            }
        }
        assert!((140..190).contains(&led), "{led}");
    }

    #[test]
    fn errors_are_of_all_sizes_from_a_second_to_ten_years() {
        let random = &mut StdRng::seed_from_u64(1);
        let errors: Vec<i64> = (0..400).map(|_| error_ms(random)).collect();
        assert!(errors.iter().all(|error| (1000..=315_360_000_000).contains(&error.abs())));
        for bound in [60_000, 86_400_000, 31_536_000_000] {
            assert!(errors.iter().any(|error| *error > bound) && errors.iter().any(|error| *error < -bound));
            assert!(errors.iter().any(|error| error.abs() < bound));
        }
    }
}
