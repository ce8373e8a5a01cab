//! An owned row key that is fast to compare.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

/// A row key, ordered lexicographically by its bytes.
///
/// A tree lookup compares about 15 keys, so comparisons must be fast. Keys of typical length are stored inline and
/// compared as a few integers. Longer keys, which contain a name, need a heap allocation.
#[derive(Clone)]
pub struct RowKey {
    /// The key, padded with zeros and followed by a length byte. The length distinguishes keys that differ only in
    /// trailing zeros. If the key is too long to fit, this field holds a prefix of the key followed by [`LONG`].
    head: [u8; SHORT_MAX + 1],
    /// The full key if it is too long to store inline, otherwise empty.
    long: Box<[u8]>,
}

/// The maximum length of an inline key.
const SHORT_MAX: usize = 47;

/// A sentinel length that marks a key as too long to store inline. It is greater than any inline length.
const LONG: u8 = u8::MAX;

impl From<&[u8]> for RowKey {
    /// Copies a key. This function is inlined so that the compiler can optimize the copy for the common case of a
    /// fixed-length key.
    #[inline]
    fn from(key: &[u8]) -> RowKey {
        let mut head = [0; SHORT_MAX + 1];
        let held = key.len().min(SHORT_MAX);
        head[..held].copy_from_slice(&key[..held]);
        if held == key.len() {
            head[SHORT_MAX] = held as u8;
            return RowKey { head, long: Box::default() };
        }
        head[SHORT_MAX] = LONG;
        RowKey { head, long: key.into() }
    }
}

impl Deref for RowKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self.head[SHORT_MAX] {
            LONG => &self.long,
            length => &self.head[..length.into()],
        }
    }
}

impl Ord for RowKey {
    #[inline]
    fn cmp(&self, other: &RowKey) -> Ordering {
        let one = self.head.as_chunks().0;
        let two = other.head.as_chunks().0;
        for place in 0..one.len() {
            let one = u64::from_be_bytes(one[place]);
            let two = u64::from_be_bytes(two[place]);
            if one != two {
                return if one < two { Ordering::Less } else { Ordering::Greater };
            }
        }
        // Do not compare `long` for inline keys, where it is an empty slice with a dangling pointer. On some
        // processors, comparing such slices takes longer than the entire loop above.
        if self.head[SHORT_MAX] == LONG { self.long.cmp(&other.long) } else { Ordering::Equal }
    }
}

impl PartialOrd for RowKey {
    #[inline]
    fn partial_cmp(&self, other: &RowKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RowKey {
    #[inline]
    fn eq(&self, other: &RowKey) -> bool {
        // Comparing the arrays as a whole would call `memcmp`.
        let mut chunks = self.head.as_chunks::<16>().0.iter().zip(other.head.as_chunks::<16>().0);
        chunks.all(|(one, two)| one == two) && (self.head[SHORT_MAX] != LONG || self.long == other.long)
    }
}

impl Eq for RowKey {}

impl fmt::Debug for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02x?}", &self[..])
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    /// Generates keys that often share a prefix. Some of them are close to the maximum length of an inline key.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![4 => Just(0), 1 => Just(1), 1 => Just(u8::MAX)];
        prop_oneof![prop::collection::vec(byte.clone(), 0..4), prop::collection::vec(byte, 44..52)]
    }

    proptest! {
        #[test]
        fn keys_sort_in_byte_order(one in key(), two in key()) {
            let one_key = RowKey::from(&one[..]);
            let two_key = RowKey::from(&two[..]);
            prop_assert_eq!(&one_key[..], &one[..]);
            prop_assert_eq!(one_key.cmp(&two_key), one.cmp(&two));
            prop_assert_eq!(one_key == two_key, one == two);
        }
    }
}
