//! The demo's queues, exchange, calendar and schedules.

use std::time::{Duration, SystemTime};

use dwell_client::{
    Backoff, Binding, CalendarDefinition, Client, DateEntry, Error, ExchangeSettings, Overflow, QueueSettings,
    RateLimit, ScheduleDefinition, WeeklyPeriod,
};
use jiff::Timestamp;
use jiff::tz::Offset;

use super::messages::{
    self, CAMPAIGNS, DEAD_WEBHOOKS, EVENTS_EXCHANGE, INVOICES, JOBS, ORDER_TIMEOUTS, REMINDERS, RENEWALS, TRIALS,
    WEBHOOK_ATTEMPTS_MAX, WEBHOOKS,
};
use crate::time::since_epoch_ms;

const OFFICE: &str = "berlin-office";

/// The month, day and name of each holiday.
const HOLIDAYS: [(&str, &str); 5] = [
    ("01-01", "New Year's Day"),
    ("05-01", "Labour Day"),
    ("10-03", "German Unity Day"),
    ("12-25", "Christmas Day"),
    ("12-26", "Boxing Day"),
];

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
    // With the year as its version, a declaration that is repeated after New Year does not conflict.
    let now = Timestamp::from_millisecond(since_epoch_ms(SystemTime::now())).unwrap_or_default();
    let year = u32::from(Offset::UTC.to_datetime(now).year().unsigned_abs());
    client.declare_calendar(OFFICE, office(year), year).await?;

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

/// Returns office hours with the holidays of `year` and the next one.
fn office(year: u32) -> CalendarDefinition {
    let holidays = |year: u32| {
        HOLIDAYS.map(|(day, name)| DateEntry { date: format!("{year}-{day}"), periods: Vec::new(), name: name.into() })
    };
    CalendarDefinition {
        time_zone: "Europe/Berlin".into(),
        weekly: vec![WeeklyPeriod { days: vec![1, 2, 3, 4, 5], start: "09:00".into(), end: "17:00".into() }],
        dates: [holidays(year), holidays(year + 1)].concat(),
        last_year_covered: year + 1,
    }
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
        (RENEWALS, consumed().calendar(OFFICE.to_owned())),
        (DEAD_WEBHOOKS, unconsumed()),
        (WEBHOOKS, consumed().attempts_max(WEBHOOK_ATTEMPTS_MAX).dead_letter_queue(DEAD_WEBHOOKS)),
        (INVOICES, unconsumed().paused(true)),
        (JOBS, consumed()),
    ]
}
