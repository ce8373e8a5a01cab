//! The consumer task, which receives, checks and acknowledges messages.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::driver::{Consumer, Delivery};
use crate::due_time::now_us;
use crate::measurements::Latencies;
use crate::message_id::MessageId;
use crate::state::Run;

/// Consumes messages until the load run ends, and returns their delivery latencies. Latency is measured from the due
/// time for delayed messages, and from the publish time for other messages.
pub async fn run<C: Consumer>(run: Arc<Run>, mut consumer: C) -> anyhow::Result<Latencies> {
    let mut latencies = Latencies::new()?;
    let mut acknowledging = FuturesUnordered::new();
    // Polling the shared token would make all consumers contend for its lock on every message.
    let mut drained = pin!(run.drained.child_token().cancelled_owned());
    loop {
        tokio::select! {
            biased;
            () = &mut drained => break,
            delivery = consumer.next() => {
                let Some(delivery) = delivery else { break };
                let delivery = delivery?;
                check(&run, &delivery, &mut latencies);
                acknowledging.push(delivery.ack());
            }
            Some(acknowledged) = acknowledging.next() => record_ack::<C::Delivery>(&run, acknowledged),
        }
    }
    while let Some(acknowledged) = acknowledging.next().await {
        record_ack::<C::Delivery>(&run, acknowledged);
    }
    consumer.close().await?;
    Ok(latencies)
}

fn check(run: &Run, delivery: &impl Delivery, latencies: &mut Latencies) {
    let id = MessageId::parse(delivery.body()).filter(|id| id.run == run.spec.run);
    let Some(id) = id else {
        run.foreign.fetch_add(1, Ordering::Relaxed);
        return;
    };
    let late_us = now_us() as i64 - id.at_us as i64;
    if late_us < 0 {
        run.early.fetch_add(1, Ordering::Relaxed);
    }
    let first = run.ledger.receive(id.producer, id.number);
    // Redeliveries are excluded because they would inflate the latency.
    if first && !delivery.is_redelivered() {
        latencies.record_us(late_us);
    }
}

fn record_ack<D: Delivery>(run: &Run, acknowledged: anyhow::Result<()>) {
    if let Err(error) = acknowledged {
        let count = if D::is_in_doubt(&error) { &run.acks_in_doubt } else { &run.acks_failed };
        count.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(%error, "failed to acknowledge a message");
    }
}
