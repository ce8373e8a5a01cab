//! Cancels an order unless it is paid in time.
//!
//! Placing an order publishes a timeout message that is due at the payment deadline. A payment recalls (cancels) that
//! message, and the outcome of the recall shows whether the payment was in time. `Done` guarantees that no consumer
//! has received the timeout or ever will, so the order can ship. Otherwise, a consumer may have cancelled it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use dwell_client::{Client, ConsumeOptions, Consumer, MutationOutcome, PublishMessage, QueueSettings, Target};
use futures::future::try_join_all;

const QUEUE: &str = "example-order-timeouts";
const TIME_TO_PAY: Duration = Duration::from_millis(1500);
/// A payment timeout long enough that it cannot expire while the example runs.
const AN_HOUR: Duration = Duration::from_secs(3600);
/// The number of orders whose payments race with their timeouts.
const RACING: usize = 20;
/// How long before the deadline the last-moment payments start.
const LAST_MOMENT: Duration = Duration::from_millis(40);

/// The orders, grouped by final state.
#[derive(Debug, Default)]
pub struct Orders {
    /// The orders that were paid in time.
    pub shipped: BTreeSet<String>,
    /// The orders that were not paid in time.
    pub cancelled: BTreeSet<String>,
}

/// Places one order that is paid in time, one that is paid too late, and several that are paid at the last moment.
pub async fn run(server: &str) -> anyhow::Result<Orders> {
    let client = Client::connect([server])?;
    // Clean up after any previous run.
    let _ = client.delete_queue(QUEUE, false, false).await;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let mut timeouts = client.consume(QUEUE, ConsumeOptions::default()).await?;
    let mut orders = Orders::default();

    order(&client, "paid-in-time", AN_HOUR).await?;
    order(&client, "paid-too-late", TIME_TO_PAY).await?;
    ensure!(pay(&client, "paid-in-time", &mut orders).await?, "an early payment was refused");

    cancel_next(&mut timeouts, &mut orders).await?;
    ensure!(!pay(&client, "paid-too-late", &mut orders).await?, "a cancelled order was shipped");

    let racing: Vec<String> = (0..RACING).map(|number| format!("racing-{number}")).collect();
    try_join_all(racing.iter().map(|name| order(&client, name, TIME_TO_PAY))).await?;
    tokio::time::sleep(TIME_TO_PAY - LAST_MOMENT).await;
    for name in &racing {
        pay(&client, name, &mut orders).await?;
    }
    while orders.shipped.len() + orders.cancelled.len() < RACING + 2 {
        cancel_next(&mut timeouts, &mut orders).await?;
    }
    ensure!(orders.shipped.is_disjoint(&orders.cancelled), "an order was both shipped and cancelled: {orders:?}");
    timeouts.close().await?;
    client.delete_queue(QUEUE, true, false).await.context("the queue should be empty")?;
    Ok(orders)
}

/// Places an order and schedules its timeout.
async fn order(client: &Client, name: &str, time_to_pay: Duration) -> anyhow::Result<()> {
    let timeout = PublishMessage::new(QUEUE, name.to_owned()).message_id(name).delay(time_to_pay);
    let published = client.publish_one(timeout).await?;
    println!("{name}: ordered; payment due in {time_to_pay:?} (timeout message {})", published.handle.sequence);
    Ok(())
}

/// Handles a payment by recalling (cancelling) the order's timeout message. Returns `true` if the payment arrived in
/// time.
async fn pay(client: &Client, name: &str, orders: &mut Orders) -> anyhow::Result<bool> {
    let mutation = client.recall(Target::message_id(QUEUE, name)).await?;
    let outcome = mutation.outcome();
    match outcome {
        MutationOutcome::Done => {
            println!("{name}: paid in time; shipped");
            orders.shipped.insert(name.to_owned());
            Ok(true)
        }
        // The timeout message has already been delivered to a consumer. Even a failed attempt may have cancelled the order.
        MutationOutcome::Leased
        | MutationOutcome::Revoked
        | MutationOutcome::RetryCancelled
        | MutationOutcome::Failed
        | MutationOutcome::Acknowledged
        | MutationOutcome::Discarded
        | MutationOutcome::Gone => {
            println!("{name}: paid too late ({outcome:?}); refunded");
            Ok(false)
        }
        // Any other outcome means that the order is unknown or was paid twice, which cannot occur in this example.
        outcome => bail!("{name}: unexpected recall outcome {outcome:?}"),
    }
}

/// Waits for the next timeout message and cancels the corresponding order.
async fn cancel_next(timeouts: &mut Consumer, orders: &mut Orders) -> anyhow::Result<()> {
    let next = tokio::time::timeout(Duration::from_secs(60), timeouts.next()).await.context("no message arrived")?;
    let timeout = next.context("the consumer ended")??;
    let name = String::from_utf8_lossy(&timeout.message.body).into_owned();
    println!("{name}: not paid in time; cancelled");
    timeout.ack().await?;
    orders.cancelled.insert(name);
    Ok(())
}
