//! A fixed set of messages for testing bulk rescheduling. The messages never become due and are never consumed, so the
//! test always knows how many of them a reschedule should match.

use std::time::Duration;

use dwell_checker::actor::Actor;
use dwell_checker::history::{Answer, Call};
use dwell_client::{Client, Error, NewTime, PublishMessage, QueueSettings, Selection};
use rand::RngExt as _;

pub(super) const PARKED: &str = "parked";
const MESSAGES: u64 = 40;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Declares the queue and publishes the messages used to test bulk rescheduling.
pub(super) async fn declare(client: &Client) -> Result<(), Error> {
    client.declare_queue(PARKED, QueueSettings::default()).await?;
    let message = PublishMessage::new(PARKED, "parked").delay(Duration::from_millis(DAY_MS.unsigned_abs()));
    client.publish((0..MESSAGES).map(|number| message.clone().message_id(number.to_string())).collect()).await.map(drop)
}

/// Reschedules all messages in the queue to midnight on one of two fixed future dates. About half of the calls pick the
/// date that is already set, and therefore change nothing.
pub(super) async fn reschedule(actor: &mut Actor) {
    let Ok(forecast) = actor.client.forecast(PARKED, &[]).await else { return };
    let time = NewTime::due_at_ms((forecast.now_ms / DAY_MS + actor.random.random_range(2..4)) * DAY_MS);
    let max_wait = actor.max_wait();
    let moving = async { actor.client.reschedule_matching(Selection::all(PARKED), time).await?.finish().await };
    let call = Call::RescheduleAll { messages: MESSAGES };
    actor
        .perform(call, max_wait, moving, |met| Answer::Rescheduled { mutated: met.mutated, unchanged: met.unchanged })
        .await;
}
