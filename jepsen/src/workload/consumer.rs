//! Streaming and polling consumers, which sometimes misbehave on purpose.

use std::time::Duration;

use dwell_checker::actor::Actor;
use dwell_checker::history::{Publication, Settlement};
use dwell_client::{ConsumeOptions, Delivery};
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::topology::{CONSUMED, FAN_QUEUES, INCOMING, OUTGOING, queues};

/// Timeout for opening or closing a consumer.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of deliveries that a process handles concurrently.
const HANDLED_MAX: usize = 64;

/// Runs streaming consumers one after another until the `end` deadline. A new consumer sometimes resumes the previous
/// consumer's session.
pub(super) async fn run_streams(mut actor: Actor, end: Instant) {
    let mut handling = JoinSet::new();
    let mut number = 0;
    let mut last: Option<(String, String)> = None;
    while Instant::now() < end {
        let resumed = last.take().filter(|_| actor.one_in(3));
        let (queue, consumer) = resumed.unwrap_or_else(|| {
            number += 1;
            (choose_queue(&mut actor), format!("consumer-{}-{number}", actor.process))
        });
        consume(&mut actor, &queue, &consumer, end, &mut handling).await;
        last = Some((queue, consumer));
    }
    handling.join_all().await;
}

async fn consume(actor: &mut Actor, queue: &str, consumer_id: &str, end: Instant, handling: &mut JoinSet<()>) {
    let session_timeout_ms = actor.random.random_range(500..=2000);
    let options = ConsumeOptions::default().credit(actor.random.random_range(1..=30));
    let Some(mut stream) = actor.open(queue, consumer_id, session_timeout_ms, options, OPEN_TIMEOUT).await else {
        return;
    };
    let until = end.min(Instant::now() + actor.milliseconds(300, 4000));
    while Instant::now() < until {
        let Some(delivery) = actor.take(queue, &mut stream, until).await else { break };
        if let Some(delivery) = delivery {
            handle(actor, delivery, handling).await;
        }
    }
    // One in three consumers disconnects without closing its session. Its leases are then held until the session times
    // out.
    if !actor.one_in(3) {
        actor.close(queue, stream, OPEN_TIMEOUT).await;
    }
}

/// Polls random queues with unary receive calls until `end`.
pub(super) async fn run_calls(mut actor: Actor, end: Instant) {
    let mut handling = JoinSet::new();
    while Instant::now() < end {
        let queue = choose_queue(&mut actor);
        let messages_max = actor.random.random_range(1..=8);
        let wait = actor.milliseconds(20, 250);
        let max_wait = actor.max_wait();
        for delivery in actor.receive(&queue, messages_max, wait, max_wait).await {
            handle(&mut actor, delivery, &mut handling).await;
        }
        sleep(Duration::from_millis(5)).await;
    }
    handling.join_all().await;
}

fn choose_queue(actor: &mut Actor) -> String {
    let position = actor.random.random_range(0..=CONSUMED.len());
    CONSUMED.get(position).copied().unwrap_or(FAN_QUEUES[2]).into()
}

/// Spawns a task to handle a delivery, waiting first if the concurrency limit is reached.
async fn handle(actor: &mut Actor, delivery: Delivery, handling: &mut JoinSet<()>) {
    while handling.try_join_next().is_some() {}
    if handling.len() >= HANDLED_MAX {
        handling.join_next().await;
    }
    let branch = actor.branch();
    handling.spawn(work_on(branch, delivery));
}

async fn work_on(mut actor: Actor, delivery: Delivery) {
    if !is_settled(&mut actor, &delivery).await {
        actor.release(delivery);
    }
}

/// Applies a random action to a delivery. Returns true if the delivery is definitely settled.
async fn is_settled(actor: &mut Actor, delivery: &Delivery) -> bool {
    let max_wait = actor.max_wait();
    let lease_timeout = lease_timeout(delivery);
    if delivery.handle.queue == INCOMING && !actor.one_in(5) {
        return forward(actor, delivery, max_wait).await;
    }
    match actor.random.random_range(0..100) {
        0..70 => actor.settle(delivery, Settlement::Ack, max_wait).await,
        70..77 => actor.settle(delivery, Settlement::Nack { delay_ms: None }, max_wait).await,
        77..83 => {
            let delay_ms = Some(actor.random.random_range(0..=800));
            actor.settle(delivery, Settlement::Nack { delay_ms }, max_wait).await
        }
        83..86 => actor.settle(delivery, Settlement::Reject, max_wait).await,
        // Abandon the delivery. The lease will expire unless the consumer is closed or the message is requeued first.
        86..90 => false,
        90..94 => {
            let timeout_ms = lease_timeout + 500;
            actor.settle(delivery, Settlement::Extend { timeout_ms }, max_wait).await;
            let work = actor.milliseconds(0, lease_timeout);
            sleep(work).await;
            actor.settle(delivery, Settlement::Ack, max_wait).await
        }
        // Deliberately acknowledge after the lease has expired.
        94..97 => {
            let late = actor.milliseconds(50, 600);
            sleep(Duration::from_millis(lease_timeout) + late).await;
            actor.settle(delivery, Settlement::Ack, max_wait).await
        }
        // Deliberately acknowledge twice.
        _ => {
            let is_settled = actor.settle(delivery, Settlement::Ack, max_wait).await;
            actor.settle(delivery, Settlement::Ack, max_wait).await;
            is_settled
        }
    }
}

/// Acknowledges a delivery and publishes new messages in one transaction. Returns true if the broker confirmed the
/// transaction.
async fn forward(actor: &mut Actor, delivery: &Delivery, max_wait: Duration) -> bool {
    let count = actor.random.random_range(1..=2);
    let messages = (0..count).map(|_| Publication {
        message: actor.next_message(),
        to: OUTGOING.into(),
        ..Publication::default()
    });
    let messages = messages.collect();
    if actor.one_in(10) {
        // Wait for the lease to expire, to test that a transaction with an expired lease has no effect.
        let late = lease_timeout(delivery) + 200;
        sleep(Duration::from_millis(late)).await;
    }
    actor.transact(delivery, messages, max_wait).await
}

fn lease_timeout(delivery: &Delivery) -> u64 {
    queues().iter().find(|queue| queue.name == delivery.handle.queue).map_or(2000, |queue| queue.lease_timeout_ms)
}
