//! The bindings of a consistent-hash exchange, which uses weighted rendezvous hashing.
//!
//! For each key, every destination draws a pseudorandom number `u` between 0 and 1, and the lowest `-log(u) / weight`
//! wins. A draw depends only on the key and the destination's name, so adding or removing a destination moves no keys
//! between the others.
//!
//! The hash functions are part of the command format. They use integer arithmetic, because floating-point logarithms
//! differ between platforms.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::num::NonZeroU32;

use siphasher::sip::SipHasher13;

use super::destination::{Destination, charge};

/// The number of draws that cost one unit of the routing budget.
const DRAWS_PER_UNIT: usize = 16;
/// The number of key bytes that cost one unit of the routing budget.
const KEY_BYTES_PER_UNIT: usize = 128;
/// The precision of fixed-point numbers.
const FRACTION_BITS: u32 = 32;

/// Parses a binding key as a weight. Returns `None` unless it is a positive 32-bit integer.
pub fn parse_weight(binding_key: &str) -> Option<NonZeroU32> {
    binding_key.parse().ok()
}

/// A set of weighted destinations.
#[derive(Debug, Default)]
pub(super) struct HashIndex {
    /// The weight of each binding, by destination and binding ID. Only a destination's oldest binding takes effect.
    bindings: BTreeMap<(Destination, u64), NonZeroU32>,
    /// The hash of each destination's name, grouped by effective weight so that each group needs only one logarithm.
    groups: BTreeMap<NonZeroU32, BTreeMap<Destination, u64>>,
}

impl HashIndex {
    /// Sets the weight of the binding `id`, or removes the binding if `weight` is `None`. `name` is the destination's
    /// name.
    pub fn set(&mut self, id: u64, destination: Destination, name: &str, weight: Option<NonZeroU32>) {
        if let Some(previous) = self.effective_weight(destination)
            && let Some(group) = self.groups.get_mut(&previous)
        {
            group.remove(&destination);
            if group.is_empty() {
                self.groups.remove(&previous);
            }
        }
        match weight {
            Some(weight) => self.bindings.insert((destination, id), weight),
            None => self.bindings.remove(&(destination, id)),
        };
        if let Some(current) = self.effective_weight(destination) {
            let domain = match destination {
                Destination::Queue(_) => Domain::Queue,
                Destination::Exchange(_) => Domain::Exchange,
            };
            self.groups.entry(current).or_default().insert(destination, hash(domain, name.as_bytes()));
        }
    }

    fn effective_weight(&self, destination: Destination) -> Option<NonZeroU32> {
        self.bindings.range((destination, 0)..=(destination, u64::MAX)).next().map(|(_, weight)| *weight)
    }

    /// Returns the destination for `key`, or `None` if there are no bindings or `budget` is exhausted.
    pub fn route(&self, key: &[u8], budget: &mut usize) -> Option<Destination> {
        let cost = key.len() / KEY_BYTES_PER_UNIT + self.groups.len() + self.bindings.len() / DRAWS_PER_UNIT;
        if !charge(budget, cost) {
            return None;
        }
        let key = hash(Domain::Key, key);
        let finalists = self.groups.iter().filter_map(|(weight, group)| {
            let (draw, destination) = group.iter().map(|(destination, name)| (mix(key ^ name), *destination)).max()?;
            let score = (negative_log2(draw) << FRACTION_BITS) / u128::from(weight.get());
            Some((Reverse(score), draw, destination))
        });
        finalists.max().map(|(_, _, destination)| destination)
    }
}

/// The kind of value being hashed. It keeps the hashes of a key, a queue and an exchange with the same name independent.
enum Domain {
    Key = 0,
    Queue = 1,
    Exchange = 2,
}

fn hash(domain: Domain, bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(domain as u64, 0);
    hasher.write(bytes);
    hasher.finish()
}

/// Applies the SplitMix64 finalizer, which is much cheaper than hashing the key again for each destination.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Returns `-log2(draw / 2^64)` as a fixed-point number.
fn negative_log2(draw: u64) -> u128 {
    let draw = draw.max(1);
    let zeros = draw.leading_zeros();
    let mut mantissa = u128::from(draw << zeros);
    let mut fraction = 0_u128;
    // Squaring the mantissa doubles its logarithm, which yields the next bit of the fraction.
    for _ in 0..FRACTION_BITS {
        let square = mantissa * mantissa;
        let bit = square >> 127;
        mantissa = square >> (63 + bit);
        fraction = (fraction << 1) | bit;
    }
    (u128::from(zeros + 1) << FRACTION_BITS) - fraction
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(index: &mut HashIndex, id: u64, queue: u64, weight: u32) {
        index.set(id, Destination::Queue(queue), &format!("q{queue}"), NonZeroU32::new(weight));
    }

    fn index_of(weights: &[u32]) -> HashIndex {
        let mut index = HashIndex::default();
        (0..).zip(weights).for_each(|(queue, weight)| set(&mut index, queue, queue, *weight));
        index
    }

    fn assignments(index: &HashIndex) -> Vec<Destination> {
        (0..10_000).map(|key| index.route(key.to_string().as_bytes(), &mut 100).unwrap()).collect()
    }

    /// The exact counts pin the hash functions. Changing them would make replicas of different versions diverge.
    #[test]
    fn keys_are_distributed_by_weight() {
        let assigned = assignments(&index_of(&[1, 1, 3, 5]));
        let counts = [0, 1, 2, 3].map(|queue| assigned.iter().filter(|it| **it == Destination::Queue(queue)).count());
        assert_eq!(counts, [1028, 958, 3057, 4957]);
    }

    #[test]
    fn removing_a_destination_moves_only_its_keys() {
        let mut index = index_of(&[1, 2, 2, 7]);
        let before = assignments(&index);
        set(&mut index, 1, 1, 0);
        for (before, after) in before.into_iter().zip(assignments(&index)) {
            assert_eq!(before != after, before == Destination::Queue(1));
        }
    }

    #[test]
    fn the_oldest_binding_to_a_destination_sets_its_weight() {
        let mut index = index_of(&[1, 1]);
        set(&mut index, 2, 0, 9);
        set(&mut index, 3, 0, 1);
        assert_eq!(index.groups, index_of(&[1, 1]).groups);
        set(&mut index, 0, 0, 0);
        assert_eq!(index.groups, index_of(&[9, 1]).groups);
    }

    #[test]
    fn routing_stops_when_the_budget_is_exhausted() {
        assert_eq!(index_of(&[u32::MAX; 160]).route(b"key", &mut 10), None);
    }

    #[test]
    fn a_weight_is_a_positive_integer() {
        assert_eq!(["7", "+7", "007"].map(parse_weight), [NonZeroU32::new(7); 3]);
        assert_eq!(["", "0", "-1", " 1", "1.0", "#", "4294967296"].map(parse_weight), [None; 7]);
    }
}
