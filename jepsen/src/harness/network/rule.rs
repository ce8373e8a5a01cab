//! Rules for injecting packet faults on a network link.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

/// The longest time that a packet waits for a link with limited bandwidth. Later ones are dropped, as in a router.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(100);
/// The start of Linux's range of ephemeral ports. A node listens only on lower ones.
const EPHEMERAL_PORT_MIN: u16 = 32768;
const PROTOCOL_TCP: u8 = 6;

/// The faults applied to one direction of a link. By default, all packets pass without delay.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct LinkRule {
    /// Whether all packets are dropped.
    pub cut: bool,
    /// Whether packets to the receiver's listening ports are dropped. The receiver's own connections still work.
    pub firewalled: bool,
    /// The bandwidth limit, if any.
    pub bytes_per_second: Option<u32>,
    /// Fixed delay added to every packet.
    pub latency: Duration,
    /// Maximum random delay added on top of `latency`.
    pub jitter: Duration,
    /// Probability that a packet is dropped, from 0 to 1.
    pub loss: f64,
}

/// The action to take on one packet.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Verdict {
    Pass,
    Drop,
    Delay(Duration),
}

/// A filter that applies a link's rule to each packet. It is deterministic for a given seed and packet sequence.
#[derive(Debug)]
pub(super) struct PacketFilter {
    pub(super) rule: LinkRule,
    random: StdRng,
    /// The time at which a link with limited bandwidth has sent all earlier packets.
    idle_at: Instant,
}

impl PacketFilter {
    pub(super) fn new(seed: u64) -> PacketFilter {
        PacketFilter { rule: LinkRule::default(), random: StdRng::seed_from_u64(seed), idle_at: Instant::now() }
    }

    /// Decides the fate of an IPv4 packet that arrives at `now`.
    pub(super) fn judge(&mut self, packet: &[u8], now: Instant) -> Verdict {
        let rule = self.rule;
        let is_blocked = rule.firewalled && destination_port(packet).is_some_and(|port| port < EPHEMERAL_PORT_MIN);
        if rule.cut || is_blocked || (rule.loss > 0.0 && self.random.random::<f64>() < rule.loss) {
            return Verdict::Drop;
        }
        let mut delay = rule.latency;
        if let Some(bytes_per_second) = rule.bytes_per_second {
            if self.idle_at > now + QUEUE_DELAY_MAX {
                return Verdict::Drop;
            }
            self.idle_at = self.idle_at.max(now) + Duration::from_secs(packet.len() as u64) / bytes_per_second;
            delay += self.idle_at - now;
        }
        if delay.is_zero() && rule.jitter.is_zero() {
            return Verdict::Pass;
        }
        Verdict::Delay(delay + rule.jitter.mul_f64(self.random.random::<f64>()))
    }
}

/// Returns the destination port of an IPv4 packet, or `None` if it is not TCP.
fn destination_port(packet: &[u8]) -> Option<u16> {
    let header_bytes = usize::from(packet.first()? & 0xf) * 4;
    let port = packet.get(header_bytes + 2..header_bytes + 4)?.try_into().ok()?;
    (packet.get(9) == Some(&PROTOCOL_TCP)).then(|| u16::from_be_bytes(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts(seed: u64, rule: LinkRule) -> Vec<Verdict> {
        verdicts_for(7601, seed, rule)
    }

    /// Judges 1,000 TCP packets of 1,000 bytes that arrive at the same instant.
    fn verdicts_for(port: u16, seed: u64, rule: LinkRule) -> Vec<Verdict> {
        let mut judge = PacketFilter::new(seed);
        let mut packet = [0; 1000];
        judge.rule = rule;
        packet[0] = 0x45;
        packet[9] = PROTOCOL_TCP;
        packet[22..24].copy_from_slice(&port.to_be_bytes());
        let now = Instant::now();
        (0..1000).map(|_| judge.judge(&packet, now)).collect()
    }

    #[test]
    fn a_firewall_passes_only_the_receivers_own_connections() {
        let rule = LinkRule { firewalled: true, ..LinkRule::default() };
        assert_eq!([7601, 40_000].map(|port| verdicts_for(port, 1, rule)[0]), [Verdict::Drop, Verdict::Pass]);
    }

    #[test]
    fn a_slow_link_spaces_packets_and_drops_them_when_its_queue_is_full() {
        let verdicts = verdicts(1, LinkRule { bytes_per_second: Some(100_000), ..LinkRule::default() });
        assert_eq!(verdicts[..2], [10, 20].map(|ms| Verdict::Delay(Duration::from_millis(ms))));
        assert_eq!(verdicts.iter().position(|verdict| *verdict == Verdict::Drop), Some(11));
    }

    #[test]
    fn packet_loss_is_determined_by_the_seed() {
        let rule = LinkRule { loss: 0.2, ..LinkRule::default() };
        assert_eq!(verdicts(1, rule), verdicts(1, rule));
        assert_ne!(verdicts(1, rule), verdicts(2, rule));
        let lost = verdicts(1, rule).iter().filter(|verdict| **verdict == Verdict::Drop).count();
        assert!((150..250).contains(&lost), "{lost}");
    }

    #[test]
    fn a_cut_drops_everything_and_a_delay_stays_within_its_bounds() {
        let cut = LinkRule { cut: true, latency: Duration::from_millis(5), ..LinkRule::default() };
        assert!(verdicts(1, cut).iter().all(|verdict| *verdict == Verdict::Drop));
        let latency = Duration::from_millis(50);
        let jitter = Duration::from_millis(20);
        for verdict in verdicts(1, LinkRule { latency, jitter, ..LinkRule::default() }) {
            let Verdict::Delay(delay) = verdict else { panic!("{verdict:?}") };
            assert!((latency..=latency + jitter).contains(&delay), "{delay:?}");
        }
        assert!(verdicts(1, LinkRule::default()).iter().all(|verdict| *verdict == Verdict::Pass));
    }
}
