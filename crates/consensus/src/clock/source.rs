//! Access to the local wall clock and monotonic clock.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// The maximum number of attempts to read the wall clock and the monotonic clock at nearly the same instant.
const READS_MAX: usize = 3;
/// The maximum time between two clock readings for them to count as simultaneous, in microseconds.
const READ_US_ENOUGH: i64 = 50;
/// The cap on wall clock readings, in microseconds since the Unix epoch (around the year 33,000). It keeps sums from
/// overflowing.
pub(super) const WALL_US_MAX: u64 = 1_000_000_000_000_000_000;
/// The file that contains the Linux boot ID, which changes on every boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The symlink that identifies this process's Linux time namespace. A container may run in a time namespace that
/// applies an offset to the monotonic clock.
const TIME_NAMESPACE: &str = "/proc/self/ns/time";

/// A node's source of time. Tests and simulations provide their own implementations.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall clock time in microseconds since the Unix epoch. This clock may be stepped and may be wrong.
    fn wall_us(&self) -> u64;

    /// Returns the number of microseconds since an arbitrary starting point. This clock cannot be set, never runs
    /// backward, and keeps running while the host is suspended.
    fn monotonic_us(&self) -> u64;

    /// Returns an ID for the host's current boot. Monotonic clock readings with the same boot ID are comparable, even
    /// across process restarts. Returns `None` if no such ID is available.
    fn boot_id(&self) -> Option<String>;
}

/// The operating system's clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall_us(&self) -> u64 {
        // A time before 1970 means that the host has no working clock.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
    }

    fn monotonic_us(&self) -> u64 {
        // `CLOCK_MONOTONIC` would not count the time during which the host is suspended.
        let time = clock_gettime(ClockId::Boottime);
        time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec.unsigned_abs() / 1000
    }

    fn boot_id(&self) -> Option<String> {
        let boot_id = fs::read_to_string(BOOT_ID).ok()?;
        // On kernels without time namespaces, all processes share the same clock.
        let namespace = fs::read_link(TIME_NAMESPACE).unwrap_or_default();
        Some(format!("{} {}", boot_id.trim(), namespace.display()))
    }
}

/// Simultaneous readings of the wall clock and the monotonic clock, in microseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub wall_us: i64,
    pub monotonic_us: i64,
}

impl Moment {
    /// Reads both clocks, retrying a few times if the process was paused between the readings.
    pub fn now(clock: &dyn Clock) -> Moment {
        let mut before_us = monotonic(clock);
        let mut best: Option<(i64, Moment)> = None;
        for _ in 0..READS_MAX {
            let wall_us = wall(clock);
            let after_us = monotonic(clock);
            let took_us = after_us - before_us;
            if best.is_none_or(|(least_us, _)| took_us < least_us) {
                best = Some((took_us, Moment { wall_us, monotonic_us: before_us + took_us / 2 }));
            }
            if took_us <= READ_US_ENOUGH {
                break;
            }
            before_us = after_us;
        }
        best.map_or(Moment { wall_us: wall(clock), monotonic_us: before_us }, |(_, moment)| moment)
    }

    /// Returns the wall clock time minus the monotonic time.
    pub fn offset_us(&self) -> i64 {
        self.wall_us - self.monotonic_us
    }
}

fn wall(clock: &dyn Clock) -> i64 {
    bounded(clock.wall_us())
}

pub(super) fn monotonic(clock: &dyn Clock) -> i64 {
    bounded(clock.monotonic_us())
}

/// Caps a timestamp at `WALL_US_MAX` and converts it to `i64`, so that timestamps can be subtracted safely.
pub(super) fn bounded(us: u64) -> i64 {
    us.min(WALL_US_MAX) as i64
}
