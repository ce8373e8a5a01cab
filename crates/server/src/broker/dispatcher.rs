//! Routes deliveries and other events from the state machine to consume streams and long polls.
//!
//! The dispatcher runs while log entries are being applied, so it cannot wait for a slow stream. Even so, each stream's
//! backlog is bounded: a stream ends if its event channel overflows, while [`INLINE_BYTES_MAX`] and the delivery memory
//! pool limit the size of the messages attached to events. If a message does not fit, the event is queued without it,
//! and the stream later reads the message from the state store.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::EffectSink;
use dwell_consensus::raft::leadership::Leadership;
use dwell_machine::limits::CONSUMER_LEASES_MAX;
use dwell_machine::{CloseReason, Delivery, Effect, Lease, PullStatus, Released, RevokeReason};
use dwell_pools::{Flow, Reservation};
use dwell_proto::limits::{STREAM_CONSUMERS_MAX, STREAM_CREDIT_MAX};
use dwell_transport::LogThrottle;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::push::changes::PushChanges;
use crate::telemetry::metrics::{DispatcherMetrics, QueueLatency};

/// The maximum total size of the bodies and headers cached for one stream.
const INLINE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum number of waiting events that a stream inspects.
const LOOKAHEAD_MAX: usize = 4096;

/// An event for one of a stream's consumers.
#[derive(Debug)]
pub enum StreamEvent {
    /// A delivery to send to the consumer.
    Deliver(Delivery),
    /// The consumer lost a lease that it had not settled.
    Revoked(Lease, RevokeReason),
    /// The consumer entered or left on-demand mode.
    FlowChanged { on_demand: bool },
    /// The state of a consumer that a coordinator pulls messages for.
    Pulled(PullStatus),
    /// Such a consumer's queue has a message again.
    Ready,
    /// The consumer was closed.
    Close(CloseReason),
}

impl StreamEvent {
    /// Drops the cached message. It can be reloaded from the store if needed.
    pub fn release_message(&mut self) {
        if let StreamEvent::Deliver(delivery) = self {
            delivery.message = None;
        }
    }

    fn message_bytes(&self) -> usize {
        match self {
            StreamEvent::Deliver(Delivery { message: Some(message), .. }) => message.size(),
            _ => 0,
        }
    }
}

/// The sending half of a consume stream's event channel, held by the dispatcher.
struct Sink {
    /// Sends events to the stream. Each event is tagged with an attachment ID, which identifies the consumer.
    events: mpsc::Sender<(u64, StreamEvent)>,
    inline: Mutex<Inline>,
    flow: Flow,
    ended: CancellationToken,
}

/// The memory used by messages that are cached in a stream's pending events.
#[derive(Default)]
struct Inline {
    bytes: usize,
    reservation: Reservation,
    /// Whether message caching is disabled because the stream cannot currently send to its client.
    is_disabled: bool,
}

/// The signals that wake long-polling `Receive` calls that are waiting on a queue.
#[derive(Default)]
struct QueueSignals {
    ready: Notify,
    changed: watch::Sender<()>,
}

/// A guard that keeps a long-polling `Receive` request registered for wakeups until the guard is dropped.
pub struct Waiter<'a> {
    dispatcher: &'a Dispatcher,
    queue: u64,
    signals: Arc<QueueSignals>,
    /// The receiver for change notifications. It is `None` only while the waiter is being dropped.
    changed: Option<watch::Receiver<()>>,
    /// Whether to wake another call on drop. Without this, a call that is cancelled after a wakeup would leave the
    /// others waiting.
    wakes_next: bool,
}

