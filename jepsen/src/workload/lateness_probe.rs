//! Measures the lateness of delayed messages with a dedicated consumer that acknowledges immediately.
//!
//! The workload's other consumers switch between queues, which adds latency. This consumer stays on one queue, so it
//! measures only the lateness caused by the broker and the client library.

use std::time::Duration;

use dwell_checker::actor::{Actor, TIMEOUT};
use dwell_checker::history::{PUNCTUAL, Publication};
use dwell_client::{ConsumeOptions, PublisherOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::consumer::OPEN_TIMEOUT;

const INTERVAL: Duration = Duration::from_millis(100);
const DELAY_MS: u64 = 1000;
const SESSION_TIMEOUT_MS: u64 = 2000;

/// Publishes and consumes probe messages until `end`.
pub(super) async fn run(mut actor: Actor, end: Instant) {
    let consumer = actor.branch();
    tokio::join!(publish(actor, end), consume(consumer, end));
}

async fn publish(mut actor: Actor, end: Instant) {
    let publisher = actor.client.publisher(PublisherOptions::default());
    while Instant::now() < end {
        let message = Publication {
            message: actor.next_message(),
            to: PUNCTUAL.into(),
            delay_ms: Some(DELAY_MS),
            ..Publication::default()
        };
        tokio::join!(actor.publish(&publisher, None, vec![message], TIMEOUT), sleep(INTERVAL));
    }
}

async fn consume(mut actor: Actor, end: Instant) {
    let mut settling = JoinSet::new();
    for number in (0..).take_while(|_| Instant::now() < end) {
        let id = format!("{PUNCTUAL}-{number}");
        let Some(mut stream) =
            actor.open(PUNCTUAL, &id, SESSION_TIMEOUT_MS, ConsumeOptions::default(), OPEN_TIMEOUT).await
        else {
            continue;
        };
        while let Some(Some(delivery)) = actor.take(PUNCTUAL, &mut stream, end).await {
            while settling.try_join_next().is_some() {}
            let branch = actor.branch();
            settling.spawn(async move { branch.ack_or_release(delivery, TIMEOUT).await });
        }
    }
    settling.join_all().await;
}
