//! Operations on consumers and received messages.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Consumer, Delivery};
use serde_json::Value;
use tokio::sync::Mutex;

use crate::arguments::Arguments;
use crate::responses;
use crate::variable::Variable;

/// Runs a consumer operation. Returns the response and the received message, if any.
pub async fn consumer(
    method: &str,
    consumer: &Mutex<Option<Consumer>>,
    mut arguments: Arguments,
) -> anyhow::Result<(Value, Option<Variable>)> {
    let timeout = arguments.duration("timeout")?.unwrap_or(Duration::MAX);
    arguments.end()?;
    let mut consumer = consumer.lock().await;
    match method {
        "next" => {
            let consumer = consumer.as_mut().context("the consumer is closed")?;
            let next = tokio::time::timeout(timeout, consumer.next()).await;
            let Some(delivery) = next.ok().flatten().transpose()? else { return Ok((Value::Null, None)) };
            Ok((responses::delivery(&delivery), Some(Variable::Message(Arc::new(delivery)))))
        }
        "close" => {
            consumer.take().context("the consumer is closed")?.close().await?;
            Ok((Value::Null, None))
        }
        _ => anyhow::bail!("unsupported operation: consumer.{method}"),
    }
}

/// Acknowledges, nacks, snoozes, requeues or rejects a delivery, or waits until it is cancelled.
pub async fn settle(method: &str, delivery: &Delivery, mut arguments: Arguments) -> anyhow::Result<Value> {
    let delay = arguments.duration("delay")?;
    let error = arguments.text("with_error")?;
    arguments.end()?;
    match method {
        "ack" => delivery.ack().await?,
        "nack" => delivery.nack_with_error(delay, error.as_str()).await?,
        "snooze" => delivery.snooze(delay.context("`delay` is missing")?).await?,
        "cancelled" => delivery.cancelled().await,
        "requeue" => delivery.requeue().await?,
        "reject" => delivery.reject_with_error(error.as_str()).await?,
        _ => anyhow::bail!("unsupported operation: message.{method}"),
    }
    Ok(Value::Null)
}
