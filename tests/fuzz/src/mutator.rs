//! Mutates fuzz inputs, using both libFuzzer's built-in mutator and the protobuf-aware mutator from the property tests.

use bytes::Bytes;
use dwell_test_support::decoding::tampered;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::target::Target;

/// The average number of mutations before the fuzzer starts over from a seed input.
const RESEED_INTERVAL: u32 = 32;

/// Mutates the first `size` bytes of `data` and returns the new size, which is at most `max_size`.
pub fn mutate(target: &Target, data: &mut [u8], size: usize, max_size: usize, seed: u32) -> usize {
    let kind = seed % RESEED_INTERVAL;
    let seed = seed / RESEED_INTERVAL;
    let is_from_sample = kind == 0 || size == 0;
    let frame = match target.protobuf_offset {
        Some(frame) if is_from_sample || kind.is_multiple_of(2) => frame,
        None if is_from_sample => 0,
        _ => return libfuzzer_sys::fuzzer_mutate(data, size, max_size),
    };
    let samples = if is_from_sample { target.samples.clone() } else { vec![Bytes::copy_from_slice(&data[..size])] };
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_be_bytes().repeat(8));
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let unchanged_weight = if is_from_sample { 1 } else { 0 };
    let changed = prop_oneof![unchanged_weight => select(samples.clone()), 1 => tampered(select(samples), frame)];
    let changed = changed.new_tree(&mut runner).unwrap().current();
    let length = changed.len().min(max_size);
    data[..length].copy_from_slice(&changed[..length]);
    length
}
