//! A consumer that acknowledges every message, without waiting for the acknowledgement to be confirmed.

use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, ConsumeOptions, Consumer, Delivery};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::MissedTickBehavior;

use super::message::id_of;
use crate::history::{Delivered, Recorder};
use dwell_test_support::environment::now_us;

/// The interval at which a consumer measures its wake-up delay.
const SLEEP_INTERVAL: Duration = Duration::from_millis(20);

/// The configuration of one consumer.
#[derive(Debug, Clone)]
pub struct ConsumerSpec {
    /// The queue to consume from.
    pub queue: String,
    /// The number that identifies the consumer in the history.
    pub number: usize,
    /// The maximum number of unacknowledged messages.
    pub credit: u32,
}

/// A running consumer.
#[derive(Debug)]
pub struct ConsumerTask {
    stop: watch::Sender<bool>,
    task: JoinHandle<anyhow::Result<()>>,
}

impl ConsumerSpec {
    /// Attaches the consumer and runs it in the background until it is stopped.
    pub async fn start(self, client: &Client, recorder: Recorder) -> anyhow::Result<ConsumerTask> {
        let consumer = client.consume(&self.queue, ConsumeOptions::default().credit(self.credit)).await?;
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(self.run(consumer, recorder, stopped));
        Ok(ConsumerTask { stop, task })
    }

    async fn run(
        self,
        mut consumer: Consumer,
        recorder: Recorder,
        mut stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let mut acknowledgements = JoinSet::new();
        let mut naps = tokio::time::interval(SLEEP_INTERVAL);
        naps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let delivery = tokio::select! {
                // This also fires when the sender is dropped at the end of a test.
                _ = stopped.changed() => break,
                woken = naps.tick() => {
                    recorder.woke_late(woken.elapsed());
                    continue;
                }
                delivery = consumer.next() => delivery.context("the consumer's stream ended")??,
            };
            let received_at_us = now_us();
            self.take(delivery, received_at_us, &recorder, &mut acknowledgements)?;
            while acknowledgements.try_join_next().is_some() {}
        }
        acknowledgements.join_all().await;
        consumer.close().await?;
        Ok(())
    }

    fn take(
        &self,
        delivery: Delivery,
        received_at_us: u64,
        recorder: &Recorder,
        acknowledgements: &mut JoinSet<()>,
    ) -> anyhow::Result<()> {
        let index = recorder.received(Delivered {
            id: id_of(&delivery.message.body)?,
            consumer: self.number,
            received_at_us,
            ready_at_ms: u64::try_from(delivery.ready_at_ms)?,
            delivery_count: delivery.delivery_count,
            acknowledged_at_us: None,
        });
        let recorder = recorder.clone();
        acknowledgements.spawn(async move {
            // A lost lease is not necessarily a failure. The history checker decides whether a redelivery is allowed.
            match delivery.ack().await {
                Ok(()) => recorder.acknowledged(index),
                Err(error) => eprintln!("cannot acknowledge {:?}: {error}", delivery.handle),
            }
        });
        Ok(())
    }
}

impl ConsumerTask {
    /// Stops the consumer and returns its error, if any.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.stop.send_replace(true);
        self.task.await?
    }
}
