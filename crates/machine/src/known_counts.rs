//! Counts of due messages that were written lately.
//!
//! Where delays differ widely, each message changes another count, and to read that from the disk takes longer than to store the
//! message. This is a cache: what is written does not depend on what is in it.

/// Fewest counts that there are places for, once one was written.
const PLACES_MIN: usize = 64;
/// Most of them: those of one queue for a day and a half, in 1.25 MiB.
const PLACES_MAX: usize = 1 << 15;

/// A queue, a level, and the number of a stretch of time of that level.
pub(crate) type Stretch = (u64, u8, u64);

/// Each count has one place, which it shares with others: nobody makes a look longer by the times that he chooses.
#[derive(Debug, Default)]
pub(crate) struct KnownCounts {
    places: Vec<Option<(Stretch, u64)>>,
}

impl KnownCounts {
    /// What was set last, if that is still known.
    pub fn get(&self, stretch: Stretch) -> Option<u64> {
        let (whose, count) = self.places[self.place_of(stretch)?]?;
        (whose == stretch).then_some(count)
    }

    /// Notes a count. Others may be forgotten for it.
    pub fn set(&mut self, stretch: Stretch, count: u64) {
        let is_free = |place: usize| self.places[place].is_none_or(|(whose, _)| whose == stretch);
        if self.places.len() < PLACES_MAX && !self.place_of(stretch).is_some_and(is_free) {
            self.places = vec![None; PLACES_MIN.max(2 * self.places.len())];
        }
        if let Some(place) = self.place_of(stretch) {
            self.places[place] = Some((stretch, count));
        }
    }

    /// None while there are no places. Stretches that follow each other have different ones; queues and levels begin far apart.
    fn place_of(&self, (queue_id, level, number): Stretch) -> Option<usize> {
        let first = (queue_id << 2 | u64::from(level)).wrapping_mul(0x9e37);
        (first.wrapping_add(number) as usize).checked_rem(self.places.len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_count_is_the_one_that_was_set_last_or_is_not_known(
            stretches in prop::collection::vec((0_u64..3, 0_u8..3, (0_u64..4, 0_u64..4)), 1..200),
        ) {
            let (mut known, mut model) = (KnownCounts::default(), BTreeMap::new());
            for (count, (queue_id, level, (far, near))) in (0..).zip(stretches) {
                let stretch = (queue_id, level, far * PLACES_MAX as u64 + near);
                prop_assert!(known.get(stretch).is_none_or(|count| Some(&count) == model.get(&stretch)));
                known.set(stretch, count);
                model.insert(stretch, count);
                prop_assert_eq!(known.get(stretch), Some(count));
                prop_assert!(known.places.len() <= PLACES_MAX);
            }
        }
    }

    #[test]
    fn the_counts_of_a_day_come_to_be_known_all_at_once() {
        let (mut known, day) = (KnownCounts::default(), || (0..21_100).map(|number| (1, 0, 440_000_000 + number)));
        day().chain(day()).chain(day()).for_each(|stretch| known.set(stretch, 1));
        assert!(day().all(|stretch| known.get(stretch).is_some()));
    }
}
