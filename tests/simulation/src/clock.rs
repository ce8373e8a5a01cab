//! Simulated wall and monotonic clocks.

use std::time::Duration;

use dwell_consensus::clock::Clock;
use parking_lot::Mutex;

/// The wall-clock time at the start of the simulation, an arbitrary day in 2026.
const BEGIN_US: f64 = 1_790_000_000_000_000.0;
/// The difference in initial uptime between consecutive simulated hosts, in microseconds.
const UPTIME_US: f64 = 12_345_678_901.0;

/// Returns the true wall-clock time after `elapsed` simulated time, in milliseconds since the Unix epoch.
pub fn true_time_of_day_ms(elapsed: Duration) -> i64 {
    ((BEGIN_US + microseconds(elapsed)) / 1000.0) as i64
}

/// A host's wall clock and monotonic clock. Both keep running while the node's process is down.
#[derive(Debug)]
pub struct SimulatedClock {
    state: Mutex<State>,
}

/// The state of a host's wall clock and monotonic clock. They share one oscillator, so they drift at the same rate.
#[derive(Debug, Clone, Copy)]
struct State {
    /// The simulated time at which the clocks were last adjusted.
    since_us: f64,
    /// The wall clock's offset from true time at `since_us`.
    wall_us: f64,
    /// The monotonic clock's offset from simulated time at `since_us`.
    monotonic_us: f64,
    /// The drift rate, in microseconds gained per microsecond.
    drift: f64,
    /// The number of times that the host has rebooted.
    reboots: u64,
}

impl SimulatedClock {
    /// Creates accurate, drift-free clocks for host `id`.
    pub fn new(id: u64) -> SimulatedClock {
        let uptime_us = id as f64 * UPTIME_US;
        let state = State { since_us: 0.0, wall_us: 0.0, monotonic_us: uptime_us, drift: 0.0, reboots: 0 };
        SimulatedClock { state: Mutex::new(state) }
    }

    /// Offsets the wall clock from true time by `offset_ms`. From now on, the wall clock and the monotonic clock both
    /// drift at the rate `drift`, given as a fraction of elapsed time.
    pub fn disturb(&self, elapsed: Duration, offset_ms: f64, drift: f64) {
        let mut state = self.state.lock();
        *state = State { wall_us: offset_ms * 1000.0, drift, ..state.at(microseconds(elapsed)) };
    }

    /// Corrects the wall clock and stops the drift. The monotonic clock keeps the offset that it has accumulated.
    pub fn repair(&self, elapsed: Duration) {
        self.disturb(elapsed, 0.0, 0.0);
    }

    /// Simulates a reboot, which resets the monotonic clock to zero.
    pub fn reboot(&self, elapsed: Duration) {
        let mut state = self.state.lock();
        let now_us = microseconds(elapsed);
        *state = State { monotonic_us: -now_us, reboots: state.reboots + 1, ..state.at(now_us) };
    }
}

impl State {
    /// Returns the state of the clocks at `now_us`, including the drift accumulated by then.
    fn at(self, now_us: f64) -> State {
        let gained_us = (now_us - self.since_us) * self.drift;
        State {
            since_us: now_us,
            wall_us: self.wall_us + gained_us,
            monotonic_us: self.monotonic_us + gained_us,
            drift: self.drift,
            reboots: self.reboots,
        }
    }
}

impl Clock for SimulatedClock {
    fn wall_us(&self) -> u64 {
        let now_us = now_us();
        (BEGIN_US + now_us + self.state.lock().at(now_us).wall_us).max(0.0) as u64
    }

    fn monotonic_us(&self) -> u64 {
        let now_us = now_us();
        (now_us + self.state.lock().at(now_us).monotonic_us).max(0.0) as u64
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.state.lock().reboots.to_string())
    }
}

/// Returns the elapsed simulated time, or zero outside a running simulation.
fn now_us() -> f64 {
    microseconds(turmoil::sim_elapsed().unwrap_or_default())
}

fn microseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}
