//! Measures the state machine's hot paths with an in-memory store.
//!
//! Each measurement is the difference in instruction count between a long run and a short run. Both runs prepare the
//! same amount of input, so that the setup cost cancels out. Unused input is deliberately leaked. Freeing it would skew
//! the result, because the short run leaves more input unused.

use std::mem::forget;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dwell_machine::{
    Ack, Applied, Attach, Command, Content, DeclareQueue, Effect, HistorySettings, Lease, Machine, MemoryStore,
    Publish, PublishMessage, QueueSettings, Release, Reply,
};

/// The number of messages per command. This batch size is typical for a client with many publishes in flight.
pub const BATCH: u64 = 64;
const BODY_BYTES: usize = 1024;
pub const QUEUE: &str = "orders";
const START_MS: u64 = 1_800_000_000_000;
/// The longest delay of any message in a batch.
const DELAY_MS_MAX: u64 = 1000 + BATCH;

/// A single-queue state machine and its store.
pub struct Replica {
    pub machine: Machine,
    store: MemoryStore,
    pub now_ms: u64,
}

impl Replica {
    pub fn new() -> anyhow::Result<Replica> {
        Replica::with_history(None)
    }

    pub fn with_history(history: Option<HistorySettings>) -> anyhow::Result<Replica> {
        let store = MemoryStore::default();
        let mut replica = Replica { machine: Machine::open(&store)?, store, now_ms: START_MS };
        let settings = QueueSettings { lease_timeout_ms: 30_000, history, ..QueueSettings::default() };
        replica.apply(Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), settings, ..Default::default() }))?;
        Ok(replica)
    }

    pub fn apply(&mut self, command: Command) -> anyhow::Result<Applied> {
        let applied = self.machine.apply(&mut self.store, self.now_ms, vec![command])?;
        match applied.replies.first() {
            Some(Reply::Refused(refusal)) => Err(refusal.clone().into()),
            _ => Ok(applied),
        }
    }
}

/// Returns publish commands for the given number of messages, one command per batch. Message `n` of each batch is
/// delayed by `delay_ms(n)`.
pub fn batches(messages: u64, delay_ms: impl Fn(u64) -> u64) -> Vec<Command> {
    let body = Bytes::from(vec![b'x'; BODY_BYTES]);
    let message = |place| PublishMessage {
        routing_key: QUEUE.into(),
        content: Content { body: body.clone(), ..Content::default() },
        delay_ms: delay_ms(place),
        ..PublishMessage::default()
    };
    let publish = |_| Command::Publish(Publish { messages: (0..BATCH).map(message).collect(), producer: None });
    (0..messages / BATCH).map(publish).collect()
}

/// Applies publish commands to the state machine. `prepared` is the number of messages to generate, and `messages` is
/// the number to publish.
pub fn publish(prepared: u64, messages: u64) -> anyhow::Result<()> {
    let mut replica = Replica::new()?;
    let mut commands = batches(prepared, |_| 0).into_iter();
    for command in commands.by_ref().take((messages / BATCH) as usize) {
        replica.apply(command)?;
    }
    let stored = replica.machine.queue(QUEUE).context("the queue does not exist")?.counts.ready;
    ensure!(stored == messages, "expected {messages} ready messages, got {stored}");
    forget((replica, commands));
    Ok(())
}

/// Applies batches of acknowledgements, each of which triggers delivery of the next batch.
pub fn deliver_and_ack(prepared: u64, messages: u64) -> anyhow::Result<()> {
    let mut replica = Replica::new()?;
    // Publish one extra batch, so that there is still a full batch to deliver after the last acknowledgement.
    for command in batches(prepared + BATCH, |_| 0) {
        replica.apply(command)?;
    }
    let mut delivered = replica.apply(attach())?;
    for _ in 0..messages / BATCH {
        let leases: Vec<Lease> = leases(&delivered.effects).collect();
        ensure!(leases.len() as u64 == BATCH, "expected {BATCH} deliveries, got {}", leases.len());
        delivered = replica.apply(Command::Ack(Ack { queue: QUEUE.into(), leases }))?;
    }
    forget((replica, delivered));
    Ok(())
}

pub fn attach() -> Command {
    Command::Attach(Attach {
        queue: QUEUE.into(),
        consumer_id: "consumer".into(),
        credit: BATCH as u32,
        session_timeout_ms: 30_000,
        holding: Vec::new(),
        attachment: 1,
        ..Default::default()
    })
}

pub fn leases(effects: &[Effect]) -> impl Iterator<Item = Lease> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Deliver { delivery, .. } => Some(Lease { sequence: delivery.sequence, token: delivery.token }),
        _ => None,
    })
}

/// Publishes batches of delayed messages. After each batch, advances the clock so that the messages become ready.
pub fn delay_and_release(prepared: u64, messages: u64) -> anyhow::Result<()> {
    let mut replica = Replica::new()?;
    let mut commands = batches(prepared, |place| DELAY_MS_MAX - place).into_iter();
    for command in commands.by_ref().take((messages / BATCH) as usize) {
        replica.apply(command)?;
        replica.now_ms += DELAY_MS_MAX;
        let released = replica.apply(Command::Release(Release::default()))?.released.len() as u64;
        ensure!(released == BATCH, "expected {BATCH} released messages, got {released}");
    }
    forget((replica, commands));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_run_partially_and_completely() {
        for messages in [BATCH, 3 * BATCH] {
            publish(3 * BATCH, messages).unwrap();
            deliver_and_ack(3 * BATCH, messages).unwrap();
            delay_and_release(3 * BATCH, messages).unwrap();
        }
    }
}
