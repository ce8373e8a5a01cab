//! The clients of the steady state, which publish, recall and consume orders.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::{Client, ClientOptions, ConsumeOptions, Publisher, PublisherOptions};
use dwell_load::{Latencies, Percentiles, now_us};
use serde::Serialize;

use super::ledger::Ledger;
use crate::orders::backlog::{Backlog, PATIENCE};
use crate::orders::open_loop::timed;
use crate::orders::order::{Order, QUEUE};
use crate::orders::recaller::Recaller;
use crate::workloads::CREDIT;

/// The shortest delay of an order that becomes due during the run, in seconds.
pub const DELAY_SECONDS_MIN: u64 = 5;
/// The share of the recalls whose order would become due during the run, and would be delivered if the recall were lost.
const CHECKED_RECALL_SHARE: f64 = 0.1;
/// The time between such a recall and the order's due time.
const CHECKED_RECALL_LEAD: Duration = Duration::from_secs(1);

/// The clients' counts and latencies between two samples.
#[derive(Debug, Serialize)]
pub struct Observed {
    /// The number of orders that were started.
    pub orders: u64,
    /// The time from a due time to the first delivery.
    pub lateness: Option<Percentiles>,
    /// The latency of publishes.
    pub confirm: Option<Percentiles>,
    /// The latency of recalls.
    pub recall: Option<Percentiles>,
}

/// The clients and their records.
pub struct Traffic<'a> {
    /// The orders that become due during the run.
    pub ledger: RefCell<Ledger>,
    backlog: &'a Backlog,
    recalled_share: f64,
    delay_max: Duration,
    publisher: Publisher,
    recaller: Recaller,
    consuming: Client,
    orders: Cell<u64>,
    lateness: RefCell<Latencies>,
    confirms: RefCell<Latencies>,
    recalls: RefCell<Latencies>,
}

impl<'a> Traffic<'a> {
    /// Creates the clients, each with its own connection.
    pub fn new(
        addresses: &[String],
        backlog: &'a Backlog,
        recalled_share: f64,
        delay_max: Duration,
    ) -> anyhow::Result<Traffic<'a>> {
        let connect = || Client::connect_with(addresses, ClientOptions::default().retry_deadline(PATIENCE));
        Ok(Traffic {
            ledger: RefCell::default(),
            backlog,
            recalled_share,
            delay_max,
            publisher: connect()?.publisher(PublisherOptions::default()),
            recaller: Recaller::Client(connect()?),
            consuming: connect()?,
            orders: Cell::new(0),
            lateness: RefCell::new(Latencies::new()?),
            confirms: RefCell::new(Latencies::new()?),
            recalls: RefCell::new(Latencies::new()?),
        })
    }

    /// Publishes one order, and makes the recall that goes with it, if any.
    pub async fn order(&self) -> anyhow::Result<()> {
        self.orders.set(self.orders.get() + 1);
        if !rand::random_bool(self.recalled_share) {
            self.publish_due_soon().await.map(drop)
        } else if rand::random_bool(CHECKED_RECALL_SHARE) {
            self.recall_shortly_before_due().await
        } else {
            self.replace_in_backlog().await
        }
    }

    async fn replace_in_backlog(&self) -> anyhow::Result<()> {
        let id = self.backlog.next_to_recall().id;
        let recall = timed(&self.recalls, self.recaller.recall(&id));
        let publish = timed(&self.confirms, self.backlog.publish(&self.publisher));
        futures::try_join!(recall, publish).map(drop)
    }

    async fn recall_shortly_before_due(&self) -> anyhow::Result<()> {
        let (number, due_us) = self.publish_due_soon().await?;
        let until_due = Duration::from_micros(due_us.saturating_sub(now_us()));
        tokio::time::sleep(until_due.saturating_sub(CHECKED_RECALL_LEAD)).await;

        let outcome = timed(&self.recalls, self.recaller.try_recall(&Order::new(number).id)).await?;
        self.ledger.borrow_mut().recall(number, outcome, now_us())
    }

    /// Publishes an order that becomes due during the run. Returns its number, and its due time in microseconds.
    async fn publish_due_soon(&self) -> anyhow::Result<(u64, u64)> {
        let delay_ms = rand::random_range(DELAY_SECONDS_MIN * 1000..=self.delay_max.as_millis() as u64);
        let due_ms = now_us() / 1000 + delay_ms;
        let number = self.ledger.borrow_mut().add(due_ms * 1000);

        let message = Order::new(number).due_at_ms(i64::try_from(due_ms)?);
        timed(&self.confirms, self.publisher.publish_one(message)).await?;
        Ok((number, due_ms * 1000))
    }

    /// Consumes, checks and acknowledges orders until a check fails.
    pub async fn consume(&self) -> anyhow::Result<Infallible> {
        let options = ConsumeOptions::default().credit(CREDIT).reconnect_forever(true);
        let mut consumer = self.consuming.consume(QUEUE, options).await?;
        loop {
            let delivery = consumer.next().await.context("the consumer has ended")??;
            let body = &delivery.message.body;
            let number = Order::number_in(body).context("a delivered body is too short")?;
            ensure!(*body == Order::new(number).body, "order {number} was delivered with another body");

            if let Some(lateness_us) = self.ledger.borrow_mut().deliver(number, now_us())? {
                self.lateness.borrow_mut().record_us(lateness_us as i64);
            }
            // Waiting would delay the next delivery. An acknowledgement that fails shows as a repeated delivery.
            tokio::spawn(async move { delivery.ack().await });
        }
    }

    /// Returns the observations since the previous call.
    pub fn take_observed(&self) -> anyhow::Result<Observed> {
        Ok(Observed {
            orders: self.orders.take(),
            lateness: self.lateness.replace(Latencies::new()?).percentiles(),
            confirm: self.confirms.replace(Latencies::new()?).percentiles(),
            recall: self.recalls.replace(Latencies::new()?).percentiles(),
        })
    }
}
