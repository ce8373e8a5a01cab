//! Messages that never fall due and that nobody consumes, so that it is known how many a revision by filter has to meet.

use std::time::Duration;

use dwell_client::{Client, Error, NewTime, PublishMessage, QueueSettings, Selection};
use rand::RngExt as _;

use super::actor::Actor;
use crate::history::{Answer, Call};

pub(super) const PARKED: &str = "parked";
const MESSAGES: u64 = 40;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Declares their queue, and publishes them.
pub(super) async fn declare(client: &Client) -> Result<(), Error> {
    client.declare_queue(PARKED, QueueSettings::default()).await?;
    let message = PublishMessage::new(PARKED, "parked").delay(Duration::from_millis(DAY_MS.unsigned_abs()));
    client.publish((0..MESSAGES).map(|_| message.clone()).collect()).await.map(drop)
}

/// To one of two midnights: as often as not they have that time already.
pub(super) async fn reschedule(actor: &mut Actor) {
    let Ok(forecast) = actor.client.forecast(PARKED, &[]).await else { return };
    let time = NewTime::at_ms((forecast.now_ms / DAY_MS + actor.random.random_range(2..4)) * DAY_MS);
    let patience = actor.patience();
    let moving = async { actor.client.reschedule_matching(Selection::all(PARKED), time).await?.finish().await };
    let call = Call::RescheduleAll { messages: MESSAGES };
    actor
        .perform(call, patience, moving, |met| Answer::Rescheduled { revised: met.revised, unchanged: met.unchanged })
        .await;
}
