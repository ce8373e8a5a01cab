//! Measures the fsync and wake-up latency of the host during a run.
//!
//! The broker cannot be faster than its host, and these latencies vary widely on a shared host. Report them alongside
//! any broker timings.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::report::Distribution;

/// How long to sleep for each wake-up latency sample.
const SLEEP_INTERVAL: Duration = Duration::from_millis(5);
/// The interval between fsyncs.
const FSYNC_EVERY: Duration = Duration::from_millis(50);
/// The number of bytes written before each fsync.
const WRITTEN: usize = 4096;

/// A pair of threads that measure fsync and wake-up latency until they are stopped.
#[derive(Debug)]
pub struct HostProbe {
    stop: Arc<AtomicBool>,
    fsyncs: JoinHandle<io::Result<Vec<u64>>>,
    wakes: JoinHandle<Vec<u64>>,
}

/// The measured host latencies, in microseconds.
#[derive(Debug)]
pub struct HostLatency {
    /// The time to write and sync 4 KiB.
    pub fsync: Distribution,
    /// The time by which each sleep exceeded the requested duration.
    pub late_wake: Distribution,
}

impl HostProbe {
    /// Starts measuring. The probe syncs a temporary file in `directory`, which should be on the disk that the workload
    /// uses.
    pub fn start(directory: &Path) -> anyhow::Result<HostProbe> {
        let file = tempfile::tempfile_in(directory).context("cannot create the fsync probe file")?;
        let stop = Arc::new(AtomicBool::new(false));
        let (until, also_until) = (Arc::clone(&stop), Arc::clone(&stop));
        Ok(HostProbe {
            stop,
            fsyncs: thread::spawn(move || measure_fsyncs(file, &until)),
            wakes: thread::spawn(move || measure_wakes(&also_until)),
        })
    }

    /// Stops measuring and returns the results.
    pub fn finish(self) -> anyhow::Result<HostLatency> {
        self.stop.store(true, Ordering::Relaxed);
        let fsyncs = self.fsyncs.join().map_err(|_panic| anyhow::anyhow!("the fsync probe thread panicked"))?;
        let wakes = self.wakes.join().map_err(|_panic| anyhow::anyhow!("the wake-up probe thread panicked"))?;
        Ok(HostLatency {
            fsync: Distribution::new(fsyncs.context("cannot write the fsync probe file")?),
            late_wake: Distribution::new(wakes),
        })
    }
}

fn measure_fsyncs(mut file: File, stop: &AtomicBool) -> io::Result<Vec<u64>> {
    let mut measured = Vec::new();
    loop {
        let before = Instant::now();
        file.write_all(&[0; WRITTEN])?;
        file.sync_data()?;
        measured.push(microseconds(before.elapsed()));
        if stop.load(Ordering::Relaxed) {
            return Ok(measured);
        }
        thread::sleep(FSYNC_EVERY);
    }
}

fn measure_wakes(stop: &AtomicBool) -> Vec<u64> {
    let mut measured = Vec::new();
    loop {
        let before = Instant::now();
        thread::sleep(SLEEP_INTERVAL);
        measured.push(microseconds(before.elapsed().saturating_sub(SLEEP_INTERVAL)));
        if stop.load(Ordering::Relaxed) {
            return measured;
        }
    }
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_stopped_immediately_has_samples_of_both_latencies() {
        let directory = tempfile::tempdir().unwrap();
        let probe = HostProbe::start(directory.path()).unwrap();
        let pace = probe.finish().unwrap();
        assert!(pace.fsync.count() > 0 && pace.late_wake.count() > 0, "{pace:?}");
    }
}
