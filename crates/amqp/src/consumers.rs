//! The consumers of a channel, and how much each may hold.
//!
//! A client may ask for messages without limit, and not read them. So a consumer's credit is what its client has not settled, and some
//! more that are on their way to it: fewer, the larger they are.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::task::{Context, Poll};

use dwell_client::{Consumer, Delivery, Error};
use futures::StreamExt;

/// The most that a consumer of the API may hold.
pub const CREDIT_MAX: u32 = 10_000;
/// So many messages are on their way to a client at most.
const AHEAD_MAX: usize = 256;
/// So many at least, however large they are.
const AHEAD_MIN: usize = 2;
/// So many bytes of them, but for that, by the largest one so far.
const AHEAD_BYTES: usize = 4 * 1024 * 1024;
/// So many before one has come. Then as many more as have.
const AHEAD_FIRST: usize = 16;

/// What a consumer brings.
#[derive(Debug)]
pub enum Arrival {
    /// A message for the client.
    Delivery(u64, Delivery),
    /// A message that came after the client had cancelled.
    TooLate(Delivery),
    /// Nothing more will come of the consumer with this tag, and why; none: it was cancelled.
    Ended(Option<(String, Error)>),
}

/// A consumer of the channel.
#[derive(Debug)]
struct Consuming {
    /// By which the client knows it.
    tag: String,
    consumer: Consumer,
    /// Its messages are settled as soon as they are sent.
    no_ack: bool,
    /// Cancelled, but the client has messages of it.
    is_leaving: bool,
    window: Window,
}

/// How much a consumer may hold.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// The most that the client wants.
    prefetch: u32,
    /// What the cluster was told.
    credit: u32,
    /// How many the client has.
    unsettled: u32,
    /// How many have come, and the largest of their bodies, in bytes.
    seen: usize,
    largest: usize,
}

/// The consumers of one channel, by their numbers.
#[derive(Debug, Default)]
pub struct Consumers {
    all: BTreeMap<u64, Consuming>,
    last_number: u64,
    /// The one that brought something last: the next ones come first.
    served: u64,
}

/// What a client asks for, of which 0 is without limit.
pub fn limit(prefetch: u16) -> u32 {
    if prefetch == 0 { CREDIT_MAX } else { u32::from(prefetch).min(CREDIT_MAX) }
}

impl Window {
    /// Of a client that wants to hold so many, on a channel that may hold so many now.
    pub fn new(prefetch: u32, channel_limit: u32) -> Window {
        let mut window = Window { prefetch, credit: 0, unsettled: 0, seen: 0, largest: 0 };
        window.credit = window.wanted(channel_limit).max(1);
        window
    }

    /// What the consumer is to be opened with.
    pub fn credit(&self) -> u32 {
        self.credit
    }

    fn ahead(&self) -> u32 {
        let fitting = (AHEAD_BYTES / self.largest.max(1)).clamp(AHEAD_MIN, AHEAD_MAX);
        fitting.min(AHEAD_FIRST + self.seen) as u32
    }

    fn wanted(&self, limit: u32) -> u32 {
        self.prefetch.min(limit).min(self.unsettled + self.ahead())
    }

    /// The credit that is to be from now on, if it is worth telling.
    fn change(&mut self, limit: u32) -> Option<u32> {
        let wanted = self.wanted(limit);
        let left = self.credit.saturating_sub(self.unsettled);
        let is_short = wanted > self.credit && left <= self.ahead() / 2;
        let is_too_much = self.credit > self.prefetch.min(limit) || left > 2 * self.ahead();
        (is_short || is_too_much).then(|| {
            self.credit = wanted;
            wanted
        })
    }
}

impl Consumers {
    /// True if the client has one of this tag.
    pub fn has(&self, tag: &str) -> bool {
        self.find(tag).is_some()
    }

    fn find(&self, tag: &str) -> Option<u64> {
        let mut found = self.all.iter().filter(|(_, consuming)| !consuming.is_leaving && consuming.tag == tag);
        found.next().map(|(number, _)| *number)
    }

    /// One that has been opened.
    pub fn add(&mut self, tag: String, no_ack: bool, window: Window, consumer: Consumer) {
        self.last_number += 1;
        self.all.insert(self.last_number, Consuming { tag, consumer, no_ack, is_leaving: false, window });
    }

