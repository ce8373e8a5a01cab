//! The producers and consumers of a steady load.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::{Consumer, PublisherOptions};
use rand::RngExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::actor::Actor;
use crate::history::Publication;

/// The timeout for a call. It is long enough that the client's retry deadline passes first.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(120);
/// The longest that one recorded call waits for a delivery.
const TAKE_WAIT: Duration = Duration::from_secs(1);

/// One producer's share of the load.
pub(super) struct Production {
    pub(super) queue: &'static str,
    pub(super) messages: u64,
    pub(super) interval: Duration,
    pub(super) delay_ms_max: u64,
}

impl Production {
    /// Publishes the messages, and counts their confirms in `confirms`. Fails at the first one that is not confirmed.
    pub(super) async fn run(
        self,
        mut actor: Actor,
        confirms: watch::Sender<u64>,
        stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let publisher = actor.client.publisher(PublisherOptions::default());
        // After a stall the interval catches up in a burst, as a producer with a backlog would.
        let mut ticks = tokio::time::interval(self.interval);
        let mut publishing = JoinSet::new();
        for _ in 0..self.messages {
            ticks.tick().await;
            if *stop.borrow() {
                break;
            }
            let publication = self.publication(&mut actor);
            let branch = actor.branch();
            let publisher = publisher.clone();
            let confirms = confirms.clone();
            publishing.spawn(async move {
                let message = publication.message;
                let stored = branch.publish(&publisher, None, vec![publication], MAX_WAIT).await;
                ensure!(stored.iter().any(|stored| stored.refused.is_none()), "message {message:x} was not confirmed");
                confirms.send_modify(|confirmed| *confirmed += 1);
                Ok(())
            });
            while let Some(published) = publishing.try_join_next() {
                published??;
            }
        }
        publishing.join_all().await.into_iter().collect()
    }

    fn publication(&self, actor: &mut Actor) -> Publication {
        let publication =
            Publication { message: actor.next_message(), to: self.queue.into(), ..Publication::default() };
        let delay_ms = actor.random.random_range(0..=self.delay_ms_max);
        if actor.one_in(2) {
            return Publication { delay_ms: Some(delay_ms), ..publication };
        }
        let due = actor.recorder.now() + Duration::from_millis(delay_ms);
        Publication { due_at_ms: i64::try_from(due.as_millis()).ok(), ..publication }
    }
}

/// Acknowledges every delivery without waiting for the response, until `stop` changes.
pub(super) async fn consume(
    mut actor: Actor,
    queue: &str,
    mut stream: Consumer,
    mut stop: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut settling = JoinSet::new();
    loop {
        let taken = tokio::select! {
            biased;
            taken = actor.take(queue, &mut stream, Instant::now() + TAKE_WAIT) => taken,
            _ = stop.changed() => break,
        };
        let Some(delivery) = taken.context("a consumer's stream ended")? else { continue };
        let branch = actor.branch();
        settling.spawn(async move { branch.ack_or_release(delivery, MAX_WAIT).await });
        while settling.try_join_next().is_some() {}
    }
    settling.join_all().await;
    ensure!(actor.close(queue, stream, MAX_WAIT).await, "a consumer was not closed");
    Ok(())
}
