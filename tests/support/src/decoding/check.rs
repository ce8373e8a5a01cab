//! Checks that a decoder neither panics nor exceeds its memory bound.

use std::any::Any;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::test_runner::{Config, FileFailurePersistence, TestCaseError};

/// A limit on a decoder's peak memory, as a function of the input size.
#[derive(Debug, Clone, Copy)]
pub struct Bound {
    /// The number of bytes of memory allowed per byte of input.
    ///
    /// Protobuf encodes an empty element of a repeated field in two bytes, and a vector briefly uses three times the
    /// size of its contents while it grows. For each input byte, decoding a repeated field can therefore allocate 1.5
    /// times the in-memory size of one element.
    pub multiple: usize,
    /// A fixed allowance for error messages and minimum vector capacities.
    pub constant: usize,
}

impl Bound {
    /// Returns a bound of `multiple` bytes per input byte, plus 64 KiB.
    pub const fn times(multiple: usize) -> Bound {
        Bound { multiple, constant: 64 * 1024 }
    }

    /// Returns the memory limit for decoding a repeated field whose elements each take `size` bytes in memory. The
    /// limit is the worst-case estimate from [`Bound::multiple`], plus a margin for allocation rounding.
    pub const fn elements(size: usize) -> Bound {
        Bound::times(16 + 2 * size)
    }

    fn bytes(self, input: usize) -> usize {
        self.multiple.saturating_mul(input).saturating_add(self.constant)
    }
}

/// Runs `decode`, and fails if it panics or uses more memory than `bound` allows. `input` is the input length in bytes.
pub fn decode_within<T>(input: usize, bound: Bound, decode: impl FnOnce() -> T) -> Result<T, TestCaseError> {
    let mut outcome = Err(TestCaseError::fail("the decoder was not called"));
    // Catch the panic inside `measure`, because unwinding through it would corrupt the allocation counter's state.
    let measured = allocation_counter::measure(|| outcome = catch_panic(decode));
    let value = outcome?;
    let held = measured.bytes_max;
    let allowed = bound.bytes(input) as u64;
    if held > allowed {
        let problem = format!("decoding {input} bytes used {held} bytes of memory at peak (limit: {allowed})");
        return Err(TestCaseError::fail(problem));
    }
    Ok(value)
}

/// Runs `work` and converts a panic into a test case failure.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, TestCaseError> {
    let caught = catch_unwind(AssertUnwindSafe(work));
    caught.map_err(|panic| TestCaseError::fail(format!("panicked: {}", panic_message(&*panic))))
}

/// Converts an error into a test case failure.
pub fn must<T, E: Display>(result: Result<T, E>) -> Result<T, TestCaseError> {
    result.map_err(|error| TestCaseError::fail(error.to_string()))
}

/// Returns a proptest configuration. The number of cases is `usual`, unless `PROPTEST_CASES` overrides it. Failing
/// seeds are saved next to the test's source file.
pub fn cases(usual: u32) -> Config {
    let config = Config {
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..Config::default()
    };
    if std::env::var_os("PROPTEST_CASES").is_some() { config } else { Config { cases: usual, ..config } }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("(no message)")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `bytes` without validating the length prefix.
    fn trusting_decoder(bytes: &[u8]) -> Vec<u8> {
        let (length, rest) = bytes.split_first_chunk::<4>().expect("four bytes");
        let mut copy = Vec::with_capacity(u32::from_be_bytes(*length) as usize);
        copy.extend_from_slice(rest);
        copy
    }

    fn decode(bytes: &[u8]) -> Result<Vec<u8>, String> {
        decode_within(bytes.len(), Bound::times(1), || trusting_decoder(bytes)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_decoder_that_trusts_a_length_field_is_detected() {
        assert_eq!(decode(&[0, 0, 0, 2, 7, 8]), Ok(vec![7, 8]));
        let problem = decode(&[0, 2, 0, 0, 7, 8]).unwrap_err();
        assert!(problem.contains("used 131072 bytes of memory at peak (limit: 65542)"), "{problem}");
    }

    #[test]
    fn a_panic_is_detected_and_does_not_break_later_measurements() {
        for _ in 0..100 {
            assert!(decode(&[0]).unwrap_err().contains("panicked: four bytes"));
        }
        assert!(decode(&[0, 2, 0, 0, 7, 8]).is_err());
    }

    #[test]
    fn freed_memory_does_not_count() {
        let decode = || (0..100).map(|_| trusting_decoder(&[0, 0, 128, 0, 7]).len()).sum::<usize>();
        assert_eq!(decode_within(5, Bound::times(1), decode).unwrap(), 100);
    }
}
