//! Proptest strategies that corrupt valid encodings.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::protobuf::{self, FieldChange};

/// Boundary values that tend to cause sign errors, overflows or huge allocations in decoders.
const NUMBERS: [u64; 16] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x100,
    u16::MAX as u64,
    i32::MAX as u64,
    1 << 31,
    u32::MAX as u64,
    1 << 32,
    i64::MAX as u64 - 1,
    i64::MAX as u64,
    1 << 63,
    u64::MAX - 1,
    u64::MAX,
];

/// A single mutation of the encoded bytes.
#[derive(Debug, Clone)]
enum Change {
    Flip(Index, u8),
    Set(Index, u8),
    Truncate(Index),
    Extend(Vec<u8>),
    Remove(Index, Index),
    Insert(Index, Vec<u8>),
    /// Replaces the tail of the input with the tail of another sample.
    Splice(Index, Index),
    /// Overwrites the bytes at an offset with a number.
    Number(Index, Width, u64),
    Field(Index, FieldChange),
}

#[derive(Debug, Clone, Copy)]
enum Width {
    Varint,
    BigEndian64,
    BigEndian32,
    LittleEndian32,
}

/// The size above which an input is not mutated again. Without this limit, repeatedly duplicating fields could exhaust
/// memory.
const CHANGED_AGAIN_BYTES_MAX: usize = 4096;

/// The maximum number of times that a mutation duplicates a field. Duplication grows the input more than any other
/// mutation.
const COPIES_MAX: u16 = 2000;

/// Returns a strategy that applies one to three mutations to a valid sample, or occasionally generates random bytes.
/// `frame` is the length of the header that precedes the protobuf message. Field mutations skip this header.
pub fn tampered(
    samples: impl Strategy<Value = Bytes> + Clone + 'static,
    frame: usize,
) -> impl Strategy<Value = Bytes> + Clone {
    let changed = (samples.clone(), samples.clone(), vec(change(), 1..4));
    let changed = changed.prop_map(move |(sample, other, changes)| apply_all(&changes, sample, &other, frame));
    let framed = (samples, vec(any::<u8>(), 0..64));
    let framed = framed.prop_map(move |(sample, rest)| {
        let start = &sample[..frame.min(sample.len())];
        Bytes::from([start, &rest].concat())
    });
    let arbitrary = vec(any::<u8>(), 0..64).prop_map(Bytes::from);
    prop_oneof![18 => changed, 1 => framed, 1 => arbitrary]
}

fn number() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![3 => prop::sample::select(&NUMBERS[..]), 1 => any::<u64>()]
}

fn change() -> impl Strategy<Value = Change> + Clone {
    let width =
        prop::sample::select(vec![Width::Varint, Width::BigEndian64, Width::BigEndian32, Width::LittleEndian32]);
    let few = || vec(any::<u8>(), 0..20);
    prop_oneof![
        2 => (any::<Index>(), 0..8_u8).prop_map(|(at, bit)| Change::Flip(at, bit)),
        2 => (any::<Index>(), any::<u8>()).prop_map(|(at, byte)| Change::Set(at, byte)),
        1 => any::<Index>().prop_map(Change::Truncate),
        1 => few().prop_map(Change::Extend),
        1 => (any::<Index>(), any::<Index>()).prop_map(|(from, to)| Change::Remove(from, to)),
        1 => (any::<Index>(), few()).prop_map(|(at, bytes)| Change::Insert(at, bytes)),
        1 => (any::<Index>(), any::<Index>()).prop_map(|(own, others)| Change::Splice(own, others)),
        3 => (any::<Index>(), width, number()).prop_map(|(at, width, number)| Change::Number(at, width, number)),
        12 => (any::<Index>(), field_change()).prop_map(|(at, change)| Change::Field(at, change)),
    ]
}

fn field_change() -> impl Strategy<Value = FieldChange> + Clone {
    let text = "[ -~\\x00\u{e9}\u{1f600}]{0,12}".prop_map(String::into_bytes);
    prop_oneof![
        12 => number().prop_map(FieldChange::Number),
        3 => text.prop_map(FieldChange::Bytes),
        1 => vec(any::<u8>(), 0..12).prop_map(FieldChange::Bytes),
        1 => (0..3000_usize).prop_map(|length| FieldChange::Bytes(vec![b'x'; length])),
        2 => (1..4_u16).prop_map(FieldChange::Repeat),
        1 => (1..COPIES_MAX).prop_map(FieldChange::Repeat),
        2 => Just(FieldChange::Remove),
        3 => (1..30_u32).prop_map(FieldChange::Rename),
        2 => number().prop_map(FieldChange::Claim),
        1 => any::<u8>().prop_map(FieldChange::Nest),
        1 => any::<u16>().prop_map(FieldChange::Groups),
    ]
}

fn apply_all(changes: &[Change], sample: Bytes, other: &Bytes, frame: usize) -> Bytes {
    changes.iter().enumerate().fold(sample, |bytes, (count, change)| {
        let is_long = count > 0 && bytes.len() > CHANGED_AGAIN_BYTES_MAX;
        if is_long { bytes } else { apply(change, &bytes, other, frame) }
    })
}

