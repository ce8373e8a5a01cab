//! Moves for the nodes' sake: they even out replicas, and then bytes. None spreads a group worse over zones.
//!
//! Why it ends: a move for the count lessens the sum of the squares of the nodes' counts. A move for bytes, together with the one
//! for the count that it may call for, does not raise that sum, and lessens the same sum of their bytes.

use std::cmp::Reverse;

use crate::change::{Change, Reason};
use crate::cluster::Member;
use crate::layout::Layout;
use crate::targets::Targets;

/// A node is relieved of bytes only if it holds more than so much of the mean.
const FULL_PERCENT_OF_MEAN: i128 = 120;
/// Who takes the bytes ends with at most so much of what the giver had. So queues that swell and shrink send nothing back.
const TAKER_PERCENT_OF_GIVER_MAX: i128 = 80;
/// A smaller replica is not worth a move for its bytes.
const MOVED_BYTES_MIN: u64 = 64 << 20;
/// Nor is one that is less than so much of what its node holds.
const MOVED_PERCENT_OF_GIVER_MIN: i128 = 1;
/// Trying a move out may take a look at all groups.
const TRIALS_MAX: usize = 16;

/// The next move that evens the nodes out.
pub(crate) fn next(layout: Layout) -> Option<Change> {
    let mut balancer = Balancer::new(layout);
    let (shift, reason) = match balancer.by_count() {
        Some(shift) => (shift, Reason::Count),
        None => (balancer.by_bytes()?, Reason::Bytes),
    };
    Some(Change { group: shift.group, seat: Some(shift.seat), to: Some(shift.to), reason })
}

/// A replica goes from one node to another.
#[derive(Clone, Copy)]
struct Shift {
    group: usize,
    seat: usize,
    from: usize,
    to: usize,
}

struct Balancer<'a> {
    layout: Layout<'a>,
    /// For each node, group and seat of the replicas that can be moved now.
    movable: Vec<Vec<(usize, usize)>>,
}

impl<'a> Balancer<'a> {
    fn new(layout: Layout<'a>) -> Self {
        let mut movable: Vec<_> = layout.cluster.members.iter().map(|node| Vec::with_capacity(node.replicas)).collect();
        for group in (0..layout.groups.len()).filter(|&group| layout.is_ready(group)) {
            for (seat, &node) in layout.nodes_of(group).iter().enumerate() {
                movable[node].push((group, seat));
            }
        }
        Self { layout, movable }
    }

    /// From the node with the most replicas that can give one, to the one with the fewest that can take it.
    ///
    /// Among nodes with as many, a replica that clearly evens the bytes out, or else the smallest. Which node is the fullest changes
    /// from one minute to the next: by that alone, a big replica that has just been moved for its bytes could be sent back.
    fn by_count(&self) -> Option<Shift> {
        let layout = &self.layout;
        let targets = Targets::new(layout, Member::load);
        let fewest = layout.cluster.up().map(|node| layout.member(node).replicas).min()?;
        let mut givers: Vec<_> =
            layout.cluster.up().filter(|&node| layout.member(node).replicas >= fewest + 2).collect();
        givers.sort_by_key(|&node| Reverse(layout.member(node).load()));
        let is_level = |one: &usize, other: &usize| layout.member(*one).replicas == layout.member(*other).replicas;
        givers.chunk_by(is_level).find_map(|level| {
            let mut others = Vec::new();
            for shift in level.iter().filter_map(|&from| self.by_count_from(&targets, from)) {
                if self.needless_bytes(&shift) == 0 {
                    return Some(shift);
                }
                others.push(shift);
            }
            others.into_iter().min_by_key(|shift| self.needless_bytes(shift))
        })
    }

    fn by_count_from(&self, targets: &Targets, from: usize) -> Option<Shift> {
        let layout = &self.layout;
        let giver = layout.member(from);
        let shifts = self.shifts(targets, from).filter(|shift| giver.replicas >= layout.member(shift.to).replicas + 2);
        shifts.min_by_key(|shift| {
            // The replica whose size evens the bytes out as well saves a move for those later.
            let taker = layout.member(shift.to);
            let ideal = (giver.bytes - taker.bytes) / (giver.replicas - taker.replicas) as i128;
            (
                taker.replicas,
                self.needless_bytes(shift),
                taker.load(),
                (self.bytes(shift) - ideal).abs(),
                self.cost(shift),
            )
        })
    }

