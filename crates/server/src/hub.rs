//! Where the effects of applied entries meet the streams and calls that wait for them.
//!
//! Called in the apply path, so nothing here waits. What a stream does not take is bounded: its events by the
//! credit of its consumers, and the messages in them by [`INLINE_BYTES_MAX`] and the delivery memory; beyond that an event carries none,
//! and the stream reads it from the store.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::EffectSink;
use dwell_consensus::leadership::Leadership;
use dwell_flow::{Flow, Reservation};
use dwell_machine::{CloseReason, Delivery, Effect, Released};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::metrics::{HubMetrics, QueueTimes};

/// Most consumers of one stream.
pub const STREAM_CONSUMERS_MAX: usize = 1000;
/// The most credit that they have together.
pub const STREAM_CREDIT_MAX: usize = 100_000;
/// Most bytes of bodies and headers waiting for one stream.
const INLINE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What a stream is told of one of its consumers.
#[derive(Debug)]
pub enum StreamEvent {
    /// Send this.
    Deliver(Delivery),
    /// The consumer has ended.
    Close(CloseReason),
}

impl StreamEvent {
    /// Drops the cached message, which can be read from the store again.
    pub fn release_message(&mut self) {
        if let StreamEvent::Deliver(delivery) = self {
            delivery.message = None;
        }
    }

    fn message_bytes(&self) -> usize {
        match self {
            StreamEvent::Deliver(Delivery { message: Some(message), .. }) => message.content.size(),
            _ => 0,
        }
    }
}

/// The hub's end of a stream.
struct Sink {
    /// With the attachment that it is about.
    events: mpsc::Sender<(u64, StreamEvent)>,
    inline: Mutex<Inline>,
    flow: Flow,
    ended: CancellationToken,
}

/// Messages that wait for a stream.
#[derive(Default)]
struct Inline {
    bytes: usize,
    reservation: Reservation,
    /// Set while the stream cannot send: new events then carry no messages.
    is_disabled: bool,
}

/// The signals for the receive calls that wait on one queue.
#[derive(Default)]
struct QueueSignals {
    ready: Notify,
    changed: watch::Sender<()>,
}

/// The registration of a waiting receive call, removed on drop.
pub struct Waiter<'a> {
    hub: &'a Hub,
    queue: u64,
    signals: Arc<QueueSignals>,
    /// `None` only during drop.
    changed: Option<watch::Receiver<()>>,
}

/// The streams and waiting calls of one group on this node.
pub struct Hub {
    /// The stream of each attachment.
    attachments: Mutex<FxHashMap<u64, Arc<Sink>>>,
    waiters: Mutex<FxHashMap<u64, Arc<QueueSignals>>>,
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
    /// Events that were received but not handled yet.
    backlog: VecDeque<(u64, StreamEvent)>,
    /// The part of [`Inline::bytes`] that is released when the backlog is empty.
    backlog_bytes: usize,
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
    pub fn subscribe(self: &Arc<Self>, flow: Flow) -> Subscription {
        // An event for each message that may be on its way, and the end of each consumer.
        let (sender, events) = mpsc::channel(STREAM_CREDIT_MAX + STREAM_CONSUMERS_MAX);
        let (inline, ended) = Default::default();
        let sink = Sink { events: sender, inline, flow, ended };
        self.metrics.streams.inc();
        let (backlog, backlog_bytes, attachments) = Default::default();
        Subscription { hub: self.clone(), sink: Arc::new(sink), events, backlog, backlog_bytes, attachments }
    }

