//! Collects commands into batches, one per log entry.

use std::time::Duration;

use dwell_machine::Command;
use dwell_pools::Shares;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::fair_queue::{FairQueue, Queued, Ticket};
use super::pending::{Batching, ITEM_WEIGHT, Pending};
use crate::types::FairnessKey;

/// The maximum number of commands in one log entry.
const BATCH_COMMANDS_MAX: usize = 1024;
/// The maximum total weight (roughly, the size in bytes) of the commands in a batch.
const BATCH_WEIGHT_MAX: usize = 1024 * 1024;

/// The maximum time that a `Batching::Linger` command waits for other commands to join its batch. This gives a client
/// that has just received a message enough time to publish another one, without adding noticeable latency.
const LINGER: Duration = Duration::from_millis(2);
/// The weight (approximate size in bytes) at which a batch is proposed without waiting for more commands.
const LINGER_WEIGHT_MAX: usize = 64 * ITEM_WEIGHT;

/// The minimum amount of queue capacity that a command uses. This lets a single limit bound both the number and the
/// total size of queued commands.
const PERMIT_WEIGHT_MIN: usize = 64 * 1024;

/// A batched command and its [`Ticket`], which must be returned to the fair queue when the command completes.
pub(super) type BatchItem = (Pending, Option<Ticket>);

/// The sending side of the proposer's two queues.
///
/// Consumer and timer commands use a priority queue, so that a flood of publishes cannot keep consumers from draining
/// the backlog. All other commands go through the [`FairQueue`].
#[derive(Clone)]
pub(super) struct Queues {
    first: mpsc::Sender<Pending>,
    /// The channel to the fair queue. Its length is bounded by `capacity`.
    others: mpsc::UnboundedSender<Queued>,
    capacity: Shares<FairnessKey>,
}

impl Queues {
    /// Creates both queues. The priority queue holds up to `commands_max` commands, and the fair queue accepts up to
    /// `commands_max` commands from a single [`FairnessKey`].
    pub(super) fn new(commands_max: usize) -> (Queues, Batcher) {
        let (first, first_waiting) = mpsc::channel(commands_max);
        let (others, others_waiting) = mpsc::unbounded_channel();
        let capacity = Shares::new(2 * commands_max * PERMIT_WEIGHT_MIN);
        (Queues { first, others, capacity }, Batcher::new(first_waiting, others_waiting))
    }

    /// Enqueues a command, waiting for capacity. If the queue is closed, the command is dropped and the caller waiting
    /// for its reply gets an error.
    pub(super) async fn send(&self, key: FairnessKey, pending: Pending) {
        match pending.command.unpinned() {
            Command::Attach(_)
            | Command::Detach(_)
            | Command::SetCredit(_)
            | Command::Demand(_)
            | Command::Take(_)
            | Command::Receive(_)
            | Command::Ack(_)
            | Command::Nack(_)
            | Command::Extend(_)
            | Command::SetStorageLimits(_)
            | Command::Release(_) => drop(self.first.send(pending).await),
            _ => {
                let _permit = self
                    .capacity
                    .wait_for(key, pending.weight.clamp(PERMIT_WEIGHT_MIN, self.capacity.capacity() / 2))
                    .await;
                drop(self.others.send(Queued { key, pending, _permit }));
            }
        }
    }
}

/// The receiving side of the proposer's queues, which assembles commands into batches.
pub(super) struct Batcher {
    first: mpsc::Receiver<Pending>,
    others: mpsc::UnboundedReceiver<Queued>,
    pub(super) fair_queue: FairQueue,
    current: Vec<BatchItem>,
    /// The total weight (approximate size in bytes) of the commands in the current batch.
    weight: usize,
    /// Whether the current batch must be proposed without waiting for more commands.
    is_urgent: bool,
    /// The time at which the current batch stops waiting for more commands. Ignored while the batch is empty.
    linger_until: Instant,
    /// A dequeued command that did not fit in `current`. It starts the next batch.
    overflow: Option<BatchItem>,
}

impl Batcher {
    fn new(first: mpsc::Receiver<Pending>, others: mpsc::UnboundedReceiver<Queued>) -> Batcher {
        let linger_until = Instant::now();
        Batcher {
            first,
            others,
            fair_queue: FairQueue::default(),
            current: Vec::new(),
            weight: 0,
            is_urgent: false,
            linger_until,
            overflow: None,
        }
    }

