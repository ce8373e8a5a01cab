//! A sorted map for things that mostly come in order, and mostly go in order.
//!
//! Sequences rise, and what comes first is consumed first. [`std::collections::BTreeMap`] has no short way to either end: it
//! compares some forty keys to find the place of one more behind ten thousand, and leaves its nodes half full. This one is a
//! row of short sorted lists, as Python's `sortedcontainers` has it: both ends are a comparison away, and all else is a binary
//! search.

use std::collections::VecDeque;
use std::ops::Range;

/// Most entries of a list: few enough to be moved for one that goes from their midst.
const LIST_MAX: usize = 32;

/// A sorted map.
#[derive(Debug, Clone)]
pub struct SortedMap<K, V> {
    /// None is empty, and none has more than [`LIST_MAX`] entries.
    lists: VecDeque<VecDeque<(K, V)>>,
    length: usize,
}

/// Where an entry is, or would be, until the map is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    list: usize,
    index: usize,
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> SortedMap<K, V> {
        SortedMap { lists: VecDeque::new(), length: 0 }
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.length
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Where a key is; or where it is to be inserted, as an error.
    pub fn find(&self, key: &K) -> Result<Place, Place> {
        if let Some((first, _)) = self.first()
            && first == key
        {
            return Ok(Place { list: 0, index: 0 });
        }
        let list = self.list_of(key);
        let Some(entries) = self.lists.get(list) else {
            // Behind all others.
            let list = self.lists.len().saturating_sub(1);
            return Err(Place { list, index: self.lists.back().map_or(0, VecDeque::len) });
        };
        match entries.binary_search_by(|(other, _)| other.cmp(key)) {
            Ok(index) => Ok(Place { list, index }),
            Err(index) => Err(Place { list, index }),
        }
    }

    /// The first list that does not end before the key.
    fn list_of(&self, key: &K) -> usize {
        let ends_before = |entries: &VecDeque<(K, V)>| entries.back().is_some_and(|(last, _)| last < key);
        match self.lists.back() {
            Some(last) if ends_before(last) => self.lists.len(),
            _ => self.lists.partition_point(ends_before),
        }
    }

    /// The value at a place that was found.
    pub fn at_mut(&mut self, place: Place) -> &mut V {
        &mut self.lists[place.list][place.index].1
    }

    /// Inserts an entry where [`SortedMap::find`] has missed it.
    pub fn insert_at(&mut self, place: Place, key: K, value: V) {
        let Place { mut list, mut index } = place;
        self.length += 1;
        if self.lists.get(list).is_none_or(|entries| entries.len() == LIST_MAX) {
            // Many maps never have more than a few.
            let mut next = VecDeque::with_capacity(if self.lists.is_empty() { 1 } else { LIST_MAX });
            // Only behind all others there is a place after a full list.
            if index == LIST_MAX || self.lists.is_empty() {
                next.push_back((key, value));
                self.lists.push_back(next);
                return;
            }
            next.extend(self.lists[list].drain(LIST_MAX / 2..));
            self.lists.insert(list + 1, next);
            if index > LIST_MAX / 2 {
                (list, index) = (list + 1, index - LIST_MAX / 2);
            }
        }
        let entries = &mut self.lists[list];
        if index == entries.len() { entries.push_back((key, value)) } else { entries.insert(index, (key, value)) }
    }

    /// Takes an entry out that was found.
    pub fn remove_at(&mut self, place: Place) -> (K, V) {
        let Place { list, index } = place;
        self.length -= 1;
        let entries = &mut self.lists[list];
        let removed = if index == 0 { entries.pop_front() } else { entries.remove(index) };
        if entries.len() <= LIST_MAX / 4 {
            self.join(list);
        }
        removed.expect("a place names an entry until the map is changed")
    }

    /// Puts a list that has become short together with the one behind or before it, if the two are short enough.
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

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        let place = self.find(key).ok()?;
        Some(&self.lists[place.list][place.index].1)
    }

    /// True if there is such a key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// The value of a key, to be changed.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let place = self.find(key).ok()?;
        Some(self.at_mut(place))
    }

    /// Sets the value of a key, and returns the one before.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(place) => Some(std::mem::replace(self.at_mut(place), value)),
            Err(place) => {
                self.insert_at(place, key, value);
                None
            }
        }
    }

    /// Takes a key's value out.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let place = self.find(key).ok()?;
        Some(self.remove_at(place).1)
    }

    /// The first entry.
    pub fn first(&self) -> Option<&(K, V)> {
        self.lists.front()?.front()
    }

    /// The last entry.
    pub fn last(&self) -> Option<&(K, V)> {
        self.lists.back()?.back()
    }

    /// Takes the first entry out.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        self.first()?;
        Some(self.remove_at(Place { list: 0, index: 0 }))
    }

    /// Takes the last entry out.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let index = self.lists.back()?.len() - 1;
        Some(self.remove_at(Place { list: self.lists.len() - 1, index }))
    }

    /// All keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// All entries, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.lists.iter().flatten().map(|(key, value)| (key, value))
    }

    /// The entries from a key on, in order.
    pub fn from<'a>(&'a self, key: &K) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let (Ok(from) | Err(from)) = self.find(key);
        let first = self.lists.get(from.list).into_iter().flat_map(move |entries| entries.range(from.index..));
        let others = self.lists.iter().skip(from.list + 1).flatten();
        first.chain(others).map(|(key, value)| (key, value))
    }

    /// The entries whose keys are within a range, in order.
    pub fn range(&self, keys: Range<K>) -> impl Iterator<Item = (&K, &V)> {
        self.from(&keys.start).take_while(move |(key, _)| **key < keys.end)
    }

    /// Takes all entries out, in order.
    pub fn drain(&mut self) -> impl Iterator<Item = (K, V)> {
        self.length = 0;
        self.lists.drain(..).flatten()
    }

    /// Forgets all entries.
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
        /// So many behind all others.
        Append(u16),
        Insert(u16),
        /// So many from the front.
        Consume(u16),
        Remove(u16),
        PopLast,
        Look(u16, u16),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            2 => (0..100_u16).prop_map(Step::Append),
            8 => (0..2000_u16).prop_map(Step::Insert),
            2 => (0..100_u16).prop_map(Step::Consume),
            8 => (0..2000_u16).prop_map(Step::Remove),
            1 => Just(Step::PopLast),
            2 => (0..2000_u16, 0..2000_u16).prop_map(|(from, to)| Step::Look(from, to)),
        ]
    }

    proptest! {
        #[test]
        fn it_answers_as_the_standard_one(steps in prop::collection::vec(step(), 1..300)) {
            let (mut map, mut model) = (SortedMap::default(), BTreeMap::new());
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
                    Step::Look(from, to) => {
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
    fn few_that_stay_of_many_take_little_room() {
        let mut map: SortedMap<u32, ()> = SortedMap::default();
        (0..10_000).for_each(|key| assert_eq!(map.insert(key, ()), None));
        assert_eq!(map.lists.len(), 10_000_usize.div_ceil(LIST_MAX));
        (0..10_000).filter(|key| key % 50 != 0).for_each(|key| assert_eq!(map.remove(&key), Some(())));
        assert!(map.lists.len() <= 200 / (LIST_MAX / 4) + 1, "{} lists for 200 entries", map.lists.len());
    }
}