/// Routes the events of one Raft group to the consume streams and long-polling calls on this node.
pub struct Dispatcher {
    /// The stream of each attached consumer, keyed by attachment ID.
    attachments: Mutex<FxHashMap<u64, Arc<Sink>>>,
    waiters: Mutex<FxHashMap<u64, Arc<QueueSignals>>>,
    /// The pulled consumers that have found nothing to take, as queue ID and attachment ID.
    starved: Mutex<BTreeSet<(u64, u64)>>,
    clock: ClusterClock,
    leads: Mutex<Option<watch::Receiver<Leadership>>>,
    metrics: DispatcherMetrics,
    /// Notified when user accounts may have changed.
    users_changed: Arc<Notify>,
    /// A signal that fires when the namespace catalog may have changed.
    catalog_changed: Arc<Notify>,
    push_changes: PushChanges,
    /// Notified when a user has declared a schedule or set a push URL.
    work_declared: Arc<Notify>,
    unroutable: LogThrottle,
}

/// A subscription through which a consume stream receives events from the dispatcher. Dropping the subscription
/// unregisters the stream's consumers.
pub struct Subscription {
    dispatcher: Arc<Dispatcher>,
    sink: Arc<Sink>,
    events: mpsc::Receiver<(u64, StreamEvent)>,
    /// Events that were received but not handled yet.
    backlog: VecDeque<(u64, StreamEvent)>,
    /// The size of the messages cached in `backlog`. It is subtracted from [`Inline::bytes`] once the backlog is empty.
    backlog_bytes: usize,
    attachments: HashSet<u64>,
}

impl Dispatcher {
    /// Creates a dispatcher with no streams.
    pub fn new(clock: ClusterClock, metrics: DispatcherMetrics) -> Arc<Dispatcher> {
        let attachments = Default::default();
        let waiters = Default::default();
        let leads = Default::default();
        let users_changed = Default::default();
        let catalog_changed = Default::default();
        let push_changes = Default::default();
        let unroutable = Default::default();
        Arc::new(Dispatcher {
            attachments,
            waiters,
            starved: Mutex::default(),
            clock,
            leads,
            metrics,
            users_changed,
            catalog_changed,
            push_changes,
            work_declared: Arc::default(),
            unroutable,
        })
    }

    fn warn_unroutable(&self, exchange: &str, routing_key: &str) {
        if let Some(times) = self.unroutable.should_log() {
            tracing::warn!(
                exchange,
                routing_key,
                times,
                "a delayed message is due but matches no queue; it is retained until a binding matches it"
            );
        }
    }

    /// Closes all consume streams whenever Raft leadership changes.
    pub fn follow(self: &Arc<Self>, mut leadership: watch::Receiver<Leadership>) {
        *self.leads.lock() = Some(leadership.clone());
        let dispatcher = Arc::clone(self);
        tokio::spawn(async move {
            // Close the streams even if this node is reelected, because the first log entry of a new term detaches all
            // consumers.
            while leadership.changed().await.is_ok() {
                let mut attachments = dispatcher.attachments.lock();
                attachments.drain().for_each(|(_, sink)| sink.ended.cancel());
            }
        });
    }

    /// Returns a signal that fires whenever the user list may have changed. It fires on followers as well as on the
    /// leader.
    pub fn users_changed(&self) -> Arc<Notify> {
        self.users_changed.clone()
    }

    /// Returns a signal that fires when a user has declared a schedule or set a push URL. It supports only one waiter.
    pub fn work_declared(&self) -> Arc<Notify> {
        self.work_declared.clone()
    }

    /// Returns a signal that fires when the namespace catalog may have changed. The signal fires on both leaders and
    /// followers, and supports only one waiter.
    pub fn catalog_changed(&self) -> Arc<Notify> {
        self.catalog_changed.clone()
    }

    /// Returns the changes to push queues.
    pub fn push_changes(&self) -> &PushChanges {
        &self.push_changes
    }

    /// Returns the per-queue latency metrics.
    pub fn queue_latency(&self) -> QueueLatency {
        self.metrics.queue_latency.clone()
    }

    /// Records how long a message waited between becoming ready and being delivered. Redeliveries are not recorded,
    /// because the time would include earlier delivery attempts.
    pub fn delivered(&self, delivery: &Delivery) {
        if delivery.delivery_count == 0 && delivery.requeued == 0 {
            let waited_ms = self.clock.now_ms().saturating_sub(delivery.due_at_ms);
            self.metrics.queue_latency.delivered(delivery.queue, waited_ms);
        }
    }

