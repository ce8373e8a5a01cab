//! The values that a cron field selects, independent of how they were written.

use super::field::Field;
use super::item::Item;

/// The values that one field selects.
#[derive(Debug, Clone)]
pub struct Selection {
    pub field: Field,
    /// The plain values, as a bit set.
    pub bits: u64,
    /// The items that depend on the month, such as `L` and `FRI#2`.
    pub specials: Vec<Item>,
}

impl Selection {
    pub fn new(field: Field, items: &[Item]) -> Selection {
        let bits = items.iter().fold(0, |bits, item| bits | item.bits(field));
        Selection { field, bits, specials: items.iter().copied().filter(|item| item.bits(field) == 0).collect() }
    }

    pub fn is_all(&self) -> bool {
        self.bits.count_ones() == self.field.size()
    }

    /// Returns the plain values in ascending order.
    pub fn values(&self) -> Vec<u32> {
        (0..u64::BITS).filter(|value| self.bits & (1 << value) != 0).collect()
    }

    /// Returns `n` if the selection equals `*/n`.
    pub fn step(&self) -> Option<u32> {
        let is_equal = |&step: &u32| self.specials.is_empty() && Item::Every { step }.bits(self.field) == self.bits;
        (1..=self.field.size() / 2).find(is_equal)
    }

    /// Returns the selection as single values, ranges without a step, and special items.
    pub fn items(&self) -> Vec<Item> {
        let range = |run: &[u32]| Item::Range { first: run[0], last: run[run.len() - 1], step: 1 };
        self.values().chunk_by(|value, next| value + 1 == *next).map(range).chain(self.specials.clone()).collect()
    }

    /// Formats the selection without `*`, which has side effects in the hour and day fields.
    pub fn list(&self) -> String {
        self.items().iter().map(|item| item.text(self.field)).collect::<Vec<_>>().join(",")
    }

    /// Formats the selection, as `*` or `*/n` if possible.
    pub fn text(&self) -> String {
        self.step().map_or_else(|| self.list(), |step| Item::Every { step }.text(self.field))
    }
}
