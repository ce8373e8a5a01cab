//! Where the effects of applied entries meet the streams and calls that wait for them.
//!
//! Called in the apply path, so nothing here waits. What a stream does not take is bounded: its events by the
//! credit of its consumers, and the messages in them by [`INLINE_BYTES_MAX`]; beyond that an event carries none,
//! and the stream reads it from the store.

use std::collections::HashSet;
use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::EffectSink;
use dwell_consensus::leadership::Leadership;
use dwell_machine::{CloseReason, Delivery, Effect, Released};
use dwell_shares::{Share, Shares};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::asker::Asker;
use crate::metrics::{HubMetrics, QueueTimes};

/// Most consumers of one stream.
pub const STREAM_CONSUMERS_MAX: usize = 1000;
/// The most credit that they have together.
pub const STREAM_CREDIT_MAX: usize = 100_000;
/// Most bytes of bodies and headers waiting for one stream.
const INLINE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same for a stream whose user has no more room for answers.
const INLINE_BYTES_MIN: usize = 64 * 1024;

/// What a stream is told of one of its consumers.
#[derive(Debug)]
pub enum StreamEvent {
    /// Send this.
    Deliver(Delivery),
    /// The consumer has ended.
    Close(CloseReason),
}

/// The hub's end of a stream.
struct Sink {
    /// With the attachment that it is about.
    events: mpsc::Sender<(u64, StreamEvent)>,
    inline: Mutex<Inline>,
    /// Whose stream it is, and the room for answers of which it takes a share.
    asker: Asker,
    answers: Shares<Asker>,
    ended: CancellationToken,
}

/// Messages that wait for a stream.
#[derive(Default)]
struct Inline {
    bytes: usize,
    /// Room for [`INLINE_BYTES_MAX`], taken when it is needed.
    room: Option<Share<Asker>>,
}

/// The streams and waiting calls of one group on this node.
pub struct Hub {
    /// The stream of each attachment.
    attachments: Mutex<FxHashMap<u64, Arc<Sink>>>,
    waiters: Mutex<FxHashMap<u64, Arc<Notify>>>,
    clock: ClusterClock,
    leads: Mutex<Option<watch::Receiver<Leadership>>>,
    metrics: HubMetrics,
    /// Notified when there may be other users than before.
    users_changed: Arc<Notify>,
    /// Notified when the catalog of namespaces may be another than before.
    catalog_changed: Arc<Notify>,
}

/// A stream's end of the hub; takes its consumers with it when it is dropped.
pub struct Subscription {
    hub: Arc<Hub>,
    sink: Arc<Sink>,
    events: mpsc::Receiver<(u64, StreamEvent)>,
    attachments: HashSet<u64>,
}

impl Hub {
    /// A hub without streams.
    pub fn new(clock: ClusterClock, metrics: HubMetrics) -> Arc<Hub> {
        let (attachments, waiters, leads, users_changed, catalog_changed) = Default::default();
        Arc::new(Hub { attachments, waiters, clock, leads, metrics, users_changed, catalog_changed })
    }

    /// Ends all streams whenever the leadership changes.
    pub fn follow(self: &Arc<Self>, mut leadership: watch::Receiver<Leadership>) {
        *self.leads.lock() = Some(leadership.clone());
        let hub = Arc::clone(self);
        tokio::spawn(async move {
            // Every change, also to leading again: the first entry of a leadership detaches all consumers.
            while leadership.changed().await.is_ok() {
                let mut attachments = hub.attachments.lock();
                attachments.drain().for_each(|(_, sink)| sink.ended.cancel());
                hub.metrics.consumers.set(0);
            }
        });
    }

    /// Notified when there may be other users than before, on every node.
    pub fn users_changed(&self) -> Arc<Notify> {
        self.users_changed.clone()
    }

    /// Notified when the catalog of namespaces may be another than before, on every node. For one waiter.
    pub fn catalog_changed(&self) -> Arc<Notify> {
        self.catalog_changed.clone()
    }

    /// How long each queue's messages take.
    pub fn queue_times(&self) -> QueueTimes {
        self.metrics.queue_times.clone()
    }

