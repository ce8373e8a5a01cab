//! Plans replica moves that balance the cluster, first by replica count and then by data size, without reducing zone
//! diversity.
//!
//! Balancing always terminates. Let C be the sum of the squared replica counts of all nodes, and B the sum of their
//! squared data sizes. A move that balances counts reduces C. A move that balances data size, together with any
//! compensating move that it triggers, reduces B and does not increase C.

use std::cmp::Reverse;

use crate::change::{Change, Reason};
use crate::cluster::Member;
use crate::layout::Layout;
use crate::targets::Targets;

/// The threshold for rebalancing by data size, as a percentage of the mean data size per node. Replicas are moved off a
/// node only if its data size exceeds this threshold.
const FULL_PERCENT_OF_MEAN: i128 = 120;
/// After a replica move, the target node may hold at most this percentage of the data that the source node held before
/// the move. This margin prevents replicas from moving back and forth as queue sizes fluctuate.
const TARGET_PERCENT_OF_SOURCE_MAX: i128 = 80;
/// The minimum size of a replica that may be moved to balance data across nodes.
const MOVED_BYTES_MIN: u64 = 64 << 20;
/// The minimum replica size for rebalancing by data size, as a percentage of the data on the source node. Smaller
/// replicas are not worth moving.
const MOVED_PERCENT_OF_SOURCE_MIN: i128 = 1;
/// The maximum number of candidate moves to simulate. Each simulation may scan all groups.
const TRIALS_MAX: usize = 16;

/// Returns the next move that improves the balance between nodes.
pub(crate) fn next(layout: Layout) -> Option<Change> {
    let mut balancer = Balancer::new(layout);
    let (shift, reason) = match balancer.by_count() {
        Some(shift) => (shift, Reason::Count),
        None => (balancer.by_bytes()?, Reason::Bytes),
    };
    Some(Change { group: shift.group, slot: Some(shift.slot), to: Some(shift.to), reason })
}

/// A candidate move of one replica between two nodes.
#[derive(Clone, Copy)]
struct Shift {
    group: usize,
    slot: usize,
    from: usize,
    to: usize,
}

struct Balancer<'a> {
    layout: Layout<'a>,
    /// For each node, the replicas that can currently be moved, as `(group index, index in the group's node list)`.
    movable: Vec<Vec<(usize, usize)>>,
}

impl<'a> Balancer<'a> {
    fn new(layout: Layout<'a>) -> Self {
        let mut movable: Vec<_> = layout.cluster.members.iter().map(|node| Vec::with_capacity(node.replicas)).collect();
        for group in (0..layout.groups.len()).filter(|&group| layout.is_ready(group)) {
            for (slot, &node) in layout.nodes_of(group).iter().enumerate() {
                movable[node].push((group, slot));
            }
        }
        Self { layout, movable }
    }

    /// Finds a move that evens out replica counts. Among the eligible nodes, the source has the most replicas and the
    /// destination has the fewest.
    ///
    /// Prefers a move that also significantly improves the balance of data. If there is none, picks the smallest
    /// replica. Always moving a replica off the node with the most data would be unstable, because size fluctuations
    /// could send a large replica back and forth.
    fn by_count(&self) -> Option<Shift> {
        let layout = &self.layout;
        let targets = Targets::new(layout, Member::load);
        let fewest = layout.cluster.up().map(|node| layout.member(node).replicas).min()?;
        let mut sources: Vec<_> =
            layout.cluster.up().filter(|&node| layout.member(node).replicas >= fewest + 2).collect();
        sources.sort_by_key(|&node| Reverse(layout.member(node).load()));
        let is_level = |one: &usize, other: &usize| layout.member(*one).replicas == layout.member(*other).replicas;
        sources.chunk_by(is_level).find_map(|level| {
            let mut others = Vec::new();
            for shift in level.iter().filter_map(|&from| self.by_count_from(&targets, from)) {
                if self.excess_bytes(&shift) == 0 {
                    return Some(shift);
                }
                others.push(shift);
            }
            others.into_iter().min_by_key(|shift| self.excess_bytes(shift))
        })
    }

    fn by_count_from(&self, targets: &Targets, from: usize) -> Option<Shift> {
        let layout = &self.layout;
        let source = layout.member(from);
        let shifts = self.shifts(targets, from).filter(|shift| source.replicas >= layout.member(shift.to).replicas + 2);
        shifts.min_by_key(|shift| {
            // Prefer a move that also balances the amount of data on the two nodes, to avoid another move later.
            let target = layout.member(shift.to);
            let ideal = (source.bytes - target.bytes) / (source.replicas - target.replicas) as i128;
            (
                target.replicas,
                self.excess_bytes(shift),
                target.load(),
                (self.bytes(shift) - ideal).abs(),
                self.cost(shift),
            )
        })
    }