    /// Registers a new consume stream. Consumers are added to it later.
    pub fn subscribe(self: &Arc<Self>, flow: Flow) -> Subscription {
        // The channel has room for a delivery and a revocation per unit of credit, and one close event per consumer. A
        // consumer with extra credit may also need all its deliveries resent when it resumes.
        let (sender, events) =
            mpsc::channel(2 * STREAM_CREDIT_MAX + CONSUMER_LEASES_MAX as usize + STREAM_CONSUMERS_MAX);
        let inline = Default::default();
        let ended = Default::default();
        let sink = Sink { events: sender, inline, flow, ended };
        self.metrics.streams.inc();
        let backlog = Default::default();
        let backlog_bytes = Default::default();
        let attachments = Default::default();
        Subscription { dispatcher: self.clone(), sink: Arc::new(sink), events, backlog, backlog_bytes, attachments }
    }

    /// Registers a long-polling `Receive` request. To avoid a missed wakeup, the caller must check the queue again
    /// before waiting.
    pub fn waiter(&self, queue: u64) -> Waiter<'_> {
        let mut waiters = self.waiters.lock();
        let signals = waiters.entry(queue).or_default().clone();
        Waiter { dispatcher: self, queue, changed: Some(signals.changed.subscribe()), signals, wakes_next: false }
    }

    fn deliver(&self, attachment: u64, mut delivery: Delivery) {
        // The consumer may have no local stream, either because this node is a follower or because the stream failed
        // and the consumer is still being detached.
        let attachments = self.attachments.lock();
        let Some(sink) = attachments.get(&attachment) else { return };
        if let Some(message) = &delivery.message
            && !sink.try_reserve(message.size())
        {
            delivery.message = None;
        }
        sink.send(attachment, StreamEvent::Deliver(delivery));
    }

    fn notify(&self, attachment: u64, event: StreamEvent) {
        if let Some(sink) = self.attachments.lock().get(&attachment) {
            sink.send(attachment, event);
        }
    }

    fn report_pull(&self, attachment: u64, status: PullStatus) {
        let attachments = self.attachments.lock();
        let Some(sink) = attachments.get(&attachment) else { return };
        sink.send(attachment, StreamEvent::Pulled(status));

        let mut starved = self.starved.lock();
        if !status.has_ready {
            starved.insert((status.queue, attachment));
        }
        if starved.len() > 2 * attachments.len() {
            starved.retain(|(_, attachment)| attachments.contains_key(attachment));
        }
    }

    fn wake(&self, queue: u64) {
        if let Some(waiter) = self.waiters.lock().get(&queue) {
            waiter.ready.notify_one();
        }
        // Only their coordinators know which of these consumers have credit, so all are told.
        let starved: Vec<_> = self.starved.lock().extract_if((queue, 0)..=(queue, u64::MAX), |_| true).collect();
        starved.into_iter().for_each(|(_, attachment)| self.notify(attachment, StreamEvent::Ready));
    }

    fn close(&self, attachment: u64, reason: CloseReason) {
        let mut attachments = self.attachments.lock();
        if let Some(sink) = attachments.remove(&attachment) {
            sink.send(attachment, StreamEvent::Close(reason));
        }
    }
}

impl Sink {
    /// Reserves `bytes` of memory for caching a message. Returns false if the message cannot be cached.
    fn try_reserve(&self, bytes: usize) -> bool {
        let mut inline = self.inline.lock();
        let after = inline.bytes + bytes;
        let fits =
            !inline.is_disabled && after <= INLINE_BYTES_MAX && self.flow.try_grow(&mut inline.reservation, after);
        if fits {
            inline.bytes = after;
        }
        fits
    }

    /// Releases `bytes` of message cache memory, and enables or disables further caching.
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
            // Terminate the stream, because its event channel is closed or full. The consumers will reattach and report
            // the leases that they hold.
            self.ended.cancel();
        }
    }
}