fn apply(change: &Change, sample: &Bytes, other: &Bytes, frame: usize) -> Bytes {
    let mut bytes = sample.to_vec();
    // Add one, so that the end of the input is also a valid position.
    let place = |at: &Index| at.index(sample.len() + 1);
    match change {
        Change::Flip(at, bit) if !bytes.is_empty() => bytes[at.index(sample.len())] ^= 1 << bit,
        Change::Set(at, byte) if !bytes.is_empty() => bytes[at.index(sample.len())] = *byte,
        Change::Flip(..) | Change::Set(..) => {}
        Change::Truncate(at) => bytes.truncate(place(at)),
        Change::Extend(more) => bytes.extend_from_slice(more),
        Change::Remove(from, to) => {
            let from = place(from);
            let to = place(to);
            bytes.drain(from.min(to)..from.max(to));
        }
        Change::Insert(at, more) => {
            bytes.splice(place(at)..place(at), more.iter().copied());
        }
        Change::Splice(own, others) => {
            bytes.truncate(place(own));
            bytes.extend_from_slice(&other[others.index(other.len() + 1)..]);
        }
        Change::Number(at, width, number) => overwrite(&mut bytes, place(at), *width, *number),
        Change::Field(at, change) => {
            let Some((start, message)) = sample.split_at_checked(frame) else { return sample.clone() };
            let Some(mut fields) = protobuf::parse(message).filter(|fields| !fields.is_empty()) else {
                return sample.clone();
            };
            let place = at.index(protobuf::count(&fields));
            protobuf::change(&mut fields, place, change);
            return Bytes::from([start, &protobuf::encode(&fields)].concat());
        }
    }
    bytes.into()
}

fn overwrite(bytes: &mut Vec<u8>, at: usize, width: Width, number: u64) {
    let mut written = Vec::new();
    match width {
        Width::Varint => protobuf::put_varint(&mut written, number),
        Width::BigEndian64 => written.extend_from_slice(&number.to_be_bytes()),
        Width::BigEndian32 => written.extend_from_slice(&(number as u32).to_be_bytes()),
        Width::LittleEndian32 => written.extend_from_slice(&(number as u32).to_le_bytes()),
    }
    let replaced = match width {
        // Replace the whole varint that starts at this offset.
        Width::Varint => bytes[at..].iter().take_while(|byte| **byte & 0x80 != 0).count() + 1,
        _ => written.len(),
    };
    let end = bytes.len().min(at + replaced);
    bytes.splice(at..end, written);
}

#[cfg(test)]
mod tests {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    use super::*;

    /// The largest size that a short sample can reach through mutation. In the worst case, one field of
    /// `CHANGED_AGAIN_BYTES_MAX` bytes is repeated `COPIES_MAX` times.
    const TAMPERED_BYTES_MAX: usize = CHANGED_AGAIN_BYTES_MAX * COPIES_MAX as usize;

    /// Applies `changes` to a protobuf message and returns the resulting size. The message has a single field with the
    /// longest possible tag.
    fn length_after(changes: &[FieldChange]) -> usize {
        let sample = Bytes::from_static(&[0xf8, 0xff, 0xff, 0xff, 0x7f, 1]);
        let anywhere = any::<Index>().new_tree(&mut TestRunner::deterministic()).unwrap().current();
        let changes: Vec<_> = changes.iter().map(|change| Change::Field(anywhere, change.clone())).collect();
        apply_all(&changes, sample.clone(), &sample, 0).len()
    }

    #[test]
    fn the_largest_mutations_stay_within_the_bound() {
        // The tag and length prefix take seven bytes. Fill the value with zeros, so that it does not parse as a nested
        // message.
        let longest = FieldChange::Bytes(vec![0; CHANGED_AGAIN_BYTES_MAX - 7]);
        assert_eq!(length_after(&[longest, FieldChange::Repeat(COPIES_MAX - 1)]), TAMPERED_BYTES_MAX);
        assert_eq!(length_after(&[FieldChange::Groups(u16::MAX)]), 5 << 16);
    }

    #[test]
    fn long_input_is_not_changed_again() {
        let repeat = FieldChange::Repeat(COPIES_MAX - 1);
        assert_eq!(length_after(&[repeat.clone(), repeat]), 6 * usize::from(COPIES_MAX));
    }

    fn over(sample: &[u8], at: usize, width: Width, number: u64) -> Vec<u8> {
        let mut bytes = sample.to_vec();
        overwrite(&mut bytes, at, width, number);
        bytes
    }

    #[test]
    fn overwrite_replaces_the_existing_number() {
        assert_eq!(over(&[1, 0x80, 2, 3], 1, Width::Varint, 300), [1, 0xac, 2, 3]);
        assert_eq!(over(&[1, 2, 3, 4, 5, 6], 1, Width::BigEndian32, 7), [1, 0, 0, 0, 7, 6]);
        assert_eq!(over(&[1, 2], 1, Width::BigEndian32, 7), [1, 0, 0, 0, 7]);
        assert_eq!(over(&[1], 1, Width::LittleEndian32, 7), [1, 7, 0, 0, 0]);
    }

    proptest! {
        #[test]
        fn a_sample_of_any_length_can_be_tampered_with(
            changed in tampered(vec(any::<u8>(), 0..20).prop_map(Bytes::from), 1),
        ) {
            prop_assert!(changed.len() <= TAMPERED_BYTES_MAX);
        }
    }
}
