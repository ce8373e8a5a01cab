//! Clock faults.

mod control;
mod minority;
mod step;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::control::{JUMP_INTERVAL, Jumping, describe, observe, reset_clocks, set_all};
use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::node_id::NodeId;

pub(super) use self::minority::{Minority, MinorityJump};
pub(super) use self::step::Step;

/// The maximum clock offset for the `clock-skew` and `clock-jump` faults.
const ERROR_MS_MAX: i64 = 4000;
/// The minimum number of nodes whose clocks are set ahead. This ensures that the fault has an observable effect.
const AHEAD: usize = 2;
/// The minimum offset for the clocks that are always set ahead (see `AHEAD`).
const AHEAD_MS_MIN: i64 = 2500;

/// A fault injector that offsets each node's clock by a different amount.
#[derive(Default)]
pub(super) struct Skew {
    errors: Vec<(NodeId, i64)>,
}

impl Nemesis for Skew {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.errors = draw(&view.members, random);
        Choice::new(describe(&self.errors), view.members.clone())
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

/// A fault injector that makes each node's clock jump back and forth independently.
#[derive(Default)]
pub(super) struct Jump {
    members: Vec<NodeId>,
    seed: u64,
    jumping: Jumping,
}

impl Nemesis for Jump {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.members = view.members.clone();
        self.seed = random.random();
        let text = format!("all clocks jump every {JUMP_INTERVAL:?}, to offsets of up to {ERROR_MS_MAX} ms");
        Choice::new(text, view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let members = self.members.clone();
            let mut random = StdRng::seed_from_u64(self.seed);
            self.jumping = Jumping::start(cluster, move || draw(&members, &mut random))?;
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move { self.jumping.stop(cluster, &self.members).await }.boxed()
    }
}

/// Picks a random clock offset for each member. Two clocks are always set far ahead, because only a large positive
/// offset has effects that can be observed from outside the server.
fn draw(members: &[NodeId], random: &mut StdRng) -> Vec<(NodeId, i64)> {
    let ahead: Vec<NodeId> = members.sample(random, AHEAD).copied().collect();
    let error = |node: &NodeId| {
        let least = if ahead.contains(node) { AHEAD_MS_MIN } else { -ERROR_MS_MAX };
        (*node, random.random_range(least..=ERROR_MS_MAX))
    };
    members.iter().map(error).collect()
}
