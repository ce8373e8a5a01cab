//! The clock checkpoint, which carries cluster time across a process restart.
//!
//! The monotonic clock keeps running until the host reboots. A restarted node can therefore measure its downtime, even
//! if any or all of the wall clocks were changed in the meantime.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;

use super::agreement::TOLERANCE_US;
use crate::runtime::blocking::in_place;

/// How far cluster time may deviate from the time extrapolated from the last checkpoint, in microseconds. When the
/// deviation reaches this value, a new checkpoint is written.
const CHANGE_US: i64 = 100_000;
/// The age at which the checkpoint is rewritten, in microseconds.
const AGE_US: i64 = 60_000_000;
/// The assumed maximum drift of a free-running monotonic clock, in parts per million.
const DRIFT_PPM: i64 = 1000;

/// Cluster time paired with a reading of the monotonic clock.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Checkpoint {
    /// The host's boot ID. `monotonic_us` is meaningful only until the host reboots.
    #[prost(string, tag = "1")]
    boot_id: String,
    #[prost(int64, tag = "2")]
    monotonic_us: i64,
    #[prost(int64, tag = "3")]
    cluster_us: i64,
    /// The number of times that cluster time had been set explicitly when this checkpoint was written.
    #[prost(uint64, tag = "4")]
    pub settings: u64,
}

impl Checkpoint {
    /// Returns the `settings` and cluster time of an encoded checkpoint. They remain a lower bound after a reboot.
    pub fn reached(saved: &[u8]) -> Option<(u64, i64)> {
        Checkpoint::decode(saved).ok().map(|checkpoint| (checkpoint.settings, checkpoint.cluster_us))
    }

    /// Extrapolates cluster time to `monotonic_us`, assuming no drift or adjustment.
    pub fn at(&self, monotonic_us: i64) -> i64 {
        self.cluster_us + self.age_us(monotonic_us)
    }

    /// Returns the maximum error of the extrapolated time.
    pub fn uncertainty_us(&self, monotonic_us: i64) -> i64 {
        TOLERANCE_US + self.age_us(monotonic_us) / 1_000_000 * DRIFT_PPM
    }

    fn age_us(&self, monotonic_us: i64) -> i64 {
        (monotonic_us - self.monotonic_us).max(0)
    }
}

type Persist = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;

/// Writes and validates checkpoints. Cheap to clone.
#[derive(Clone)]
pub(super) struct Checkpoints {
    boot_id: String,
    last: Arc<Mutex<Option<Checkpoint>>>,
    persist: Arc<Persist>,
}

impl Checkpoints {
    /// Creates a checkpoint writer for the given boot ID. Checkpoints stored by the `persist` callback must survive a
    /// process restart, but need not survive a reboot.
    pub fn new(boot_id: String, persist: Persist) -> Checkpoints {
        Checkpoints { boot_id, last: Arc::default(), persist: Arc::new(persist) }
    }

    /// Decodes the checkpoint saved before this process started. Returns `None` if the checkpoint is invalid or the
    /// host has rebooted since it was written.
    pub fn read(&self, saved: &[u8], monotonic_us: i64) -> Option<Checkpoint> {
        let checkpoint = Checkpoint::decode(saved).ok()?;
        (checkpoint.boot_id == self.boot_id && (0..=monotonic_us).contains(&checkpoint.monotonic_us))
            .then_some(checkpoint)
    }

    /// Writes a checkpoint, unless the previous one is still recent and accurate.
    pub fn write(&self, monotonic_us: i64, cluster_us: i64, settings: u64) {
        let mut last = self.last.lock();
        let is_known = last.as_ref().is_some_and(|checkpoint| {
            checkpoint.settings == settings
                && (checkpoint.at(monotonic_us) - cluster_us).abs() < CHANGE_US
                && checkpoint.age_us(monotonic_us) < AGE_US
        });
        if is_known {
            return;
        }
        let checkpoint = Checkpoint { boot_id: self.boot_id.clone(), monotonic_us, cluster_us, settings };
        if let Err(error) = in_place(|| (self.persist)(&checkpoint.encode_to_vec())) {
            tracing::debug!(%error, "failed to write the clock checkpoint; a restart will rely on the wall clocks");
        }
        *last = Some(checkpoint);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn a_checkpoint_is_written_on_change_and_valid_until_reboot() {
        let kept: Arc<Mutex<Vec<Vec<u8>>>> = Arc::default();
        let keeping = kept.clone();
        let checkpoints = |boot_id: &str| {
            let kept = keeping.clone();
            let persist = move |checkpoint: &[u8]| {
                kept.lock().push(checkpoint.to_vec());
                Ok(())
            };
            Checkpoints::new(boot_id.into(), Box::new(persist))
        };
        let first = checkpoints("one");
        for (monotonic_us, cluster_us, settings) in [
            (10 * SECOND, 1000 * SECOND, 0),
            (11 * SECOND, 1001 * SECOND + 1000, 0),
            (12 * SECOND, 1003 * SECOND, 0),
            (13 * SECOND, 1004 * SECOND, 1),
            (14 * SECOND, 1005 * SECOND, 1),
            (73 * SECOND, 1064 * SECOND, 1),
        ] {
            first.write(monotonic_us, cluster_us, settings);
        }
        let kept = kept.lock().clone();
        assert_eq!(kept.len(), 4, "expected one write each for startup, deviation, setting the time, and age");
        let checkpoint = checkpoints("one").read(&kept[3], 80 * SECOND).unwrap();
        assert_eq!((checkpoint.at(80 * SECOND), checkpoint.settings), (1071 * SECOND, 1));
        assert_eq!(checkpoints("two").read(&kept[3], 80 * SECOND), None, "the host has rebooted");
        assert_eq!(checkpoints("one").read(&kept[3], 72 * SECOND), None, "the monotonic clock was reset");
        assert_eq!(checkpoints("one").read(b"what", 80 * SECOND), None);
    }
}