impl EffectSink for Dispatcher {
    fn effects(&self, effects: Vec<Effect>, released: Vec<Released>) {
        let leads = self.leads.lock().as_ref().is_some_and(|leadership| leadership.borrow().is_local);
        for effect in effects {
            match effect {
                Effect::Fired { outcome } if leads => self.metrics.fired(outcome),
                Effect::DelayIgnored { queue } if leads => tracing::warn!(
                    %queue,
                    "ignoring `x-delay` on a message that did not pass through a delayed exchange; if it should have \
                     been delayed, use the header `x-dwell-delay` or `x-dwell-due-at` (logged once per queue)"
                ),
                Effect::Unroutable { exchange, routing_key } if leads => self.warn_unroutable(&exchange, &routing_key),
                Effect::Fired { .. } | Effect::Unroutable { .. } | Effect::DelayIgnored { .. } => {}
                Effect::Deliver { attachment, delivery, .. } => {
                    if leads {
                        self.delivered(&delivery);
                    }
                    self.deliver(attachment, delivery);
                }
                Effect::Revoked { attachment, lease, reason, .. } => {
                    self.notify(attachment, StreamEvent::Revoked(lease, reason));
                }
                Effect::FlowChanged { attachment, on_demand, .. } => {
                    self.notify(attachment, StreamEvent::FlowChanged { on_demand });
                }
                Effect::CloseConsumer { attachment, reason, .. } => self.close(attachment, reason),
                Effect::UsersChanged => self.users_changed.notify_one(),
                Effect::CatalogChanged => self.catalog_changed.notify_one(),
                Effect::WorkDeclared => self.work_declared.notify_one(),
                Effect::PushChanged { queue } => self.push_changes.record(queue),
                Effect::Pulled { attachment, status } => self.report_pull(attachment, status),
                Effect::Wake { queue } => self.wake(queue),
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
            self.metrics.queue_latency.released(&released, now_ms);
        }
    }

    fn replaced(&self) {
        self.push_changes.record_all();
        self.users_changed.notify_one();
        self.catalog_changed.notify_one();
    }
}

impl Subscription {
    /// Registers a consumer. Call this before proposing its attach command.
    pub fn add(&mut self, attachment: u64) {
        self.attachments.insert(attachment);
        self.dispatcher.attachments.lock().insert(attachment, self.sink.clone());
    }

    /// Unregisters a consumer.
    pub fn remove(&mut self, attachment: u64) {
        self.attachments.remove(&attachment);
        self.dispatcher.attachments.lock().remove(&attachment);
    }

    /// Waits for events and buffers up to `limit` of them. Use [`Self::pop`] to read the buffered events.
    ///
    /// Returns `false` if the stream must be closed because leadership changed. If `limit` is 0, this method fetches no
    /// events and waits only for a leadership change. This method is cancel safe.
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

    /// Removes and returns the next event, together with the attachment ID that identifies its consumer.
    pub fn pop(&mut self) -> Option<(u64, StreamEvent)> {
        self.backlog.pop_front()
    }

    /// Returns the consecutive deliveries at the front of the backlog.
    pub fn next_deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.backlog.iter_mut().map_while(|(_, event)| match event {
            StreamEvent::Deliver(delivery) => Some(delivery),
            _ => None,
        })
    }

    /// Returns the deliveries that are waiting to be sent, each with its attachment ID. If the stream is far behind,
    /// the newest ones are omitted.
    pub fn deliveries(&mut self) -> impl Iterator<Item = (u64, &Delivery)> {
        while self.backlog.len() < LOOKAHEAD_MAX
            && let Ok((attachment, event)) = self.events.try_recv()
        {
            self.backlog_bytes += event.message_bytes();
            self.backlog.push_back((attachment, event));
        }
        self.backlog.iter().take(LOOKAHEAD_MAX).filter_map(|(attachment, event)| match event {
            StreamEvent::Deliver(delivery) => Some((*attachment, delivery)),
            _ => None,
        })
    }

    /// Puts `event` at the front of the backlog.
    pub fn push_front(&mut self, attachment: u64, event: StreamEvent) {
        self.backlog.push_front((attachment, event));
    }