    /// Counts how long a message waited that is delivered now. One that was delivered before has not waited since it became
    /// ready.
    pub fn delivered(&self, delivery: &Delivery) {
        if delivery.delivery_count == 0 && delivery.given_back == 0 {
            let waited_ms = self.clock.now_ms().saturating_sub(delivery.ready_at_ms);
            self.metrics.queue_times.delivered(delivery.queue, waited_ms);
        }
    }

    /// Registers a stream, which has no consumers yet.
    pub fn subscribe(self: &Arc<Self>, asker: Asker, answers: Shares<Asker>) -> Subscription {
        // An event for each message that may be on its way, and the end of each consumer.
        let (sender, events) = mpsc::channel(STREAM_CREDIT_MAX + STREAM_CONSUMERS_MAX);
        let (inline, ended) = Default::default();
        let sink = Sink { events: sender, inline, asker, answers, ended };
        self.metrics.streams.inc();
        Subscription { hub: self.clone(), sink: Arc::new(sink), events, attachments: HashSet::new() }
    }

    /// Notified when something is ready in the queue that no consumer took. The caller asks once more after
    /// it has this, and before it waits.
    pub fn waiter(&self, queue: u64) -> Arc<Notify> {
        self.waiters.lock().entry(queue).or_default().clone()
    }

    /// Lets go of a waiter.
    pub fn leave(&self, queue: u64, waiter: Arc<Notify>) {
        let mut waiters = self.waiters.lock();
        drop(waiter);
        if waiters.get(&queue).is_some_and(|waiter| Arc::strong_count(waiter) == 1) {
            waiters.remove(&queue);
        }
    }

    fn deliver(&self, attachment: u64, mut delivery: Delivery) {
        // No stream here: this node is a follower, or the stream broke and its detach is under way.
        let attachments = self.attachments.lock();
        let Some(sink) = attachments.get(&attachment) else { return };
        if let Some(message) = &delivery.message
            && !sink.has_room(message.content.size())
        {
            delivery.message = None;
        }
        sink.send(attachment, StreamEvent::Deliver(delivery));
    }

    fn close(&self, attachment: u64, reason: CloseReason) {
        let mut attachments = self.attachments.lock();
        if let Some(sink) = attachments.remove(&attachment) {
            self.metrics.consumers.set(attachments.len() as i64);
            sink.send(attachment, StreamEvent::Close(reason));
        }
    }
}

impl Sink {
    /// Takes a message of so many bytes in, if there is room for it.
    fn has_room(&self, bytes: usize) -> bool {
        let mut inline = self.inline.lock();
        let after = inline.bytes + bytes;
        if after > INLINE_BYTES_MIN && inline.room.is_none() {
            inline.room = self.answers.take(self.asker.clone(), INLINE_BYTES_MAX);
        }
        let fits = after <= if inline.room.is_some() { INLINE_BYTES_MAX } else { INLINE_BYTES_MIN };
        if fits {
            inline.bytes = after;
        }
        fits
    }

    /// So many bytes have left.
    fn taken(&self, bytes: usize) {
        let mut inline = self.inline.lock();
        inline.bytes -= bytes;
        if inline.bytes == 0 {
            inline.room = None;
        }
    }

    fn send(&self, attachment: u64, event: StreamEvent) {
        if self.events.try_send((attachment, event)).is_err() {
            // More events than credit allows, or gone: its consumers will attach anew, and say what they hold.
            self.ended.cancel();
        }
    }
}