    /// What comes next.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        let next_ones = (Bound::Excluded(self.served), Bound::Unbounded);
        let others = (Bound::Unbounded, Bound::Included(self.served));
        self.poll_ranges(&[next_ones, others], context)
    }

    /// Polls only the consumer with this number.
    pub fn poll_one(&mut self, number: u64, context: &mut Context<'_>) -> Poll<Arrival> {
        self.poll_ranges(&[(Bound::Included(number), Bound::Included(number))], context)
    }

    fn poll_ranges(&mut self, ranges: &[(Bound<u64>, Bound<u64>)], context: &mut Context<'_>) -> Poll<Arrival> {
        for &range in ranges {
            for (number, consuming) in self.all.range_mut(range) {
                let Poll::Ready(arrived) = consuming.consumer.poll_next_unpin(context) else { continue };
                let number = *number;
                let arrival = match arrived {
                    Some(Ok(delivery)) if consuming.is_leaving => Arrival::TooLate(delivery),
                    // The client has cancelled it, and need not hear of it again.
                    _ if consuming.is_leaving => Arrival::Ended(None),
                    Some(Ok(delivery)) => Arrival::Delivery(number, delivery),
                    Some(Err(error)) => Arrival::Ended(Some((std::mem::take(&mut consuming.tag), error))),
                    None => Arrival::Ended(Some((std::mem::take(&mut consuming.tag), Error::Closed))),
                };
                self.served = number;
                if matches!(arrival, Arrival::Ended(_)) {
                    self.all.remove(&number);
                }
                return Poll::Ready(arrival);
            }
        }
        Poll::Pending
    }

    /// True if the client does not settle what this one brings.
    pub fn is_without_acks(&self, number: u64) -> bool {
        self.all.get(&number).is_some_and(|consuming| consuming.no_ack)
    }

    /// A message with a body of so many bytes goes to the client: by this tag.
    pub fn send(&mut self, number: u64, bytes: usize) -> Option<String> {
        let consuming = self.all.get_mut(&number)?;
        let window = &mut consuming.window;
        window.seen += 1;
        window.largest = window.largest.max(bytes);
        window.unsettled += u32::from(!consuming.no_ack);
        Some(consuming.tag.clone())
    }

    /// The client has settled one. Answers a consumer that is to be closed: it was cancelled, and this was its last one.
    pub fn settled(&mut self, number: u64) -> Option<Consumer> {
        let consuming = self.all.get_mut(&number)?;
        consuming.window.unsettled = consuming.window.unsettled.saturating_sub(1);
        if !consuming.is_leaving || consuming.window.unsettled > 0 {
            return None;
        }
        self.all.remove(&number).map(|consuming| consuming.consumer)
    }

    /// Tells the cluster what each may hold from now on, where that is another number, on a channel that may hold so many, and holds
    /// so many. Once it is full, none is to lease what others could have.
    pub async fn adjust(&mut self, channel_limit: u32, held: usize) {
        let with_acks = self.all.values().filter(|consuming| !consuming.no_ack && !consuming.is_leaving).count();
        let is_full = with_acks > 1 && held >= channel_limit as usize;
        for consuming in self.all.values_mut().filter(|consuming| !consuming.is_leaving) {
            let limit = match consuming.no_ack {
                true => CREDIT_MAX,
                false if is_full => consuming.window.unsettled,
                false => channel_limit,
            };
            if let Some(credit) = consuming.window.change(limit) {
                // One that has ended tells so by itself.
                let _ = consuming.consumer.set_credit(credit).await;
            }
        }
    }

    /// Has a consumer lease nothing more, and make way for others. Answers its number.
    pub async fn stop(&mut self, tag: &str) -> Option<u64> {
        let number = self.find(tag)?;
        let consuming = self.all.get_mut(&number)?;
        // Keeps `adjust` from granting credit again.
        (consuming.window.prefetch, consuming.window.credit) = (0, 0);
        // One that has ended tells so by itself.
        let _ = consuming.consumer.cancel().await;
        Some(number)
    }

    /// The client gets no more of a consumer. What it has of it, it may settle still. Answers one that is to be closed.
    pub fn leave(&mut self, number: u64) -> Option<Consumer> {
        let consuming = self.all.get_mut(&number)?;
        consuming.is_leaving = true;
        if consuming.window.unsettled > 0 {
            return None;
        }
        self.all.remove(&number).map(|consuming| consuming.consumer)
    }

    /// All of them, to be closed.
    pub fn into_all(self) -> impl Iterator<Item = Consumer> {
        self.all.into_values().map(|consuming| consuming.consumer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_without_a_limit_is_sent_more_when_it_is_seen_how_small_they_are() {
        let mut window = Window::new(limit(0), CREDIT_MAX);
        assert_eq!(window.credit(), 16);
        (window.seen, window.largest) = (16, 1024);
        assert_eq!(window.change(CREDIT_MAX), Some(32), "twice as many after as many");
        assert_eq!(window.change(CREDIT_MAX), None);
        (window.seen, window.unsettled) = (1000, 600);
        assert_eq!(window.change(CREDIT_MAX), Some(856));
        window.unsettled = 650;
        assert_eq!(window.change(CREDIT_MAX), None, "enough is on the way");
        assert_eq!(window.change(10), Some(10), "the channel has a limit now");
        let mut window =
            Window { credit: 256, seen: 1000, largest: 16 * 1024 * 1024, ..Window::new(limit(0), CREDIT_MAX) };
        assert_eq!(window.change(CREDIT_MAX), Some(2), "a large one has come");
    }

    #[test]
    fn a_limit_of_the_channel_that_is_raised_lets_more_come() {
        let mut window = Window::new(limit(0), 8);
        (window.unsettled, window.seen) = (8, 8);
        assert_eq!((window.credit(), window.change(8), window.change(9)), (8, None, Some(9)));
    }

    #[test]
    fn a_client_with_a_limit_is_never_sent_more() {
        let mut window = Window::new(limit(5), CREDIT_MAX);
        assert_eq!(window.credit(), 5);
        (window.seen, window.unsettled) = (5, 5);
        assert_eq!(window.change(CREDIT_MAX), None);
    }
}
