//! Computes the time that a majority of the nodes' clocks agree on, using Marzullo's algorithm.
//!
//! Each clock provides an interval that contains the true time if the clock is correct. The algorithm finds the instant
//! at which the most intervals overlap. Clocks whose intervals contain that instant agree, and all other clocks are
//! outliers. The result is the median of the agreeing intervals. Their intersection is not used, because a single
//! borderline clock could shift it. As long as a majority of all clocks is correct, the median lies within the range of
//! the correct clocks, regardless of what the faulty clocks report.

use crate::types::NodeId;

/// How far a clock may be off and still be considered correct, in microseconds. Two clocks disagree if they differ by
/// more than twice this value.
pub(super) const TOLERANCE_US: i64 = 250_000;

/// Lower and upper bounds on the reading of one node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Source {
    pub node_id: NodeId,
    pub lower_us: i64,
    pub upper_us: i64,
}

/// A time estimate derived from the clocks that agree with each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Agreement {
    /// The lower bound on the median of the clocks.
    pub lower_us: i64,
    pub upper_us: i64,
    /// The nodes whose clocks agree, in the order in which they were passed to `agree`.
    pub agreeing: Vec<NodeId>,
}

/// Returns the time that at least `quorum` clocks agree on, if any. Ties are resolved in favor of the earlier time,
/// because delivering messages late is safer than delivering them early.
pub(super) fn agree(sources: &[Source], quorum: usize) -> Option<Agreement> {
    let (begins, ends) = most_common(sources)?;
    let agreeing: Vec<&Source> = sources
        .iter()
        .filter(|source| source.lower_us - TOLERANCE_US <= begins && source.upper_us + TOLERANCE_US >= ends)
        .collect();
    if agreeing.len() < quorum.max(1) {
        return None;
    }
    let sorted = |bound: fn(&Source) -> i64| {
        let mut bounds: Vec<i64> = agreeing.iter().map(|source| bound(source)).collect();
        bounds.sort_unstable();
        bounds
    };
    // With an even number of clocks there is no single median, so the bounds span both middle values.
    let lower_us = sorted(|source| source.lower_us)[(agreeing.len() - 1) / 2];
    let upper_us = sorted(|source| source.upper_us)[agreeing.len() / 2];
    Some(Agreement { lower_us, upper_us, agreeing: agreeing.iter().map(|source| source.node_id).collect() })
}

/// Returns the range that is covered by the largest number of intervals. If there is a tie, returns the earliest range.
fn most_common(sources: &[Source]) -> Option<(i64, i64)> {
    // If one interval starts exactly where another ends, sort the start first so that the two count as overlapping.
    let begin = |source: &Source| (source.lower_us - TOLERANCE_US, false);
    let end = |source: &Source| (source.upper_us + TOLERANCE_US, true);
    let mut edges: Vec<(i64, bool)> = sources.iter().flat_map(|source| [begin(source), end(source)]).collect();
    edges.sort_unstable();
    let mut inside = 0;
    let mut most = 0;
    let mut overlap = None;
    for (place, (at_us, is_end)) in edges.iter().enumerate() {
        if *is_end {
            inside -= 1;
            continue;
        }
        inside += 1;
        if inside > most {
            most = inside;
            // The overlap extends to the next interval boundary. If another interval starts there, the next iteration
            // replaces this result.
            overlap = edges.get(place + 1).map(|(next_us, _)| (*at_us, *next_us));
        }
    }
    overlap
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MS: i64 = 1000;
    const YEAR_US: i64 = 365 * 24 * 3600 * 1_000_000;

    fn sources(shown_ms: &[i64]) -> Vec<Source> {
        let source = |(place, ms): (usize, &i64)| Source {
            node_id: place as NodeId + 1,
            lower_us: ms * MS - MS,
            upper_us: ms * MS + MS,
        };
        shown_ms.iter().enumerate().map(source).collect()
    }

    fn agreed(shown_ms: &[i64], quorum: usize) -> Option<(i64, i64, Vec<NodeId>)> {
        let agreement = agree(&sources(shown_ms), quorum)?;
        Some((agreement.lower_us / MS, agreement.upper_us / MS, agreement.agreeing))
    }

    #[test]
    fn one_clock_alone_agrees_with_itself() {
        assert_eq!(agreed(&[7], 1), Some((6, 8, vec![1])));
        assert_eq!(agreed(&[], 0), None);
        assert_eq!(agreed(&[7], 2), None);
    }

    #[test]
    fn a_clock_that_is_far_off_does_not_count() {
        assert_eq!(agreed(&[0, 4, 1000], 2), Some((-1, 5, vec![1, 2])));
        assert_eq!(agreed(&[-86_400_000, 0, 4], 2), Some((-1, 5, vec![2, 3])));
        assert_eq!(agreed(&[0, 9_000_000, 2, 9_000_001, 4], 3), Some((1, 3, vec![1, 3, 5])));
    }

    #[test]
    fn an_error_within_the_tolerance_does_not_shift_the_agreement() {
        assert_eq!(agreed(&[0, 400, 2], 2), Some((1, 3, vec![1, 2, 3])));
        assert_eq!(agreed(&[0, -400, -2], 2), Some((-3, -1, vec![1, 2, 3])));
    }

    #[test]
    fn a_minority_cannot_form_an_agreement() {
        assert_eq!(agreed(&[0, 1000, 2000], 2), None);
        assert_eq!(agreed(&[0, 1000], 2), None);
        assert_eq!(agreed(&[0, 1, 5000, 5001], 3), None);
    }

    #[test]
    fn the_earlier_agreement_wins_a_tie() {
        assert_eq!(agreed(&[800, 400, 0], 2), Some((-1, 401, vec![2, 3])));
    }

    proptest! {
        #[test]
        fn a_correct_majority_bounds_the_agreement(
            right in prop::collection::vec((-10 * MS..10 * MS, 0..30 * MS), 3),
            wrong in prop::collection::vec((-10 * YEAR_US..10 * YEAR_US, 0..30 * MS), 0..3),
        ) {
            let all: Vec<Source> = right.iter().chain(&wrong).enumerate().map(|(place, (shown_us, error_us))| {
                Source { node_id: place as NodeId, lower_us: shown_us - error_us, upper_us: shown_us + error_us }
            }).collect();
            let agreement = agree(&all, all.len() / 2 + 1);
            let agreement = agreement.expect("three correct clocks out of at most five should agree");
            let least = all[..3].iter().map(|source| source.lower_us).min().unwrap();
            let greatest = all[..3].iter().map(|source| source.upper_us).max().unwrap();
            prop_assert!(least <= agreement.lower_us && agreement.upper_us <= greatest, "{agreement:?}");
            prop_assert!(agreement.lower_us <= agreement.upper_us);
        }
    }
}
