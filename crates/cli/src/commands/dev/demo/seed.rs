//! Creates the demo's initial data.

use std::iter::repeat_n;
use std::time::Duration;

use dwell_client::{Client, ConflictAction, Error, PublishMessage};
use futures::future::try_join_all;

use super::due_times::{self, DAY, HOUR, MINUTE};
use super::messages::{self, Template, WEBHOOK_ATTEMPTS_MAX, WEBHOOKS};
use super::topology;

const FIRST_NUMBER: u64 = 100_000;
const BATCH_SIZE: usize = 500;
const DEAD_LETTERS: u32 = 84;
const INVOICE_BACKLOG: usize = 640;

/// The template, count and horizon of each group of scheduled messages.
const SCHEDULED: [(Template, usize, u64); 7] = [
    (messages::order_timeout, 150, 90 * MINUTE),
    (messages::order_timeout, 1_300, 3 * DAY),
    (messages::reminder, 4_000, 21 * DAY),
    (messages::trial_expiry, 3_000, 45 * DAY),
    (messages::reminder, 2_000, 120 * DAY),
    (messages::renewal, 4_000, 365 * DAY),
    (messages::renewal, 9_000, 730 * DAY),
];

/// The name, count, start and length of each campaign. Every range of the timeline contains at least one.
const CAMPAIGNS: [(&str, usize, u64, u64); 9] = [
    ("back-in-stock", 60, 7 * MINUTE, 4 * MINUTE),
    ("price-drop", 120, 35 * MINUTE, 15 * MINUTE),
    ("flash-sale", 450, 7 * HOUR, 2 * HOUR),
    ("free-shipping", 700, 3 * DAY, 6 * HOUR),
    ("new-arrivals", 900, 12 * DAY, DAY),
    ("loyalty-bonus", 700, 23 * DAY, DAY),
    ("clearance", 1_000, 75 * DAY, 6 * DAY),
    ("members-week", 1_200, 170 * DAY, 7 * DAY),
    ("anniversary", 1_600, 290 * DAY, 8 * DAY),
];

/// Seeds the cluster. Can be repeated after an interruption, because the message IDs are the same each time.
pub(super) async fn run(client: &Client) -> Result<(), Error> {
    topology::declare(client).await?;
    create_dead_letters(client).await?;
    publish(client, (FIRST_NUMBER..).take(INVOICE_BACKLOG).map(messages::invoice)).await?;
    let scheduled = SCHEDULED.into_iter().flat_map(|(template, count, horizon)| repeat_n((template, horizon), count));
    let scheduled = scheduled
        .zip(FIRST_NUMBER..)
        .map(|((template, horizon), number)| template(number).delay(due_times::within(horizon)));
    publish(client, scheduled).await?;
    for (name, count, start, length) in CAMPAIGNS {
        let email = |number| messages::campaign_email(number, name).delay(due_times::peak(start, length));
        publish(client, (1..).take(count).map(email)).await?;
    }
    Ok(())
}

/// Publishes webhooks and fails all their attempts, without waiting for the backoff.
async fn create_dead_letters(client: &Client) -> Result<(), Error> {
    publish(client, (FIRST_NUMBER..).take(DEAD_LETTERS as usize).map(messages::webhook)).await?;

    for _ in 0..WEBHOOK_ATTEMPTS_MAX {
        let deliveries = client.receive(WEBHOOKS, DEAD_LETTERS, Duration::from_secs(5)).await?;
        let nacks = deliveries
            .iter()
            .map(|delivery| delivery.nack_with_error(Some(Duration::ZERO), messages::webhook_failure()));
        try_join_all(nacks).await?;
    }
    Ok(())
}

async fn publish(client: &Client, messages: impl Iterator<Item = PublishMessage>) -> Result<(), Error> {
    let mut messages = messages.map(|message| message.on_conflict(ConflictAction::Keep)).peekable();
    while messages.peek().is_some() {
        client.publish(messages.by_ref().take(BATCH_SIZE).collect()).await?;
    }
    Ok(())
}