    /// Registers a receive call. The caller must check the queue again before it waits.
    pub fn waiter(&self, queue: u64) -> Waiter<'_> {
        let mut waiters = self.waiters.lock();
        let signals = waiters.entry(queue).or_default().clone();
        Waiter { hub: self, queue, changed: Some(signals.changed.subscribe()), signals }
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
        let fits =
            !inline.is_disabled && after <= INLINE_BYTES_MAX && self.flow.try_grow(&mut inline.reservation, after);
        if fits {
            inline.bytes = after;
        }
        fits
    }

    /// Releases `bytes` of cached messages, and sets whether new ones are refused.
    fn release(&self, bytes: usize, is_disabled: bool) {
        let mut inline = self.inline.lock();
        inline.is_disabled = is_disabled;
        inline.bytes -= bytes;
        if inline.bytes == 0 {
            inline.reservation = Reservation::default();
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
                        waiter.ready.notify_one();
                    }
                }
                Effect::QueueChanged { queue } => {
                    if let Some(waiter) = self.waiters.lock().get(&queue) {
                        waiter.changed.send_replace(());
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

    /// Waits until [`Self::pop`] has events, receiving up to `limit`. Returns false if the stream must end because the leadership
    /// changed. With a `limit` of 0 it waits only for that. Cancel safe.
    pub async fn wait(&mut self, limit: usize) -> bool {
        if limit > 0 {
            if !self.backlog.is_empty() {
                return !self.sink.ended.is_cancelled();
            }
            self.sink.release(std::mem::take(&mut self.backlog_bytes), false);
            self.backlog = VecDeque::new();
        }
        let mut events = Vec::new();
        tokio::select! {
            biased;
            () = self.sink.ended.cancelled() => return false,
            _ = self.events.recv_many(&mut events, limit), if limit > 0 => {}
        }
        self.backlog_bytes = events.iter().map(|(_, event)| event.message_bytes()).sum();
        self.backlog = events.into();
        true
    }

    /// Takes the next received event, with its attachment.
    pub fn pop(&mut self) -> Option<(u64, StreamEvent)> {
        self.backlog.pop_front()
    }

    /// Makes `event` the next one.
    pub fn push_front(&mut self, attachment: u64, event: StreamEvent) {
        self.backlog.push_front((attachment, event));
    }

    /// Drops all cached messages, and caches no more until the backlog is empty.
    pub fn release_messages(&mut self) {
        if std::mem::replace(&mut self.sink.inline.lock().is_disabled, true) {
            return;
        }
        while let Ok((attachment, event)) = self.events.try_recv() {
            self.backlog_bytes += event.message_bytes();
            self.backlog.push_back((attachment, event));
        }
        self.backlog.iter_mut().for_each(|(_, event)| event.release_message());
        self.sink.release(std::mem::take(&mut self.backlog_bytes), true);
    }
}

impl Waiter<'_> {
    /// Waits until a message may be ready (returns false), or until the queue is deleted or its idle TTL changes (returns true).
    pub async fn wait(&mut self) -> bool {
        let Some(changed) = &mut self.changed else { return true };
        tokio::select! {
            biased;
            _ = changed.changed() => true,
            () = self.signals.ready.notified() => false,
        }
    }

    /// Wakes another call, because a queue wakes only one even if several messages are ready.
    pub fn wake_next(&self) {
        self.signals.ready.notify_one();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.hub.waiters.lock();
        self.changed = None;
        if self.signals.changed.is_closed() {
            waiters.remove(&self.queue);
        }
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
        let memory = dwell_flow::DeliveryMemory::new(1 << 30, 0);
        let mut subscription = hub.subscribe(memory.flow(()));
        subscription.add(1);
        let mut message = MessageRecord::default();
        message.content.headers.insert("h".into(), "x".repeat(HEADER_BYTES));
        let message = Arc::new(message);
        for sequence in 0..MESSAGES as u64 {
            let message = Some(message.clone());
            let (token, delivery_count, given_back, ready_at_ms, deadline_ms, bytes) = Default::default();
            let delivery = Delivery {
                queue: 1,
                sequence,
                token,
                delivery_count,
                given_back,
                ready_at_ms,
                deadline_ms,
                bytes,
                message,
            };
            hub.deliver(1, delivery);
        }
        assert!(subscription.wait(MESSAGES).await);
        let cached = |it: &Subscription| it.backlog.iter().filter(|(_, event)| event.message_bytes() > 0).count();
        assert_eq!(cached(&subscription), INLINE_BYTES_MAX / HEADER_BYTES);
        assert!(memory.used_bytes() > INLINE_BYTES_MAX - 2 * HEADER_BYTES);
        subscription.release_messages();
        assert_eq!((subscription.backlog.len(), cached(&subscription), memory.used_bytes()), (MESSAGES, 0, 0));
    }
}