    /// Returns the number of queued commands.
    pub(super) fn waiting(&self) -> usize {
        self.first.len() + self.others.len() + self.fair_queue.waiting()
    }

    /// Returns the next batch of commands for a log entry, or `None` once the queues are closed and drained.
    ///
    /// Waits for at least one command. If all commands in the batch use `Batching::Linger`, also waits briefly for
    /// more. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Vec<BatchItem>> {
        loop {
            self.fill();
            if self.is_urgent || self.weight >= LINGER_WEIGHT_MAX {
                return Some(self.finish());
            }
            if self.current.is_empty() {
                self.receive().await?;
            } else if !matches!(tokio::time::timeout_at(self.linger_until, self.receive()).await, Ok(Some(()))) {
                return Some(self.finish());
            }
        }
    }

    /// Receives the next command from the priority channel or the regular channel. Returns `None` once both channels
    /// are closed and empty. This method is cancel safe.
    async fn receive(&mut self) -> Option<()> {
        tokio::select! {
            biased;
            Some(next) = self.first.recv() => self.add((next, None)),
            Some(next) = self.others.recv() => self.fair_queue.push(next),
            else => return None,
        }
        Some(())
    }

    /// Moves queued commands into the current batch. Half of the batch is reserved for non-priority commands, such as
    /// publishes. Otherwise, a client that receives and requeues messages in a loop could starve those commands.
    fn fill(&mut self) {
        let half =
            |batches: &Batcher| batches.current.len() < BATCH_COMMANDS_MAX / 2 && batches.weight < BATCH_WEIGHT_MAX / 2;
        let all = |batches: &Batcher| batches.current.len() < BATCH_COMMANDS_MAX && batches.weight < BATCH_WEIGHT_MAX;
        let first = |batches: &mut Batcher| Some((batches.first.try_recv().ok()?, None));
        while let Ok(queued) = self.others.try_recv() {
            self.fair_queue.push(queued);
        }
        self.take_while(half, first);
        self.take_while(all, |batches| batches.fair_queue.pop().map(|(pending, ticket)| (pending, Some(ticket))));
        self.take_while(all, first);
    }

    fn take_while(
        &mut self,
        has_capacity: impl Fn(&Batcher) -> bool,
        next: impl Fn(&mut Batcher) -> Option<BatchItem>,
    ) {
        while self.overflow.is_none()
            && has_capacity(self)
            && let Some(next) = next(self)
        {
            self.add(next);
        }
    }

    fn add(&mut self, taken: BatchItem) {
        if taken.0.is_abandoned() {
            if let Some(ticket) = taken.1 {
                self.fair_queue.end(ticket, None);
            }
            return;
        }
        let Pending { weight, batching, .. } = taken.0;
        if self.current.is_empty() {
            self.linger_until = Instant::now() + LINGER;
        } else if self.weight + weight > BATCH_WEIGHT_MAX {
            self.overflow = Some(taken);
            // The batch is full, so do not wait for more commands.
            self.is_urgent = true;
            return;
        }
        self.weight += weight;
        self.is_urgent |= batching == Batching::Immediate;
        self.current.push(taken);
    }

    fn finish(&mut self) -> Vec<BatchItem> {
        let batch = std::mem::take(&mut self.current);
        self.weight = 0;
        self.is_urgent = false;
        if let Some(overflow) = self.overflow.take() {
            self.add(overflow);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::limits::{CREDIT_MAX, HEADERS_MAX};
    use dwell_machine::{
        Ack, Attach, Binding, Mutate, MutateById, ProducerSequence, Publish, PublishMessage, Release, Transact,
    };
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    fn pending(command: Command, batching: Batching) -> Pending {
        Pending::new(command, batching, oneshot::channel().0)
    }

    fn release() -> Pending {
        pending(Command::Release(Release::default()), Batching::Immediate)
    }

    fn ack(leases: usize) -> Pending {
        pending(Command::Ack(Ack { leases: vec![Default::default(); leases], ..Ack::default() }), Batching::Linger)
    }

    fn batches() -> (Queues, Batcher) {
        Queues::new(2 * BATCH_COMMANDS_MAX)
    }

    impl Queues {
        fn submit(&self, pending: Pending) {
            let sent = tokio::task::unconstrained(self.send(FairnessKey::default(), pending)).now_or_never();
            assert!(sent.is_some(), "the queue should have capacity");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn consumer_commands_have_priority_for_half_of_a_batch() {
        let (queue, mut batches) = batches();
        let publish = || pending(Command::Publish(Publish::default()), Batching::Immediate);
        for _ in 0..BATCH_COMMANDS_MAX {
            queue.submit(publish());
            queue.submit(ack(1));
        }
        for _ in 0..2 {
            let batch = batches.next().await.unwrap();
            let acks = batch.iter().take_while(|(pending, _)| matches!(pending.command, Command::Ack(_))).count();
            assert_eq!((acks, batch.len()), (BATCH_COMMANDS_MAX / 2, BATCH_COMMANDS_MAX));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_commands_do_not_delay_their_retries() {
        let producer = Some(ProducerSequence::default());
        let messages = vec![PublishMessage { exchange: "events".into(), ..PublishMessage::default() }];
        let publish = Publish { messages, producer: producer.clone() };
        let numbered = [
            Command::Publish(publish.clone()),
            Command::Transact(Transact { acks: Vec::new(), publish }),
            Command::Mutate(Mutate { producer: producer.clone(), ..Mutate::default() }),
            Command::MutateById(MutateById { producer, ..MutateById::default() }),
        ];

        for command in numbered {
            let (queue, mut batches) = batches();
            (0..100).for_each(|_| queue.submit(pending(command.clone(), Batching::Immediate)));
            let (reply, _waiting) = oneshot::channel();
            queue.submit(Pending::new(command.clone(), Batching::Immediate, reply));
            assert_eq!((batches.next().await.unwrap().len(), batches.waiting()), (1, 0), "{command:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attach_credit_and_binding_headers_count_toward_the_batch_weight() {
        let attach = |credit| Command::Attach(Attach { credit, ..Attach::default() });
        let bind = |headers: usize| {
            let headers = (0..headers).map(|number| (number.to_string(), String::new())).collect();
            Command::Bind(Binding { headers, ..Binding::default() })
        };
        let in_one_entry = async |command: Command| {
            let (queue, mut batches) = batches();
            (0..100).for_each(|_| queue.submit(pending(command.clone(), Batching::Immediate)));
            batches.next().await.unwrap().len()
        };
        for (small, large) in [(attach(1), attach(CREDIT_MAX)), (bind(0), bind(HEADERS_MAX))] {
            assert!(in_one_entry(small).await >= 10 * in_one_entry(large).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_at_its_limit_leaves_capacity_for_others() {
        let (queue, _batches) = Queues::new(8);
        let send = |name| {
            queue
                .send(FairnessKey::named(name), pending(Command::Publish(Publish::default()), Batching::Immediate))
                .now_or_never()
        };
        assert_eq!(std::iter::from_fn(|| send("eve")).count(), 8);
        assert!(send("ann").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lingering_command_joins_the_next_immediate_one() {
        let (queue, mut batches) = batches();
        queue.submit(ack(1));
        assert!(batches.next().now_or_never().is_none());
        queue.submit(release());
        let batch = batches.next().now_or_never().unwrap().unwrap();
        assert!(matches!(batch[..], [(Pending { command: Command::Ack(_), .. }, _), _]), "order should be kept");
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_is_bounded() {
        let (queue, mut batches) = batches();
        queue.submit(ack(1));
        let began = Instant::now();
        assert_eq!(batches.next().await.unwrap().len(), 1);
        assert!(began.elapsed() >= LINGER && began.elapsed() <= 2 * LINGER);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_batch_does_not_linger() {
        let (queue, mut batches) = batches();
        queue.submit(ack(64));
        assert_eq!(batches.next().now_or_never().unwrap().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn no_command_is_lost_when_a_batch_overflows_or_the_queue_closes() {
        let (queue, mut batches) = batches();
        for _ in 0..3 {
            queue.submit(ack(1500));
        }
        drop(queue);
        let mut sizes = Vec::new();
        while let Some(batch) = batches.next().await {
            sizes.push(batch.len());
        }
        assert_eq!(sizes, [1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_respects_the_command_limit() {
        let (queue, mut batches) = batches();
        for _ in 0..=BATCH_COMMANDS_MAX {
            queue.submit(release());
        }
        assert_eq!(batches.next().await.unwrap().len(), BATCH_COMMANDS_MAX);
        assert_eq!(batches.next().await.unwrap().len(), 1);
    }
}
