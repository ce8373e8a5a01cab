//! The demo's queues, exchange and schedules.

use std::time::Duration;

use dwell_client::{
    Backoff, Binding, Client, Error, ExchangeSettings, Overflow, QueueSettings, RateLimit, ScheduleDefinition,
};

use super::messages::{
    self, CAMPAIGNS, DEAD_WEBHOOKS, EVENTS_EXCHANGE, INVOICES, JOBS, ORDER_TIMEOUTS, REMINDERS, RENEWALS, TRIALS,
    WEBHOOK_ATTEMPTS_MAX, WEBHOOKS,
};

/// The name, cron expression and time zone of each schedule.
const SCHEDULES: [(&str, &str, &str); 6] = [
    ("inventory-sync", "*/30 8-18 * * MON-FRI", "Europe/London"),
    ("exchange-rates", "5 */4 * * *", "UTC"),
    // Daylight saving time skips 02:30 once a year and repeats it once a year.
    ("nightly-settlement", "30 2 * * *", "Europe/Berlin"),
    ("daily-sales-report", "0 9 * * MON-FRI", "America/New_York"),
    ("weekly-newsletter", "0 10 * * THU", "Australia/Sydney"),
    ("monthly-payouts", "0 6 1 * *", "America/Los_Angeles"),
];

pub(super) async fn declare(client: &Client) -> Result<(), Error> {
    for (name, settings) in queues() {
        if client.find_queue(name).await?.is_none() {
            client.declare_queue(name, settings).await?;
        }
    }
    client.declare_exchange(EVENTS_EXCHANGE, ExchangeSettings::topic()).await?;
    for (pattern, queue) in [("order.*", WEBHOOKS), ("shipment.*", WEBHOOKS), ("invoice.#", INVOICES)] {
        client.bind(Binding::to_queue(EVENTS_EXCHANGE, queue).routing_key(pattern)).await?;
    }
    for (name, cron, zone) in SCHEDULES {
        let definition = ScheduleDefinition::cron(cron).time_zone(zone).message(messages::job(name));
        client.declare_schedule(name, definition).await?;
        // Gives the schedule a firing to show in its history.
        client.trigger_schedule(name).await?;
    }
    Ok(())
}

/// Returns the queues. All have a length limit, so that the demo can run indefinitely.
fn queues() -> [(&'static str, QueueSettings); 9] {
    let backoff = Backoff::exponential(Duration::from_secs(10)).cap(Duration::from_secs(600)).jitter_percent(20);
    let consumed = || QueueSettings::default().messages_max(50_000).backoff(backoff);
    let unconsumed = || QueueSettings::default().messages_max(2_000).overflow(Overflow::DropHead);
    [
        (ORDER_TIMEOUTS, consumed()),
        (REMINDERS, consumed()),
        (CAMPAIGNS, consumed().rate_limit(RateLimit::new(2, Duration::from_secs(1)))),
        (TRIALS, consumed()),
        (RENEWALS, consumed()),
        (DEAD_WEBHOOKS, unconsumed()),
        (WEBHOOKS, consumed().attempts_max(WEBHOOK_ATTEMPTS_MAX).dead_letter_queue(DEAD_WEBHOOKS)),
        (INVOICES, unconsumed().paused(true)),
        (JOBS, consumed()),
    ]
}
