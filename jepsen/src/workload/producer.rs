//! Publishes, recalls, reschedules and expires messages.

use std::collections::VecDeque;
use std::time::Duration;

use dwell_checker::actor::{Actor, BATCH_HEADER};
use dwell_checker::history::{Answer, Call, Mutation, Publication, Stored};
use dwell_client::{Filter, PublisherOptions, Selection};
use rand::RngExt;
use tokio::time::{Instant, MissedTickBehavior, sleep};

use super::parked;
use super::topology::{EXPIRING, FAN, GROUPS, INCOMING, RETRY, WORK};

/// The maximum number of published messages that a producer remembers so that it can recall, reschedule or expire them
/// later.
const REMEMBERED_MAX: usize = 64;
/// Maximum delay of a message.
const DELAY_MS_MAX: u64 = 8000;
/// Number of messages that share a batch number and can therefore be recalled together.
const BATCH_MESSAGES: u64 = 12;

/// A published message that the producer may later recall, reschedule or expire.
#[derive(Debug)]
struct Known {
    queue: String,
    sequence: u64,
    due: Instant,
}

struct Producer {
    actor: Actor,
    publisher: dwell_client::Publisher,
    known: VecDeque<Known>,
    /// Number of requests that were deliberately sent twice.
    repeated: u64,
    /// Number of messages published with a batch header.
    batched: u64,
    end: Instant,
}

/// Runs one random operation every `interval` until `end`.
pub(super) async fn run(mut actor: Actor, interval: Duration, end: Instant) {
    // Stagger the start of the processes.
    sleep(interval.mul_f64(actor.random.random_range(0.0..1.0))).await;
    let publisher = actor.client.publisher(PublisherOptions::default());
    let mut producing = Producer { actor, publisher, known: VecDeque::new(), repeated: 0, batched: 0, end };
    let mut ticks = tokio::time::interval(interval);
    // Do not send a burst of calls to catch up after a slow response.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while Instant::now() < end {
        ticks.tick().await;
        producing.step().await;
    }
}

impl Producer {
    async fn step(&mut self) {
        match self.actor.random.random_range(0..100) {
            0..34 => self.publish_one().await,
            34..36 => parked::reschedule(&mut self.actor).await,
            36..44 => self.publish_batch().await,
            44..50 => self.publish_without_waiting().await,
            50..56 => self.publish_twice().await,
            56..59 => self.publish_deduplicated().await,
            59..66 => self.publish_fan().await,
            66..72 => self.publish_group().await,
            72..78 => self.publish_to(INCOMING).await,
            78..81 => self.publish_at_a_time().await,
            81..90 => self.mutate(Mutation::Recall).await,
            90..95 => {
                let delay_ms = self.actor.random.random_range(0..=3000);
                self.mutate(Mutation::Reschedule { delay_ms }).await;
            }
            95..99 => self.mutate(Mutation::Expire).await,
            _ => self.recall_batch().await,
        }
    }

    fn publication(&mut self, to: &str) -> Publication {
        let mut publication =
            Publication { message: self.actor.next_message(), to: to.into(), ..Publication::default() };
        match self.actor.random.random_range(0..10) {
            0..4 => {}
            // Favor short delays, so that many messages become due during a fault.
            4..8 => publication.delay_ms = Some(self.actor.random.random_range(10..=1500)),
            _ => publication.delay_ms = Some(self.actor.random.random_range(10..=DELAY_MS_MAX)),
        }
        publication
    }

