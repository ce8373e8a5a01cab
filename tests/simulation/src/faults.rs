//! Generates a fault schedule from the simulation's random seed.

mod fault;
mod clocks;

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use self::clocks::Extent;
use self::fault::shuffled;
pub use self::fault::{Fault, Planned};

/// Plans the faults for a run. `nodes` is the total number of nodes, and `members` is the minimum number of cluster
/// members during the run. All faults end within `duration`.
pub fn plan(random: &mut StdRng, nodes: u64, members: u64, duration: Duration) -> Vec<Planned> {
    let mut plan = Vec::new();
    let count = random.random_range(0..=5);
    for _ in 0..count {
        let from = duration.mul_f64(random.random_range(0.1..0.8));
        let length = Duration::from_millis(random.random_range(50..2500));
        let to = (from + length).min(duration);
        plan.push(Planned { from, to, fault: fault(random, nodes) });
    }
    let slow = plan.iter().any(|planned| matches!(planned.fault, Fault::Latency(_)));
    let away = plan.iter().any(|planned| planned.fault.takes_away());
    let extent = Extent {
        least_ms: if slow || away { clocks::CLEAR_MS } else { clocks::LEAST_MS },
        drift_ms_max: if away { clocks::UNSEEN_DRIFT_MS } else { clocks::DRIFT_MS_MAX },
    };
    plan.append(&mut clocks::plan(random, nodes, members, extent, duration));
    plan.sort_by_key(|planned| planned.from);
    plan
}

fn fault(random: &mut StdRng, nodes: u64) -> Fault {
    let node = random.random_range(1..=nodes);
    match random.random_range(0..9) {
        0 | 1 => Fault::Crash(some(random, nodes)),
        // Give every initial member except one an empty disk. The affected nodes usually form a majority.
        2 if nodes > 1 && random.random_bool(0.3) => Fault::EmptyDisks((1..=nodes).filter(|id| *id != node).collect()),
        2 => Fault::Crash((1..=nodes).collect()),
        3 => {
            let (one, other) = sides(random, nodes);
            match random.random_bool(0.5) {
                true => Fault::Partition(one, other),
                false => Fault::Stall(one, other),
            }
        }
        4 => {
            let (one, other) = sides(random, nodes);
            Fault::OneWay(one, other)
        }
        5 => Fault::Pause(node),
        6 => match random.random_bool(0.5) {
            true => Fault::Loss(random.random_range(0.001..0.02)),
            false => Fault::Latency(Duration::from_millis(random.random_range(5..150))),
        },
        7 => Fault::SlowDisk(node, Duration::from_millis(random.random_range(20..600))),
        _ => Fault::BrokenDisk(node),
    }
}

/// Returns a random subset of the nodes that is neither empty nor the full set.
fn some(random: &mut StdRng, nodes: u64) -> Vec<u64> {
    let count = random.random_range(1..nodes.max(2)) as usize;
    shuffled(random, nodes).into_iter().take(count).collect()
}

fn sides(random: &mut StdRng, nodes: u64) -> (Vec<u64>, Vec<u64>) {
    let shuffled = shuffled(random, nodes);
    let cut = random.random_range(1..shuffled.len().max(2));
    // Sometimes leave a bridge node that both sides can still reach.
    let bridge = usize::from(cut + 1 < shuffled.len() && random.random_bool(0.3));
    (shuffled[..cut].to_vec(), shuffled[cut + bridge..].to_vec())
}