    /// Drops all cached messages, and disables caching until the backlog is empty.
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
    /// Waits until a message may be ready or the queue itself changes. Returns `true` only in the latter case, which
    /// means that the queue was deleted or its idle TTL changed.
    pub async fn wait(&mut self) -> bool {
        self.wakes_next = false;
        let Some(changed) = &mut self.changed else { return true };
        tokio::select! {
            biased;
            _ = changed.changed() => true,
            () = self.signals.ready.notified() => {
                self.wakes_next = true;
                false
            }
        }
    }

    /// Wakes the next `Receive` call that is waiting on this queue, once this waiter is dropped. The dispatcher wakes
    /// only one call, even if several messages are ready.
    pub fn wake_next(&mut self) {
        self.wakes_next = true;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.dispatcher.waiters.lock();
        self.changed = None;
        if self.signals.changed.is_closed() {
            waiters.remove(&self.queue);
        } else if self.wakes_next {
            self.signals.ready.notify_one();
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for attachment in std::mem::take(&mut self.attachments) {
            self.remove(attachment);
        }
        self.dispatcher.metrics.streams.dec();
    }
}

#[cfg(test)]
mod tests {
    use dwell_consensus::clock::{ClockMetrics, SystemClock};
    use dwell_machine::MessageRecord;
    use futures::FutureExt as _;
    use prometheus::Registry;

    use super::*;

    fn dispatcher() -> Arc<Dispatcher> {
        let registry = Registry::new();
        let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
        Dispatcher::new(clock, DispatcherMetrics::register(&registry).unwrap())
    }

    #[tokio::test]
    async fn a_cancelled_long_poll_passes_on_only_an_unused_wakeup() {
        let dispatcher = dispatcher();
        let [mut cancelled, mut blocked, mut last] = [1; 3].map(|queue| dispatcher.waiter(queue));
        dispatcher.effects(vec![Effect::Wake { queue: 1 }], Vec::new());
        assert_eq!(cancelled.wait().now_or_never(), Some(false));
        drop(cancelled);
        assert_eq!(blocked.wait().now_or_never(), Some(false));
        assert_eq!(blocked.wait().now_or_never(), None);
        drop(blocked);
        assert_eq!(last.wait().now_or_never(), None);
    }

    #[tokio::test]
    async fn headers_count_toward_the_limit_on_cached_messages() {
        const HEADER_BYTES: usize = 60_000;
        const MESSAGES: usize = 2 * INLINE_BYTES_MAX / HEADER_BYTES;
        let dispatcher = dispatcher();
        let memory = dwell_pools::DeliveryMemory::new(1 << 30, 0);
        let mut subscription = dispatcher.subscribe(memory.flow(()));
        subscription.add(1);
        let mut message = MessageRecord::default();
        message.content.headers.insert("h".into(), "x".repeat(HEADER_BYTES));
        let message = Arc::new(message);
        for sequence in 0..MESSAGES as u64 {
            let message = Some(message.clone());
            let token = Default::default();
            let delivery_count = Default::default();
            let requeued = Default::default();
            let due_at_ms = Default::default();
            let deadline_ms = Default::default();
            let bytes = Default::default();
            let delivery = Delivery {
                queue: 1,
                key_due_ms: 0,
                sequence,
                token,
                delivery_count,
                requeued,
                due_at_ms,
                deadline_ms,
                bytes,
                message,
            };
            dispatcher.deliver(1, delivery);
        }
        assert!(subscription.wait(MESSAGES).await);
        let cached = |it: &Subscription| it.backlog.iter().filter(|(_, event)| event.message_bytes() > 0).count();
        assert_eq!(cached(&subscription), INLINE_BYTES_MAX / HEADER_BYTES);
        assert!(memory.used_bytes() > INLINE_BYTES_MAX - 2 * HEADER_BYTES);
        subscription.release_messages();
        assert_eq!((subscription.backlog.len(), cached(&subscription), memory.used_bytes()), (MESSAGES, 0, 0));
    }
}