    async fn publish_one(&mut self) {
        let to = [WORK, WORK, WORK, RETRY, EXPIRING][self.actor.random.random_range(0..5)];
        let mut publication = self.publication(to);
        if self.actor.one_in(4) {
            publication.priority = self.actor.random.random_range(0..10);
        }
        if to == EXPIRING && self.actor.one_in(2) {
            publication.ttl_ms = Some(self.actor.random.random_range(20..=3000));
        }
        if to == WORK && self.actor.one_in(6) {
            publication.batch = Some(self.batch(0));
            self.batched += 1;
        }
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![publication], max_wait).await;
    }

    async fn publish_to(&mut self, queue: &str) {
        let publication = self.publication(queue);
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![publication], max_wait).await;
    }

    async fn publish_batch(&mut self) {
        let count = self.actor.random.random_range(2..=6);
        let publications = (0..count).map(|_| {
            let to = [WORK, RETRY, EXPIRING][self.actor.random.random_range(0..3)];
            self.publication(to)
        });
        let publications = publications.collect();
        let max_wait = self.actor.max_wait();
        self.publish(None, publications, max_wait).await;
    }

    /// Pipelines several publish requests on one stream.
    async fn publish_without_waiting(&mut self) {
        let count = self.actor.random.random_range(3..=8);
        let requests: Vec<_> = (0..count).map(|_| vec![self.publication(WORK)]).collect();
        let max_wait = self.actor.max_wait();
        let actor = &self.actor;
        let publisher = &self.publisher;
        let publishing = requests.iter().map(|request| actor.publish(publisher, None, request.clone(), max_wait));
        let answers = futures::future::join_all(publishing).await;
        for (request, stored) in requests.iter().zip(answers) {
            self.remember(request, &stored);
        }
    }

    /// Tests idempotent publishing by sending a request twice with the same producer ID and sequence number.
    async fn publish_twice(&mut self) {
        self.repeated += 1;
        let producer = format!("repeating-{:x}-{}-{}", self.actor.seed, self.actor.process, self.repeated);
        let publications = vec![self.publication(WORK)];
        let options = PublisherOptions::default().producer_id(&producer);
        let max_wait = if self.actor.one_in(3) { Duration::from_secs(40) } else { self.actor.milliseconds(1, 60) };
        // Both publishers use the same producer ID and start at sequence number 1, so the second request is a duplicate
        // of the first.
        let first = self.actor.client.publisher(options.clone());
        self.actor.publish(&first, Some((producer.clone(), 1)), publications.clone(), max_wait).await;
        let second = self.actor.client.publisher(options);
        let max_wait = self.actor.max_wait();
        let stored = self.actor.publish(&second, Some((producer, 1)), publications.clone(), max_wait).await;
        self.remember(&publications, &stored);
    }

    /// Publishes two messages with the same deduplication ID. The broker must not store both.
    async fn publish_deduplicated(&mut self) {
        let mut first = self.publication(WORK);
        first.dedupe_id = Some(format!("once-{}", first.message));
        let second = Publication { message: self.actor.next_message(), ..first.clone() };
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![first], max_wait).await;
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![second], max_wait).await;
    }

    async fn publish_fan(&mut self) {
        let publication = Publication { through_exchange: true, ..self.publication(FAN) };
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![publication], max_wait).await;
    }

    async fn publish_group(&mut self) {
        let group = format!("group-{}", self.actor.random.random_range(0..8));
        let mut publications = Vec::new();
        for _ in 0..self.actor.random.random_range(1..=4) {
            let mut publication = self.publication(GROUPS);
            publication.delay_ms = publication.delay_ms.map(|delay_ms| delay_ms.min(1500));
            publication.group = Some(group.clone());
            publications.push(publication);
        }
        let max_wait = self.actor.max_wait();
        self.publish(None, publications, max_wait).await;
    }

    /// Publishes a message with an absolute delivery time. The current cluster time is read from a forecast response,
    /// because the workload's clients have no other way to get it.
    async fn publish_at_a_time(&mut self) {
        let Ok(forecast) = self.actor.client.forecast(EXPIRING, &[]).await else { return };
        let mut publication = self.publication(EXPIRING);
        let delay_ms = publication.delay_ms.take().unwrap_or(0);
        publication.due_at_ms = forecast.now_ms.checked_add_unsigned(delay_ms);
        if self.actor.one_in(2) {
            let life_ms: u64 = self.actor.random.random_range(200..=4000);
            publication.expires_at_ms = forecast.now_ms.checked_add_unsigned(delay_ms + life_ms);
        }
        let max_wait = self.actor.max_wait();
        self.publish(None, vec![publication], max_wait).await;
    }

    async fn publish(&mut self, producer: Option<(String, u64)>, messages: Vec<Publication>, max_wait: Duration) {
        let stored = self.actor.publish(&self.publisher, producer, messages.clone(), max_wait).await;
        self.remember(&messages, &stored);
    }

    fn remember(&mut self, messages: &[Publication], stored: &[Stored]) {
        for (message, stored) in messages.iter().zip(stored) {
            // Track only messages that will be recalled, rescheduled or expired individually. Skip batched messages,
            // because they are recalled in bulk. Also skip most of the messages that belong to an ordering group.
            if message.batch.is_some() || (message.group.is_some() && !self.actor.one_in(8)) {
                continue;
            }
            for copy in &stored.copies {
                let due = Instant::now() + Duration::from_millis(message.delay_ms.unwrap_or(0));
                if self.known.len() == REMEMBERED_MAX {
                    self.known.pop_front();
                }
                self.known.push_back(Known { queue: copy.queue.clone(), sequence: copy.sequence, due });
            }
        }
    }

    /// Applies `mutation` to a random, previously published message. If the message is due soon, there is a 50% chance
    /// that the request is timed to race with the delivery.
    async fn mutate(&mut self, mutation: Mutation) {
        if self.known.is_empty() {
            return;
        }
        let position = self.actor.random.random_range(0..self.known.len());
        let Some(known) = self.known.remove(position) else { return };
        let until_due = known.due.saturating_duration_since(Instant::now());
        if until_due < Duration::from_millis(500) && self.actor.one_in(2) && known.due < self.end {
            let early = self.actor.milliseconds(0, 4);
            sleep(until_due.saturating_sub(early)).await;
        }
        let max_wait = self.actor.max_wait();
        let revoke = mutation == Mutation::Recall && self.actor.one_in(6);
        self.actor.mutate(&known.queue, known.sequence, mutation, revoke, max_wait).await;
        // Keep the message as a target for later mutations.
        if !matches!(mutation, Mutation::Recall) || self.actor.one_in(4) {
            self.known.push_back(known);
        }
    }

    /// Returns a recent batch number. `before` is 0 for the current batch, 1 for the previous batch, and so on.
    fn batch(&self, before: u64) -> u64 {
        u64::from(self.actor.process) << 32 | (self.batched / BATCH_MESSAGES).saturating_sub(before)
    }

    async fn recall_batch(&mut self) {
        let before = u64::from(self.actor.one_in(2));
        let batch = self.batch(before);
        let selection = Selection::matching(WORK, Filter::new().header(BATCH_HEADER, batch.to_string()));
        let call = Call::MutateMatching { queue: WORK.into(), batch };
        let client = self.actor.client.clone();
        let max_wait = self.actor.max_wait();
        let recalling = async {
            // A failed bulk recall may have been partially applied, so record the outcome as unknown after any error.
            let unknown = |error: dwell_client::Error| dwell_client::Error::Unknown(error.to_string());
            client.recall_matching(selection).await.map_err(unknown)?.finish().await.map_err(unknown)
        };
        self.actor.perform(call, max_wait, recalling, |progress| Answer::Recalled { messages: progress.mutated }).await;
    }
}