    /// From the node with the most bytes that can be relieved of some.
    fn by_bytes(&mut self) -> Option<Shift> {
        let layout = &self.layout;
        let targets = Targets::new(layout, |member| member.bytes);
        let mut givers: Vec<usize> = layout.cluster.up().collect();
        let all: i128 = givers.iter().map(|&node| layout.member(node).bytes).sum();
        let mean = all.checked_div(givers.len() as i128)?;
        givers.retain(|&node| layout.member(node).bytes * 100 > mean * FULL_PERCENT_OF_MEAN);
        givers.sort_by_key(|&node| Reverse(layout.member(node).bytes));
        let best_of = |from| {
            self.shifts(&targets, from)
                .filter(|shift| self.is_worth_it(shift))
                .min_by_key(|shift| (Reverse(self.bytes_gain(shift)), shift.to, self.cost(shift)))
        };
        let shifts: Vec<Shift> = givers.into_iter().filter_map(best_of).take(TRIALS_MAX).collect();
        shifts.into_iter().find(|shift| self.would_last(shift))
    }

    fn is_worth_it(&self, shift: &Shift) -> bool {
        let bytes = self.bytes(shift);
        bytes >= i128::from(MOVED_BYTES_MIN)
            && bytes * 100 >= self.layout.member(shift.from).bytes * MOVED_PERCENT_OF_GIVER_MIN
            && self.evens_bytes(shift)
    }

    /// Whether it does so however the queues swell and shrink.
    fn evens_bytes(&self, shift: &Shift) -> bool {
        let (giver, taker) = (self.layout.member(shift.from).bytes, self.layout.member(shift.to).bytes);
        (taker + self.bytes(shift)) * 100 <= giver * TAKER_PERCENT_OF_GIVER_MAX
    }

    /// What is copied for the counts' sake alone.
    fn needless_bytes(&self, shift: &Shift) -> i128 {
        if self.evens_bytes(shift) { 0 } else { self.bytes(shift) }
    }

    /// Counts go before bytes, so a move that upsets them is answered by another. The two are an exchange of a big replica for a
    /// small one, unless the answer undoes what was gained. Sizes will have changed by then, so only a small answer is counted on:
    /// what [`Self::by_count`] takes in its place is smaller still, or evens the bytes out.
    fn would_last(&mut self, shift: &Shift) -> bool {
        let (count_gain, bytes_gain) = (self.count_gain(shift), self.bytes_gain(shift));
        if count_gain >= 0 {
            return true;
        }
        self.apply(shift);
        let lasts = self.by_count().is_some_and(|answer| {
            let bytes_lost = self.bytes_gain(&answer).saturating_neg();
            let is_much_smaller = self.bytes(&answer) <= self.bytes(shift) / 2;
            count_gain + self.count_gain(&answer) >= 0 && is_much_smaller && bytes_lost <= bytes_gain / 2
        });
        self.apply(&Shift { from: shift.to, to: shift.from, ..*shift });
        lasts
    }

    fn shifts(&self, targets: &Targets, from: usize) -> impl Iterator<Item = Shift> {
        self.movable[from].iter().flat_map(move |&(group, seat)| {
            targets.no_worse(&self.layout, group, seat).map(move |to| Shift { group, seat, from, to })
        })
    }

    fn apply(&mut self, shift: &Shift) {
        self.layout.reseat(shift.group, shift.seat, shift.to);
        self.movable[shift.from].retain(|&(group, _)| group != shift.group);
        self.movable[shift.to].push((shift.group, shift.seat));
    }

    fn bytes(&self, shift: &Shift) -> i128 {
        self.layout.groups[shift.group].bytes.into()
    }

    /// Of moves that do the same good, the one that copies least and leaves its leader alone.
    fn cost(&self, shift: &Shift) -> (u64, bool, u64) {
        let placed = &self.layout.groups[shift.group];
        (placed.bytes, self.layout.leader(shift.group) == Some(shift.from), placed.group_id)
    }

    /// Half of what the sum of the squares of the counts falls by.
    fn count_gain(&self, shift: &Shift) -> i128 {
        self.layout.member(shift.from).replicas as i128 - self.layout.member(shift.to).replicas as i128 - 1
    }

    /// Half of what the sum of the squares of the bytes falls by.
    fn bytes_gain(&self, shift: &Shift) -> i128 {
        let gap = self.layout.member(shift.from).bytes - self.layout.member(shift.to).bytes;
        self.bytes(shift).saturating_mul(gap - self.bytes(shift))
    }
}
