//! Reschedules a reminder repeatedly. The message keeps its handle, body and headers.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use dwell_client::{Client, MessageState, MutationOutcome, NewTime, PublishMessage, QueueSettings, Target};

const QUEUE: &str = "example-reminders";
const HOUR: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_millis(1200);

/// Schedules a reminder for an hour from now, postpones it until tomorrow, and then reschedules it with a delay of
/// `SOON`. Returns the time from that last change until the reminder is delivered.
pub async fn run(server: &str) -> anyhow::Result<Duration> {
    let client = Client::connect([server])?;
    // Clean up after any previous run.
    let _ = client.delete_queue(QUEUE, false, false).await;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;

    let reminder = PublishMessage::new(QUEUE, "water the plants").delay(HOUR).header("user", "ada");
    let handle = client.publish_one(reminder).await?.handle;
    println!("scheduled reminder {} for one hour from now", handle.sequence);

    let tomorrow = NewTime::due_at(SystemTime::now() + 24 * HOUR);
    let moved = client.reschedule(Target::handle(&handle), tomorrow).await?;
    ensure!(moved.mutated[0].outcome == MutationOutcome::Done, "the reminder was not rescheduled");
    let stored = client.get_message(&handle).await?;
    ensure!(stored.state() == MessageState::Scheduled, "the reminder is no longer scheduled");
    println!("moved to tomorrow: due at {}", stored.due_at_ms);

    let moved_at = Instant::now();
    client.reschedule(Target::handle(&handle), NewTime::delay(SOON)).await?;
    println!("moved to {SOON:?} from now");

    let deliveries = client.receive(QUEUE, 10, Duration::from_secs(60)).await?;
    let waited = moved_at.elapsed();
    let delivery = deliveries.first().context("the reminder was not delivered")?;
    println!("after {waited:.1?}: {}", String::from_utf8_lossy(&delivery.message.body));
    ensure!(deliveries.len() == 1 && delivery.handle == handle, "expected one delivery with the original handle");
    ensure!(delivery.message.headers["user"] == "ada", "the `user` header changed");
    // Allow for the cluster's clock running slightly faster than the local one.
    ensure!(waited > SOON * 9 / 10, "the reminder arrived too early, after {waited:?}");

    let too_late = client.reschedule(Target::handle(&handle), NewTime::delay(HOUR)).await?;
    ensure!(too_late.mutated[0].outcome == MutationOutcome::Leased, "a leased message should not be rescheduled");
    println!("cannot move the reminder again: it has already been delivered");
    delivery.ack().await?;
    client.delete_queue(QUEUE, true, false).await?;
    Ok(waited)
}
