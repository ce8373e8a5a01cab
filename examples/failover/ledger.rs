//! Records what happens to each message. All times count from the Unix epoch, on the clock that the servers also use.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use parking_lot::Mutex;

/// Messages that are due within this time of the kill wait for the new leader, so their lateness is left out.
const FAILOVER: Duration = Duration::from_secs(1);

pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// All messages, indexed by their number.
#[derive(Default)]
pub struct Ledger {
    messages: Mutex<Vec<Message>>,
}

#[derive(Default)]
struct Message {
    due: Duration,
    confirmed_at: Option<Duration>,
    recalled: bool,
    deliveries: Vec<Delivery>,
    /// The token of the first delivery whose acknowledgement was confirmed.
    acknowledged: Option<u64>,
}

struct Delivery {
    /// The lease token, which is higher for each new lease.
    token: u64,
    at: Duration,
}

/// The results of a run. Counts are numbers of messages.
#[derive(Debug, Default)]
pub struct Totals {
    pub sent: usize,
    pub confirmed: usize,
    pub recalled: usize,
    /// Confirmed and not recalled.
    pub expected: usize,
    /// Expected, but never delivered.
    pub lost: usize,
    pub early: usize,
    pub delivered_despite_recall: usize,
    pub delivered_despite_acknowledgement: usize,
    /// Delivered more than once, or without a confirmed acknowledgement.
    pub interrupted: usize,
    pub redelivered: usize,
    pub lateness_p99: Duration,
    pub confirm_gap_max: Duration,
}

impl Ledger {
    /// Adds a message, and returns its number.
    pub fn sent(&self, due: Duration) -> usize {
        let mut messages = self.messages.lock();
        messages.push(Message { due, ..Message::default() });
        messages.len() - 1
    }

    pub fn confirmed(&self, number: usize, at: Duration) {
        self.messages.lock()[number].confirmed_at = Some(at);
    }

    pub fn recalled(&self, number: usize) {
        self.messages.lock()[number].recalled = true;
    }

    pub fn delivered(&self, number: usize, token: u64, at: Duration) -> anyhow::Result<()> {
        let mut messages = self.messages.lock();
        let message =
            messages.get_mut(number).with_context(|| format!("message {number} arrived but was never sent"))?;
        message.deliveries.push(Delivery { token, at });
        Ok(())
    }

    pub fn acknowledged(&self, number: usize, token: u64) {
        self.messages.lock()[number].acknowledged.get_or_insert(token);
    }

    /// Evaluates the run, in which the leader was killed at `killed_at`.
    pub fn totals(&self, killed_at: Duration) -> Totals {
        let messages = self.messages.lock();
        let count = |condition: fn(&Message) -> bool| messages.iter().filter(|message| condition(message)).count();
        Totals {
            sent: messages.len(),
            confirmed: count(|message| message.confirmed_at.is_some()),
            recalled: count(|message| message.recalled),
            expected: count(Message::is_expected),
            lost: count(|message| message.is_expected() && message.deliveries.is_empty()),
            early: count(|message| message.deliveries.iter().any(|delivery| delivery.at < message.due)),
            delivered_despite_recall: count(|message| message.recalled && !message.deliveries.is_empty()),
            delivered_despite_acknowledgement: count(Message::was_leased_after_acknowledgement),
            interrupted: count(|message| message.deliveries.len() > usize::from(message.acknowledged.is_some())),
            redelivered: count(|message| message.deliveries.len() > 1),
            lateness_p99: lateness_p99(&messages, killed_at),
            confirm_gap_max: confirm_gap_max(&messages),
        }
    }
}

impl Message {
    fn is_expected(&self) -> bool {
        self.confirmed_at.is_some() && !self.recalled
    }

    fn was_leased_after_acknowledgement(&self) -> bool {
        self.acknowledged.is_some_and(|token| self.deliveries.iter().any(|delivery| delivery.token > token))
    }
}

/// Returns the 99th percentile of the time from the requested due time to the first delivery.
fn lateness_p99(messages: &[Message], killed_at: Duration) -> Duration {
    let measured = messages.iter().filter(|message| !(killed_at..killed_at + FAILOVER).contains(&message.due));
    let mut lateness: Vec<Duration> =
        measured.filter_map(|message| Some(message.deliveries.first()?.at.saturating_sub(message.due))).collect();
    lateness.sort_unstable();
    let rank = (lateness.len() * 99).div_ceil(100);
    lateness.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

fn confirm_gap_max(messages: &[Message]) -> Duration {
    let mut confirms: Vec<Duration> = messages.iter().filter_map(|message| message.confirmed_at).collect();
    confirms.sort_unstable();
    confirms.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
