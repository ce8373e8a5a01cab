//! Predicts whether applying entries will wait for the disk.

use std::time::Duration;

/// The time per file read from which a chunk is assumed to have waited for the disk. Reading a block from the operating
/// system's cache and processing its rows takes less.
const SLOW_READ: Duration = Duration::from_micros(200);
/// The number of chunks that are expected to wait after one has. Chunks that read alternate with others that do not.
const CHUNKS_AFTER_WAIT: u32 = 8;

/// The recent history of waits for the disk.
#[derive(Default)]
pub(super) struct DiskWaits {
    chunks_left: u32,
}

impl DiskWaits {
    /// Returns whether the next chunk is likely to wait.
    pub fn are_likely(&self) -> bool {
        self.chunks_left > 0
    }

    /// Records that a chunk was applied in `elapsed`, with the given number of file reads.
    pub fn record(&mut self, file_reads: u64, elapsed: Duration) {
        let has_waited = file_reads > 0 && elapsed >= SLOW_READ.mul_f64(file_reads as f64);
        self.chunks_left = if has_waited { CHUNKS_AFTER_WAIT } else { self.chunks_left.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_reads_predict_waits_and_only_for_a_while() {
        let mut waits = DiskWaits::default();
        waits.record(0, 100 * SLOW_READ);
        waits.record(10, SLOW_READ);
        assert!(!waits.are_likely());

        waits.record(10, 20 * SLOW_READ);
        for _ in 0..CHUNKS_AFTER_WAIT {
            assert!(waits.are_likely());
            waits.record(0, SLOW_READ);
        }
        assert!(!waits.are_likely());
    }
}
