//! A sorted map optimized for mostly sequential inserts and removals.
//!
//! Messages are usually added at the back and consumed from the front. [`std::collections::BTreeMap`] has no fast path
//! for either end: with 10,000 entries, an append takes about 40 comparisons, and appending leaves the tree's nodes
//! half full. This map is instead a sequence of short sorted lists, like Python's `sortedcontainers`. Checking either
//! end takes one comparison, and other lookups use binary search.

use std::collections::VecDeque;
use std::ops::Range;

/// The maximum number of entries in each sorted list. Lists are kept short so that removing from the middle is cheap.
const LIST_MAX: usize = 32;

/// A sorted map.
#[derive(Debug, Clone)]
pub struct SortedMap<K, V> {
    /// The sorted lists, each with 1 to [`LIST_MAX`] entries.
    lists: VecDeque<VecDeque<(K, V)>>,
    length: usize,
}

/// The position of an existing entry, or the position at which to insert a new one. Valid until the map is modified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    list: usize,
    index: usize,
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> SortedMap<K, V> {
        SortedMap { lists: VecDeque::new(), length: 0 }
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.length
    }

    /// Returns `true` if the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Returns `Ok` with the key's slot, or `Err` with the slot where the key would be inserted.
    #[inline]
    pub fn find(&self, key: &K) -> Result<Slot, Slot> {
        if self.first().is_some_and(|(first, _)| first == key) {
            return Ok(Slot { list: 0, index: 0 });
        }
        match self.lists.back() {
            None => Err(Slot { list: 0, index: 0 }),
            Some(last) if Self::ends_before(last, key) => Err(Slot { list: self.lists.len() - 1, index: last.len() }),
            Some(_) => self.binary_search(key),
        }
    }

    /// Finds a key that is not greater than the last key. This is separate so that the checks of the two ends inline.
    #[inline(never)]
    fn binary_search(&self, key: &K) -> Result<Slot, Slot> {
        let list = self.lists.partition_point(|entries| Self::ends_before(entries, key));
        match self.lists[list].binary_search_by(|(other, _)| other.cmp(key)) {
            Ok(index) => Ok(Slot { list, index }),
            Err(index) => Err(Slot { list, index }),
        }
    }

    #[inline]
    fn ends_before(entries: &VecDeque<(K, V)>, key: &K) -> bool {
        entries.back().is_some_and(|(last, _)| last < key)
    }

    /// Returns a mutable reference to the value in an occupied slot.
    pub fn at_mut(&mut self, slot: Slot) -> &mut V {
        &mut self.lists[slot.list][slot.index].1
    }

    /// Inserts an entry at the insertion point that [`SortedMap::find`] returned.
    pub fn insert_at(&mut self, slot: Slot, key: K, value: V) {
        let Slot { mut list, mut index } = slot;
        self.length += 1;
        if self.lists.get(list).is_none_or(|entries| entries.len() == LIST_MAX) {
            // The first list starts small because many maps only ever hold a few entries.
            let mut next = VecDeque::with_capacity(if self.lists.is_empty() { 1 } else { LIST_MAX });
            // If the insertion point is past the end of a full list, the key is the largest in the map, so append a new
            // list.
            if index == LIST_MAX || self.lists.is_empty() {
                next.push_back((key, value));
                self.lists.push_back(next);
                return;
            }
            next.extend(self.lists[list].drain(LIST_MAX / 2..));
            self.lists.insert(list + 1, next);
            if index > LIST_MAX / 2 {
                list += 1;
                index -= LIST_MAX / 2;
            }
        }
        let entries = &mut self.lists[list];
        if index == entries.len() { entries.push_back((key, value)) } else { entries.insert(index, (key, value)) }
    }

    /// Removes and returns the entry in an occupied slot.
    pub fn remove_at(&mut self, slot: Slot) -> (K, V) {
        let Slot { list, index } = slot;
        self.length -= 1;
        let entries = &mut self.lists[list];
        let removed = if index == 0 { entries.pop_front() } else { entries.remove(index) };
        if entries.len() <= LIST_MAX / 4 {
            self.join(list);
        }
        removed.expect("a slot should stay valid until the map changes")
    }

    /// Merges a list with its neighbor if the result would be at most half full.
    fn join(&mut self, list: usize) {
        let length = |list: usize| self.lists.get(list).map(VecDeque::len);
        if self.lists[list].is_empty() {
            self.lists.remove(list);
            return;
        }
        for first in [Some(list), list.checked_sub(1)].into_iter().flatten() {
            if let (Some(one), Some(two)) = (length(first), length(first + 1))
                && one + two <= LIST_MAX / 2
            {
                let mut second = self.lists.remove(first + 1).unwrap_or_default();
                self.lists[first].append(&mut second);
                return;
            }
        }
    }

    /// Returns the value for a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        let slot = self.find(key).ok()?;
        Some(&self.lists[slot.list][slot.index].1)
    }

    /// Returns `true` if the map contains the key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// Returns a mutable reference to the value for a key.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let slot = self.find(key).ok()?;
        Some(self.at_mut(slot))
    }

    /// Sets the value for a key and returns the previous value, if any.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(slot) => Some(std::mem::replace(self.at_mut(slot), value)),
            Err(slot) => {
                self.insert_at(slot, key, value);
                None
            }
        }
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let slot = self.find(key).ok()?;
        Some(self.remove_at(slot).1)
    }

    /// Returns the first entry.
    pub fn first(&self) -> Option<&(K, V)> {
        self.lists.front()?.front()
    }

    /// Returns the last entry.
    pub fn last(&self) -> Option<&(K, V)> {
        self.lists.back()?.back()
    }

    /// Returns the last entry, with a mutable reference to its value.
    pub fn last_mut(&mut self) -> Option<(&K, &mut V)> {
        self.lists.back_mut()?.back_mut().map(|(key, value)| (&*key, value))
    }

    /// Removes and returns the first entry.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        self.first()?;
        Some(self.remove_at(Slot { list: 0, index: 0 }))
    }

    /// Removes and returns the last entry.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let index = self.lists.back()?.len() - 1;
        Some(self.remove_at(Slot { list: self.lists.len() - 1, index }))
    }

    /// Returns all keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// Returns all entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.lists.iter().flatten().map(|(key, value)| (key, value))
    }

    /// Returns the entries at or after `key`, in key order.
    pub fn from<'a>(&'a self, key: &K) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let (Ok(from) | Err(from)) = self.find(key);
        let first = self.lists.get(from.list).into_iter().flat_map(move |entries| entries.range(from.index..));
        let others = self.lists.iter().skip(from.list + 1).flatten();
        first.chain(others).map(|(key, value)| (key, value))
    }

    /// Returns the entries within a key range, in key order.
    pub fn range(&self, keys: Range<K>) -> impl Iterator<Item = (&K, &V)> {
        self.from(&keys.start).take_while(move |(key, _)| **key < keys.end)
    }

    /// Removes and returns all entries in key order.
    pub fn drain(&mut self) -> impl Iterator<Item = (K, V)> {
        self.length = 0;
        self.lists.drain(..).flatten()
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = SortedMap::default();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        /// Appends the given number of entries.
        Append(u16),
        Insert(u16),
        /// Removes the given number of entries from the front.
        Consume(u16),
        Remove(u16),
        PopLast,
        Lookup(u16, u16),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            2 => (0..100_u16).prop_map(Step::Append),
            8 => (0..2000_u16).prop_map(Step::Insert),
            2 => (0..100_u16).prop_map(Step::Consume),
            8 => (0..2000_u16).prop_map(Step::Remove),
            1 => Just(Step::PopLast),
            2 => (0..2000_u16, 0..2000_u16).prop_map(|(from, to)| Step::Lookup(from, to)),
        ]
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_btree_map(steps in prop::collection::vec(step(), 1..300)) {
            let mut map = SortedMap::default();
            let mut model = BTreeMap::new();
            for (value, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Append(count) => for _ in 0..count {
                        let key = model.last_key_value().map_or(0, |(last, _)| last + 1);
                        prop_assert_eq!(map.insert(key, value), model.insert(key, value));
                    },
                    Step::Insert(key) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                    Step::Consume(count) => for _ in 0..count {
                        prop_assert_eq!(map.pop_first(), model.pop_first());
                    },
                    Step::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    Step::PopLast => prop_assert_eq!(map.pop_last(), model.pop_last()),
                    Step::Lookup(from, to) => {
                        prop_assert_eq!(map.get(&from), model.get(&from));
                        let range: Vec<_> = map.range(from..to).collect();
                        prop_assert_eq!(range, model.range(from..to.max(from)).collect::<Vec<_>>());
                    }
                }
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(map.first().copied(), model.first_key_value().map(|(key, value)| (*key, *value)));
                prop_assert_eq!(map.last().copied(), model.last_key_value().map(|(key, value)| (*key, *value)));
                prop_assert!(map.iter().eq(model.iter()));
                prop_assert!(map.lists.iter().all(|entries| (1..=LIST_MAX).contains(&entries.len())));
            }
            prop_assert!(map.drain().eq(model));
            prop_assert!(map.is_empty());
        }
    }

    #[test]
    fn sparse_lists_are_merged() {
        let mut map: SortedMap<u32, ()> = SortedMap::default();
        (0..10_000).for_each(|key| assert_eq!(map.insert(key, ()), None));
        assert_eq!(map.lists.len(), 10_000_usize.div_ceil(LIST_MAX));
        (0..10_000).filter(|key| key % 50 != 0).for_each(|key| assert_eq!(map.remove(&key), Some(())));
        assert!(map.lists.len() <= 200 / (LIST_MAX / 4) + 1, "{} lists for 200 entries", map.lists.len());
    }
}