    /// Finds a replica move that spreads the data more evenly. Prefers to move a replica off the nodes that hold the
    /// most data.
    fn by_bytes(&mut self) -> Option<Shift> {
        let layout = &self.layout;
        let targets = Targets::new(layout, |member| member.bytes);
        let mut sources: Vec<usize> = layout.cluster.up().collect();
        let all: i128 = sources.iter().map(|&node| layout.member(node).bytes).sum();
        let mean = all.checked_div(sources.len() as i128)?;
        sources.retain(|&node| layout.member(node).bytes * 100 > mean * FULL_PERCENT_OF_MEAN);
        sources.sort_by_key(|&node| Reverse(layout.member(node).bytes));
        let best_of = |from| {
            self.shifts(&targets, from)
                .filter(|shift| self.is_worth_it(shift))
                .min_by_key(|shift| (Reverse(self.bytes_gain(shift)), shift.to, self.cost(shift)))
        };
        let shifts: Vec<Shift> = sources.into_iter().filter_map(best_of).take(TRIALS_MAX).collect();
        shifts.into_iter().find(|shift| self.is_stable(shift))
    }

    fn is_worth_it(&self, shift: &Shift) -> bool {
        let bytes = self.bytes(shift);
        bytes >= i128::from(MOVED_BYTES_MIN)
            && bytes * 100 >= self.layout.member(shift.from).bytes * MOVED_PERCENT_OF_SOURCE_MIN
            && self.evens_bytes(shift)
    }

    /// Returns whether the move spreads data more evenly across the nodes. The comparison includes a margin, because
    /// queue sizes fluctuate.
    fn evens_bytes(&self, shift: &Shift) -> bool {
        let source = self.layout.member(shift.from).bytes;
        let target = self.layout.member(shift.to).bytes;
        (target + self.bytes(shift)) * 100 <= source * TARGET_PERCENT_OF_SOURCE_MAX
    }

    /// Returns the cost of moving a replica: 0 if the move spreads the data more evenly, or the number of bytes to copy
    /// otherwise.
    fn excess_bytes(&self, shift: &Shift) -> i128 {
        if self.evens_bytes(shift) { 0 } else { self.bytes(shift) }
    }

    /// Checks that a replica move made to balance data size will not be undone when replica counts are rebalanced.
    ///
    /// Balancing replica counts takes priority over balancing data size, so a move that unbalances the counts triggers
    /// a compensating move. Together, the two moves should swap a large replica for a small one. The second replica
    /// must be much smaller than the first, to allow for size changes between the moves. It is harmless if
    /// [`Self::by_count`] later picks a different replica: either that replica is smaller still, or moving it improves
    /// the data balance.
    fn is_stable(&mut self, shift: &Shift) -> bool {
        let count_gain = self.count_gain(shift);
        let bytes_gain = self.bytes_gain(shift);
        if count_gain >= 0 {
            return true;
        }
        self.apply(shift);
        let lasts = self.by_count().is_some_and(|follow_up| {
            let bytes_lost = self.bytes_gain(&follow_up).saturating_neg();
            let is_much_smaller = self.bytes(&follow_up) <= self.bytes(shift) / 2;
            count_gain + self.count_gain(&follow_up) >= 0 && is_much_smaller && bytes_lost <= bytes_gain / 2
        });
        self.apply(&Shift { from: shift.to, to: shift.from, ..*shift });
        lasts
    }

    fn shifts(&self, targets: &Targets, from: usize) -> impl Iterator<Item = Shift> {
        self.movable[from].iter().flat_map(move |&(group, slot)| {
            targets.no_worse(&self.layout, group, slot).map(move |to| Shift { group, slot, from, to })
        })
    }

    fn apply(&mut self, shift: &Shift) {
        self.layout.reassign(shift.group, shift.slot, shift.to);
        self.movable[shift.from].retain(|&(group, _)| group != shift.group);
        self.movable[shift.to].push((shift.group, shift.slot));
    }

    fn bytes(&self, shift: &Shift) -> i128 {
        self.layout.groups[shift.group].bytes.into()
    }

    /// Returns a tie-breaking key that prefers moves that copy less data and leave the leader in place.
    fn cost(&self, shift: &Shift) -> (u64, bool, u64) {
        let placed = &self.layout.groups[shift.group];
        (placed.bytes, self.layout.leader(shift.group) == Some(shift.from), placed.group_id)
    }

    /// Measures how much the move evens out replica counts. Imbalance is defined as half the sum of the squared
    /// per-node counts, and the result is the decrease in imbalance.
    fn count_gain(&self, shift: &Shift) -> i128 {
        self.layout.member(shift.from).replicas as i128 - self.layout.member(shift.to).replicas as i128 - 1
    }

    /// Measures how much a move improves the balance of data across nodes. Imbalance is defined as the sum of the
    /// squared data sizes of all nodes. The score is half the reduction in imbalance.
    fn bytes_gain(&self, shift: &Shift) -> i128 {
        let gap = self.layout.member(shift.from).bytes - self.layout.member(shift.to).bytes;
        self.bytes(shift).saturating_mul(gap - self.bytes(shift))
    }
}
