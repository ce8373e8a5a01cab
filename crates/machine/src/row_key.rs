//! Keys of rows, made to be compared.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

/// A row's key: bytes, in the order of bytes.
///
/// Whoever keeps rows in a tree compares some fifteen keys for each that is looked for. So keys of the usual length are held in
/// place and compared as a few numbers; the others, which have a name in them, are somewhere else in memory as well.
#[derive(Clone)]
pub struct RowKey {
    /// The key, then zeros, and its length at last: so two keys of which one begins with the other are told apart. Of a long
    /// one only the beginning, and [`LONG`].
    head: [u8; SHORT_MAX + 1],
    /// All of a long key; nothing of a short one.
    long: Box<[u8]>,
}

/// The longest key that is held in place.
const SHORT_MAX: usize = 47;
/// In the place of a length: greater than all of them.
const LONG: u8 = u8::MAX;

impl From<&[u8]> for RowKey {
    /// Inlined, so that the lengths of most keys are known to the compiler.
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
        let (one, two) = (self.head.as_chunks().0, other.head.as_chunks().0);
        for place in 0..one.len() {
            let (one, two) = (u64::from_be_bytes(one[place]), u64::from_be_bytes(two[place]));
            if one != two {
                return if one < two { Ordering::Less } else { Ordering::Greater };
            }
        }
        // Comparing no bytes, at an address where there are none, takes some processors longer than all of the above.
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
        self.cmp(other) == Ordering::Equal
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

    /// Keys that often begin alike, of lengths around the longest short one.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![4 => Just(0), 1 => Just(1), 1 => Just(u8::MAX)];
        prop_oneof![prop::collection::vec(byte.clone(), 0..4), prop::collection::vec(byte, 44..52)]
    }

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_bytes(one in key(), two in key()) {
            let (one_key, two_key) = (RowKey::from(&one[..]), RowKey::from(&two[..]));
            prop_assert_eq!(&one_key[..], &one[..]);
            prop_assert_eq!(one_key.cmp(&two_key), one.cmp(&two));
            prop_assert_eq!(one_key == two_key, one == two);
        }
    }
}