impl EffectSink for Hub {
    fn effects(&self, effects: Vec<Effect>, released: Vec<Released>) {
        let leads = self.leads.lock().as_ref().is_some_and(|leadership| leadership.borrow().is_local);
        for effect in effects {
            match effect {
                Effect::Fired { outcome } if leads => self.metrics.fired(outcome),
                Effect::Fired { .. } => {}
                Effect::Deliver { attachment, delivery, .. } => {
                    if leads {
                        self.delivered(&delivery);
                    }
                    self.deliver(attachment, delivery);
                }
                Effect::CloseConsumer { attachment, reason, .. } => self.close(attachment, reason),
                Effect::UsersChanged => self.users_changed.notify_one(),
                Effect::CatalogChanged => self.catalog_changed.notify_one(),
                Effect::Wake { queue } => {
                    if let Some(waiter) = self.waiters.lock().get(&queue) {
                        waiter.notify_one();
                    }
                }
            }
        }
        if leads && !released.is_empty() {
            let now_ms = self.clock.now_ms();
            for Released { due_ms, .. } in &released {
                self.metrics.release_lateness.observe(now_ms.saturating_sub(*due_ms) as f64 / 1000.0);
            }
            self.metrics.queue_times.released(&released, now_ms);
        }
    }

    fn replaced(&self) {
        self.users_changed.notify_one();
        self.catalog_changed.notify_one();
    }
}

impl Subscription {
    /// Takes in a consumer, before its attach command is proposed.
    pub fn add(&mut self, attachment: u64) {
        self.attachments.insert(attachment);
        let mut attachments = self.hub.attachments.lock();
        attachments.insert(attachment, self.sink.clone());
        self.hub.metrics.consumers.set(attachments.len() as i64);
    }

    /// Lets go of a consumer.
    pub fn remove(&mut self, attachment: u64) {
        self.attachments.remove(&attachment);
        let mut attachments = self.hub.attachments.lock();
        attachments.remove(&attachment);
        self.hub.metrics.consumers.set(attachments.len() as i64);
    }

    /// Waits for events and takes up to `limit` of them, each with the attachment that it is about. Empty: the stream is
    /// to end, since this node does not lead any more.
    pub async fn next(&mut self, limit: usize) -> Vec<(u64, StreamEvent)> {
        let mut events = Vec::new();
        tokio::select! {
            biased;
            () = self.sink.ended.cancelled() => return events,
            _ = self.events.recv_many(&mut events, limit) => {}
        }
        let messages = events.iter().filter_map(|(_, event)| match event {
            StreamEvent::Deliver(delivery) => delivery.message.as_ref(),
            StreamEvent::Close(_) => None,
        });
        let bytes: usize = messages.map(|message| message.content.size()).sum();
        if bytes > 0 {
            self.sink.taken(bytes);
        }
        events
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for attachment in std::mem::take(&mut self.attachments) {
            self.remove(attachment);
        }
        self.hub.metrics.streams.dec();
    }
}

#[cfg(test)]
mod tests {
    use dwell_consensus::clock::{ClockMetrics, SystemClock};
    use dwell_machine::MessageRecord;
    use prometheus::Registry;

    use super::*;

    #[tokio::test]
    async fn messages_that_are_all_headers_wait_for_a_stream_only_up_to_its_bound() {
        const HEADER_BYTES: usize = 60_000;
        const MESSAGES: usize = 2 * INLINE_BYTES_MAX / HEADER_BYTES;
        let registry = Registry::new();
        let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
        let hub = Hub::new(clock, HubMetrics::register(&registry).unwrap());
        let mut subscription = hub.subscribe(Asker::at(None), Shares::new(usize::MAX));
        subscription.add(1);
        let mut message = MessageRecord::default();
        message.content.headers.insert("h".into(), "x".repeat(HEADER_BYTES));
        let message = Arc::new(message);
        for sequence in 0..MESSAGES as u64 {
            let message = Some(message.clone());
            let (token, delivery_count, given_back, ready_at_ms, deadline_ms) = Default::default();
            let delivery =
                Delivery { queue: 1, sequence, token, delivery_count, given_back, ready_at_ms, deadline_ms, message };
            hub.deliver(1, delivery);
        }
        let events = subscription.next(MESSAGES).await;
        let is_held =
            |event: &&(u64, StreamEvent)| matches!(&event.1, StreamEvent::Deliver(it) if it.message.is_some());
        assert_eq!((events.len(), events.iter().filter(is_held).count()), (MESSAGES, INLINE_BYTES_MAX / HEADER_BYTES));
    }
}
