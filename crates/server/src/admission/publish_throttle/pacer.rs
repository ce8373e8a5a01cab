//! The rate limiter for the publishes of one namespace.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_consensus::proposer::FairnessKey;
use tokio::time::Instant;

/// The rate at full pressure, in bytes per second.
const RATE_MIN: f64 = 8.0 * 1024.0 * 1024.0;
/// The increase in pressure that halves the rate, which therefore starts at 256 MiB/s. On an exponential scale, the
/// rate settles in equally small relative steps on slow and fast disks.
const HALVING_PRESSURE: u32 = 20;
/// The time by which a flow may run ahead of its rate. Timers are too coarse to pace each small request.
const BURST: Duration = Duration::from_millis(10);
/// The maximum delay of one request. It takes precedence over the rate, so that requests do not time out.
const DELAY_MAX: Duration = Duration::from_secs(2);
/// The maximum size of a request that does not wait behind the same client's large batches.
const SMALL_REQUEST_BYTES: usize = 16 << 10;
/// The number of flows above which additional clients share one flow.
const FLOWS_MAX: usize = 256;

/// The small or the large requests of one client.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    client: FairnessKey,
    is_small: bool,
}

/// A rate limiter that divides its rate equally between the active flows.
#[derive(Default)]
pub(super) struct Pacer {
    pressure: u32,
    /// The time until which each active flow has used its share of the rate.
    flows: BTreeMap<Flow, Instant>,
}

impl Pacer {
    /// Moves the pressure toward `target`, at most halving or doubling the rate. Returns whether any pressure remains.
    pub fn approach(&mut self, target: u32) -> bool {
        self.pressure = target.clamp(self.pressure.saturating_sub(HALVING_PRESSURE), self.pressure + HALVING_PRESSURE);
        self.pressure > 0
    }

    /// Charges `bytes` to a client, and returns the time for which the client must wait, if any.
    pub fn charge(&mut self, client: FairnessKey, bytes: usize) -> Option<Duration> {
        let now = Instant::now();
        self.flows.retain(|_, until| *until > now);
        let mut flow = Flow { client, is_small: bytes <= SMALL_REQUEST_BYTES };
        if self.flows.len() >= FLOWS_MAX && !self.flows.contains_key(&flow) {
            flow = Flow::default();
        }
        let start = *self.flows.entry(flow).or_insert(now);
        let share = self.rate() / self.flows.len() as f64;
        let until = (start + Duration::from_secs_f64(bytes as f64 / share)).min(now + BURST + DELAY_MAX);
        self.flows.insert(flow, until);
        until.checked_duration_since(now + BURST)
    }

    fn rate(&self) -> f64 {
        RATE_MIN * (f64::from(100_u32.saturating_sub(self.pressure)) / f64::from(HALVING_PRESSURE)).exp2()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const MIB: usize = 1 << 20;

    fn pacer(pressure: u32) -> Pacer {
        Pacer { pressure, ..Pacer::default() }
    }

    async fn publish(pacer: &RefCell<Pacer>, client: usize, requests: usize, bytes: usize) {
        for _ in 0..requests {
            let delay = pacer.borrow_mut().charge(FairnessKey::named(client), bytes);
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_total_rate_depends_only_on_the_pressure() {
        for (pressure, rate) in [(20, 128 * MIB), (100, 8 * MIB)] {
            for (clients, bytes) in [(1, 2048), (1, MIB), (8, 32 << 10)] {
                let pacer = RefCell::new(pacer(pressure));
                let start = Instant::now();
                let publishers = (0..clients).map(|client| publish(&pacer, client, rate / clients / bytes, bytes));
                futures::future::join_all(publishers).await;
                let elapsed_ms = start.elapsed().as_millis();
                assert!((900..1100).contains(&elapsed_ms), "{elapsed_ms} ms for {pressure}, {clients}, {bytes}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_light_publisher_does_not_wait_behind_a_heavy_one() {
        let mut pacer = pacer(100);
        let heavy = FairnessKey::named("heavy");
        assert_eq!(pacer.charge(heavy, 8 * MIB), Some(Duration::from_secs(1) - BURST));
        assert_eq!(pacer.charge(FairnessKey::named("light"), 32 << 10), None);
        assert_eq!(pacer.charge(heavy, 2048), None);
    }

    #[tokio::test(start_paused = true)]
    async fn delays_and_memory_are_bounded() {
        let mut pacer = pacer(100);
        for client in 0..2 * FLOWS_MAX {
            assert_eq!(pacer.charge(FairnessKey::named(client), 64 * MIB), Some(DELAY_MAX));
        }
        assert_eq!(pacer.flows.len(), FLOWS_MAX + 1);
        tokio::time::advance(DELAY_MAX + BURST).await;
        assert_eq!(pacer.charge(FairnessKey::default(), 1), None);
        assert_eq!(pacer.flows.len(), 1);
    }

    #[test]
    fn pressure_changes_gradually() {
        let mut pacer = Pacer::default();
        let steps = [100, 100, 45, 0, 0, 0].map(|target| pacer.approach(target).then_some(pacer.pressure));
        assert_eq!(steps, [Some(20), Some(40), Some(45), Some(25), Some(5), None]);
    }
}
