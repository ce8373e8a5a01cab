//! Limits the size of ticks while a namespace has light publish traffic.
//!
//! During a burst of due messages, ticks are applied back to back, and every publish waits for one or two of them.
//! Smaller ticks shorten that wait, but the burst then needs more Raft rounds. Ticks therefore keep their full size if:
//!
//! - No client is publishing, so that no confirm is delayed.
//! - Publish traffic is heavy, because timers must fire as fast as publishers create them. Nacks count as publishes,
//!   because a delayed retry also creates a timer.
//! - Rounds are slow even for small entries, because the disk or the network then dominates the wait.

use std::collections::VecDeque;
use std::time::Duration;

use dwell_machine::Command;
use dwell_machine::limits::{RELEASE_STEP_MAX, RELEASE_STEP_MIN};
use tokio::time::Instant;

use super::pending::{ITEM_WEIGHT, Pending};

/// The period over which publish traffic is measured.
const WINDOW: Duration = Duration::from_millis(100);
/// The maximum total weight of the publishes in one [`WINDOW`] that counts as light traffic.
const LIGHT_WEIGHT_MAX: usize = 250 * ITEM_WEIGHT;
/// The rate that limited ticks must be able to reach at one tick per fastest round, in timers per millisecond.
const TIMERS_PER_MS: u128 = 100;
/// The number of slower rounds over which the estimate of the fastest round grows by a factor of e. The growth lets the
/// estimate follow a disk or network that has become slower.
const AGING_ROUNDS: u32 = 4096;
/// The lower bound of the estimate of the fastest round. An estimate of zero could never grow.
const ROUND_MIN: Duration = Duration::from_micros(500);

/// Chooses the `limit` of each [`dwell_machine::Release`] command from the recent log entries.
#[derive(Default)]
pub(super) struct TickLimit {
    /// The proposal time and total publish weight of each entry in the last [`WINDOW`] that contains a publish.
    published: VecDeque<(Instant, usize)>,
    /// An estimate of the time to commit and apply an entry on an idle node.
    fastest_round: Option<Duration>,
}

impl TickLimit {
    /// Records the commands of an entry that is about to be proposed.
    pub fn record_entry<'a>(&mut self, commands: impl Iterator<Item = &'a Pending>) {
        let now = Instant::now();
        while self.published.front().is_some_and(|(at, _)| *at + WINDOW <= now) {
            self.published.pop_front();
        }
        let weight: usize = commands
            .filter(|pending| matches!(pending.command, Command::Publish(_) | Command::Transact(_) | Command::Nack(_)))
            .map(|pending| pending.weight)
            .sum();
        if weight > 0 {
            self.published.push_back((now, weight));
        }
    }

    /// Records the time from proposing an entry until it was applied.
    pub fn record_round(&mut self, took: Duration) {
        let aged = self.fastest_round.map_or(took, |fastest| fastest + fastest / AGING_ROUNDS);
        self.fastest_round = Some(took.min(aged).max(ROUND_MIN));
    }

    /// Returns the limit for a tick in the last recorded entry, or `None` if the tick keeps its full size.
    pub fn current(&self) -> Option<u32> {
        let weight: usize = self.published.iter().map(|(_, weight)| weight).sum();
        let round = self.fastest_round.filter(|_| (1..=LIGHT_WEIGHT_MAX).contains(&weight))?;
        let limit = (round.as_micros() * TIMERS_PER_MS / 1000).max(RELEASE_STEP_MIN.into());
        u32::try_from(limit).ok().filter(|limit| (*limit as usize) < RELEASE_STEP_MAX)
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{Ack, Publish, PublishMessage};
    use tokio::sync::oneshot;

    use super::super::pending::Batching;
    use super::*;

    const SMALLEST: Option<u32> = Some(RELEASE_STEP_MIN);

    fn publish(messages: usize) -> Command {
        Command::Publish(Publish { messages: vec![PublishMessage::default(); messages], producer: None })
    }

    fn with_round(ms: u64) -> TickLimit {
        let mut limit = TickLimit::default();
        limit.record_round(Duration::from_millis(ms));
        limit
    }

    impl TickLimit {
        fn after(&mut self, command: Command) -> Option<u32> {
            self.record_entry(std::iter::once(&Pending::new(command, Batching::Immediate, oneshot::channel().0)));
            self.current()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ticks_are_limited_only_while_a_client_publishes() {
        let ack = || Command::Ack(Ack { leases: vec![Default::default(); 10], ..Ack::default() });
        let mut limit = with_round(1);
        assert_eq!([ack(), publish(1), ack()].map(|command| limit.after(command)), [None, SMALLEST, SMALLEST]);
        tokio::time::advance(WINDOW).await;
        assert_eq!(limit.after(ack()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn heavy_publish_traffic_keeps_ticks_at_full_size() {
        let mut limit = with_round(1);
        assert_eq!([150, 150, 1].map(|messages| limit.after(publish(messages))), [SMALLEST, None, None]);
        tokio::time::advance(WINDOW).await;
        assert_eq!(limit.after(publish(1)), SMALLEST);
    }

    #[tokio::test(start_paused = true)]
    async fn slower_rounds_get_larger_ticks() {
        assert_eq!([1, 8, 10].map(|ms| with_round(ms).after(publish(1))), [SMALLEST, Some(800), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_slowdown_lifts_the_limit() {
        let mut limit = with_round(0);
        for (rounds, expected) in [(100, SMALLEST), (4 * AGING_ROUNDS, None)] {
            (0..rounds).for_each(|_| limit.record_round(Duration::from_millis(10)));
            assert_eq!(limit.after(publish(1)), expected);
        }
    }
}
