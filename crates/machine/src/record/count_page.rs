//! The pages in which the numbers of scheduled messages per time bucket are stored.

use std::iter::repeat_n;

use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

/// The bit that is set in every byte of a varint but the last.
const CONTINUATION_BIT: u8 = 0x80;

/// A row of [`crate::Table::DueCounts`]: the counts of 256 consecutive buckets, which it calls *slots*.
///
/// The counts stay encoded in memory. A page is cached, and copied by each log entry that changes it, so its size
/// matters more than the time to find one count.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CountPageRecord {
    /// The first slot whose count is not 0.
    #[prost(uint32, tag = "1")]
    first_slot: u32,
    /// One varint for each slot from `first_slot` to the last one whose count is not 0.
    #[prost(bytes = "vec", tag = "2")]
    counts: Vec<u8>,
}

impl CountPageRecord {
    /// The number of slots in a page.
    pub const SLOTS: u64 = 256;

    /// Returns whether every count is 0.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Returns whether all counts lie within the page. The other methods require this.
    pub fn is_valid(&self) -> bool {
        self.first_slot as usize + self.stored_slots() <= Self::SLOTS as usize
    }

    /// Returns the size of the page's allocation.
    pub fn allocated_bytes(&self) -> usize {
        self.counts.capacity()
    }

    /// Frees the spare capacity that changes have left.
    pub fn shrink_to_fit(&mut self) {
        self.counts.shrink_to_fit();
    }

    /// Returns each slot whose count is not 0, with that count, in ascending order.
    pub fn counts(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut rest = self.counts.as_slice();
        let counts = std::iter::from_fn(move || decode_varint(&mut rest).ok());
        (u64::from(self.first_slot)..).zip(counts).filter(|(_, count)| *count > 0)
    }

    /// Changes the count of a slot.
    pub fn add(&mut self, slot: u64, change: i64) {
        debug_assert!(slot < Self::SLOTS, "slot {slot} is outside the page");
        let index = self.extend_to(slot as u32);

        let mut ends = (1..).zip(&self.counts).filter(|(_, byte)| ends_varint(**byte)).map(|(end, _)| end);
        let start = index.checked_sub(1).and_then(|previous| ends.nth(previous)).unwrap_or(0);
        let end = ends.next().unwrap_or(start);
        let count = decode_varint(&mut &self.counts[start..end]).unwrap_or(0);

        let mut buffer = [0; 10];
        let mut unused = &mut buffer[..];
        encode_varint(count.saturating_add_signed(change), &mut unused);
        let unused_bytes = unused.len();
        self.counts.splice(start..end, buffer[..buffer.len() - unused_bytes].iter().copied());

        self.trim();
    }

    fn stored_slots(&self) -> usize {
        self.counts.iter().filter(|byte| ends_varint(**byte)).count()
    }

    /// Adds zeros until `slot` is stored, and returns its index among the stored counts.
    fn extend_to(&mut self, slot: u32) -> usize {
        if self.is_empty() {
            self.first_slot = slot;
        } else if slot < self.first_slot {
            self.counts.splice(..0, repeat_n(0, (self.first_slot - slot) as usize));
            self.first_slot = slot;
        }

        let index = (slot - self.first_slot) as usize;
        let missing = (index + 1).saturating_sub(self.stored_slots());
        self.counts.extend(repeat_n(0, missing));
        index
    }

    /// Removes the zeros at both ends. No other varint contains a zero byte.
    fn trim(&mut self) {
        while self.counts.last() == Some(&0) {
            self.counts.pop();
        }

        let leading = self.counts.iter().take_while(|byte| **byte == 0).count();
        self.counts.drain(..leading);
        self.first_slot += leading as u32;
    }
}

fn ends_varint(byte: u8) -> bool {
    byte & CONTINUATION_BIT == 0
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_page_equals_a_map_and_does_not_depend_on_the_order_of_changes(
            changes in prop::collection::vec(
                (prop_oneof![0..4_u64, 252..256_u64, 0..256_u64], prop_oneof![-2..3_i64, -300..300_i64, any::<i64>()]),
                1..100,
            ),
        ) {
            let mut page = CountPageRecord::default();
            let mut model: BTreeMap<u64, u64> = BTreeMap::new();
            for (slot, change) in changes {
                page.add(slot, change);
                let count = model.entry(slot).or_default();
                *count = count.saturating_add_signed(change);
                model.retain(|_, count| *count > 0);

                prop_assert!(page.is_valid());
                prop_assert_eq!(page.is_empty(), model.is_empty());
                prop_assert_eq!(&page.counts().collect::<BTreeMap<_, _>>(), &model);
            }

            let mut rebuilt = CountPageRecord::default();
            for (&slot, &count) in &model {
                for part in [count / 2, count / 2, count % 2] {
                    rebuilt.add(slot, part as i64);
                }
            }
            prop_assert!(model.is_empty() || rebuilt == page);
        }

        #[test]
        fn changing_a_corrupt_page_does_not_panic(first_slot in 0..300_u32, counts: Vec<u8>, slot in 0..256_u64) {
            let mut page = CountPageRecord { first_slot, counts };
            if page.is_valid() {
                page.add(slot, 1);
                prop_assert!(page.counts().all(|(slot, _)| slot < CountPageRecord::SLOTS));
            }
        }
    }

    #[test]
    fn a_single_count_takes_a_few_bytes() {
        let mut page = CountPageRecord::default();
        for (slot, change) in [(3, 1), (200, 1), (255, 1), (3, -1), (255, -1)] {
            page.add(slot, change);
        }
        assert_eq!(page.encoded_len(), 6);
    }
}
