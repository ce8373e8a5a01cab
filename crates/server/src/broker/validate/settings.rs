//! Validation of queue settings.

use dwell_machine as machine;
use dwell_machine::limits::{
    AGING_MS_MIN, DEDUPE_WINDOW_MS_DEFAULT, DEDUPE_WINDOW_MS_MAX, DELIVERY_LIMIT_MAX, HORIZON_MS,
    LEASE_TIMEOUT_MS_DEFAULT, SET_TIME_MS_MAX, TIMEOUT_MS_MIN,
};
use dwell_proto::settings::{FIELDS, copy};
use dwell_proto::v1;

use super::delivery_limits::{concurrency, group_concurrency, rate_limit};
use super::enums::{known, specified_or};
use super::failed::failed_settings;
use super::history::history_settings;
use super::push::push_settings;
use super::{Checked, count, invalid, name, optional_name, priority, text, timeout, under, within};

/// The earliest end of a pause, in 1973. A lower number is a duration, or a time in seconds.
const PAUSED_UNTIL_MS_MIN: u64 = 100_000_000_000;

/// Validates queue settings and fills in the defaults.
pub fn queue_settings(settings: Option<v1::QueueSettings>) -> Checked<machine::QueueSettings> {
    let mut settings = under("settings", all(settings.unwrap_or_default()))?;
    settings.normalize_failed();
    settings.check_combination().or_else(|broken| invalid(broken.field, broken.problem))?;
    Ok(settings)
}

/// Validates a queue declaration and converts it to a command.
pub fn declare_queue(request: v1::DeclareQueueRequest) -> Checked<machine::DeclareQueue> {
    let v1::DeclareQueueRequest { queue, settings, declared_with, version } = request;
    name("queue", &queue)?;
    let settings = queue_settings(settings)?;
    super::declared_with(&declared_with)?;
    if version > 0 && settings.amqp.is_some() {
        return invalid("version", format!("must be 0 if `settings.amqp` is set (got {version})"));
    }
    Ok(machine::DeclareQueue { queue, settings, declared_with, version, ..Default::default() })
}

/// Validates a queue update and converts it to a command. Settings that are not listed in `fields` are ignored.
pub fn update_queue(request: v1::UpdateQueueRequest) -> Checked<machine::UpdateQueue> {
    name("queue", &request.queue)?;
    count("fields", request.fields.len(), 1, FIELDS.len())?;
    let given = request.settings.unwrap_or_default();
    let mut named = v1::QueueSettings::default();
    for (position, field) in request.fields.iter().enumerate() {
        if field == "amqp" {
            return invalid(&format!("fields[{position}]"), "must not be `amqp`, which only a declaration can set");
        }
        if !copy(field, &given, &mut named) {
            return invalid(&format!("fields[{position}]"), format!("must name a queue setting (got `{field}`)"));
        }
    }
    Ok(machine::UpdateQueue { queue: request.queue, settings: under("settings", all(named))?, fields: request.fields })
}

fn all(settings: v1::QueueSettings) -> Checked<machine::QueueSettings> {
    let is_amqp = settings.amqp.is_some();
    optional_name("calendar", &settings.calendar)?;
    Ok(machine::QueueSettings {
        lease_timeout_ms: timeout("lease_timeout_ms", settings.lease_timeout_ms, LEASE_TIMEOUT_MS_DEFAULT)?,
        attempts_max: attempts_max(settings.attempts_max)?,
        default_delay_ms: within("default_delay_ms", settings.default_delay_ms, 0, HORIZON_MS)?,
        message_ttl_ms: within("message_ttl_ms", settings.message_ttl_ms, 0, HORIZON_MS)?,
        idle_ttl_ms: within("idle_ttl_ms", settings.idle_ttl_ms, 0, HORIZON_MS)?,
        messages_max: settings.messages_max,
        bytes_max: settings.bytes_max,
        overflow: specified_or("overflow", settings.overflow, machine::Overflow::Reject)?.into(),
        dead_letter: settings.dead_letter.map(|to| under("dead_letter", dead_letter(to, is_amqp))).transpose()?,
        priority_max: priority_max(settings.priority_max)?,
        dedupe_window_ms: dedupe_window(settings.dedupe_window_ms)?,
        single_active_consumer: settings.single_active_consumer,
        paused: settings.paused,
        backoff: settings.backoff.map(|policy| under("backoff", backoff(policy))).transpose()?,
        aging_ms: match settings.aging_ms {
            0 => 0,
            aging_ms => within("aging_ms", aging_ms, AGING_MS_MIN, HORIZON_MS)?,
        },
        work_timeout_ms: match settings.work_timeout_ms {
            0 => 0,
            timeout_ms => within("work_timeout_ms", timeout_ms, TIMEOUT_MS_MIN, HORIZON_MS)?,
        },
        auto_delete: settings.auto_delete,
        idle_discards: settings.idle_discards,
        limits_ready: settings.limits_ready,
        ready_bytes_max: settings.ready_bytes_max,
        dead_letter_strategy: known::<v1::DeadLetterStrategy>("dead_letter_strategy", settings.dead_letter_strategy)?
            .into(),
        amqp: settings.amqp.map(|given| under("amqp", amqp(given))).transpose()?,
        rate_limit: rate_limit("rate_limit", settings.rate_limit)?,
        concurrency_max: concurrency("concurrency_max", settings.concurrency_max)?,
        group_rate_limit: rate_limit("group_rate_limit", settings.group_rate_limit)?,
        group_concurrency_max: group_concurrency("group_concurrency_max", settings.group_concurrency_max)?,
        round_robin: settings.round_robin,
        history: under("history", history_settings(settings.history.unwrap_or_default()))?,
        failed: settings.failed.map(|given| under("failed", failed_settings(given))).transpose()?,
        push: settings.push.map(|given| under("push", push_settings(given))).transpose()?.map(Box::new),
        stalled_after_ms: match settings.stalled_after_ms {
            0 => 0,
            after_ms => within("stalled_after_ms", after_ms, TIMEOUT_MS_MIN, HORIZON_MS)?,
        },
        calendar: settings.calendar,
        paused_until_ms: paused_until(settings.paused_until_ms)?,
    })
}

/// Validates the end of a pause without regard to the current time, so that a declaration stays valid.
fn paused_until(at_ms: i64) -> Checked<u64> {
    match u64::try_from(at_ms) {
        Ok(at_ms @ (0 | PAUSED_UNTIL_MS_MIN..=SET_TIME_MS_MAX)) => Ok(at_ms),
        _ => {
            invalid("paused_until_ms", format!("must be a Unix time in milliseconds, from 1973 to 9999 (got {at_ms})"))
        }
    }
}

fn attempts_max(max: u32) -> Checked<u32> {
    within("attempts_max", max.into(), 0, u64::from(DELIVERY_LIMIT_MAX) + 1).map(|_| max)
}

/// Validates a dead-letter target. RabbitMQ accepts any routing key, even one that cannot be the name of a queue.
fn dead_letter(to: v1::DeadLetter, is_amqp: bool) -> Checked<machine::DeadLetter> {
    optional_name("exchange", &to.exchange)?;
    match &to.routing_key {
        Some(queue) if to.exchange.is_empty() && queue.ends_with(machine::HOLDING_QUEUE_SUFFIX) => {
            return invalid("routing_key", format!("must not be a holding queue (got `{queue}`); use its exchange"));
        }
        Some(queue) if to.exchange.is_empty() && !is_amqp => name("routing_key", queue)?,
        Some(key) => text("routing_key", key)?,
        None => {}
    }
    Ok(machine::DeadLetter { exchange: to.exchange, routing_key: to.routing_key })
}

fn amqp(given: v1::AmqpSettings) -> Checked<machine::AmqpSettings> {
    let v1::AmqpSettings { queue_type, ignores_priority, zero_ttl, zero_length, overflow, unlimited_deliveries } =
        given;
    known::<v1::QueueType>("queue_type", queue_type)?;
    known::<v1::AmqpOverflow>("overflow", overflow)?;
    Ok(machine::AmqpSettings { queue_type, ignores_priority, zero_ttl, zero_length, unlimited_deliveries, overflow })
}

/// Validates `priority_max` and normalizes the default value of 255 to `None`. This lets a client specify 255 when
/// redeclaring a queue that was created without the setting.
fn priority_max(max: Option<u32>) -> Checked<Option<u32>> {
    let max = max.map(|max| priority("priority_max", max)).transpose()?;
    Ok(max.filter(|max| *max != u32::from(u8::MAX)))
}

/// Validates the deduplication window. The default duration is normalized to 0, which means unset. A queue that was
/// created without this setting can therefore be redeclared with an explicit default value.
fn dedupe_window(window_ms: i64) -> Checked<u64> {
    let window_ms = within("dedupe_window_ms", window_ms, 0, DEDUPE_WINDOW_MS_MAX)?;
    Ok(if window_ms == DEDUPE_WINDOW_MS_DEFAULT { 0 } else { window_ms })
}

fn backoff(policy: v1::Backoff) -> Checked<machine::Backoff> {
    let kind = specified_or("kind", policy.kind, machine::BackoffKind::Fixed)?;
    let jitter_percent = policy.jitter_percent;
    within("jitter_percent", jitter_percent.into(), 0, 100)?;
    let base_ms = within("base_ms", policy.base_ms, 1, HORIZON_MS)?;
    Ok(machine::Backoff {
        kind: kind.into(),
        base_ms,
        cap_ms: match policy.cap_ms {
            0 => HORIZON_MS,
            cap_ms => within("cap_ms", cap_ms, base_ms, HORIZON_MS)?,
        },
        jitter_percent,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared(settings: v1::QueueSettings) -> Result<machine::QueueSettings, String> {
        queue_settings(Some(settings)).map_err(|error| error.to_string())
    }

    fn problem(settings: v1::QueueSettings) -> String {
        declared(settings).unwrap_err()
    }

    fn updated(settings: v1::QueueSettings, fields: &[&str]) -> Result<machine::UpdateQueue, String> {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let request = v1::UpdateQueueRequest { queue: "q".into(), settings: Some(settings), fields };
        update_queue(request).map_err(|error| error.to_string())
    }

    #[test]
    fn omitted_settings_get_defaults() {
        let settings = queue_settings(None).unwrap();
        let expected = machine::QueueSettings { lease_timeout_ms: 30_000, ..Default::default() };
        assert_eq!(settings, expected);
    }

    #[test]
    fn the_highest_priority_max_and_none_are_the_same() {
        let with = |priority_max| declared(v1::QueueSettings { priority_max, ..Default::default() });
        assert_eq!(with(Some(255)), with(None));
        assert_eq!(with(Some(9)).unwrap().priority_max, Some(9));
        assert_eq!(with(Some(256)).unwrap_err(), "`settings.priority_max` must be between 0 and 255 (got 256)");
    }

    #[test]
    fn the_default_dedupe_window_equals_an_unset_one() {
        let unset = machine::QueueSettings { lease_timeout_ms: 30_000, ..Default::default() };
        let with = |dedupe_window_ms| declared(v1::QueueSettings { dedupe_window_ms, ..Default::default() }).unwrap();
        assert_eq!(with(0), unset);
        assert_eq!(with(300_000), unset);
        assert_eq!(with(1).dedupe_window_ms, 1);
    }

    #[test]
    fn out_of_range_settings_are_rejected_by_name() {
        let none = v1::QueueSettings::default;
        for (settings, expected) in [
            (
                v1::QueueSettings { lease_timeout_ms: 99, ..none() },
                "`settings.lease_timeout_ms` must be between 100 ms and 1 day (got 99 ms)",
            ),
            (
                v1::QueueSettings { default_delay_ms: -1, ..none() },
                "`settings.default_delay_ms` must be between 0 and 10 years (got -1 ms)",
            ),
            (
                v1::QueueSettings { message_ttl_ms: -1, ..none() },
                "`settings.message_ttl_ms` must be between 0 and 10 years (got -1 ms)",
            ),
            (
                v1::QueueSettings { idle_ttl_ms: -1, ..none() },
                "`settings.idle_ttl_ms` must be between 0 and 10 years (got -1 ms)",
            ),
            (
                v1::QueueSettings { overflow: 4, ..none() },
                "`settings.overflow` must be one of reject, drop_head, dead_letter_head (got 4)",
            ),
            (
                v1::QueueSettings { dedupe_window_ms: 604_800_001, ..none() },
                "`settings.dedupe_window_ms` must be between 0 and 7 days (got 604800001 ms)",
            ),
            (
                v1::QueueSettings { dead_letter_strategy: 3, ..none() },
                "`settings.dead_letter_strategy` must be one of at_least_once, at_most_once (got 3)",
            ),
            (
                v1::QueueSettings { amqp: Some(v1::AmqpSettings { queue_type: 3, ..Default::default() }), ..none() },
                "`settings.amqp.queue_type` must be one of classic, quorum (got 3)",
            ),
            (
                v1::QueueSettings { aging_ms: 99, ..none() },
                "`settings.aging_ms` must be between 100 ms and 10 years (got 99 ms)",
            ),
            (
                v1::QueueSettings { attempts_max: 2_147_483_649, ..none() },
                "`settings.attempts_max` must be between 0 and 2147483648 (got 2147483649)",
            ),
        ] {
            assert_eq!(problem(settings), expected);
        }
    }

    #[test]
    fn dead_letters_go_to_a_queue_by_its_name_or_to_an_exchange_by_any_key() {
        let with = |exchange: &str, routing_key: Option<&str>| {
            let to = v1::DeadLetter { exchange: exchange.into(), routing_key: routing_key.map(Into::into) };
            declared(v1::QueueSettings { dead_letter: Some(to), ..Default::default() })
        };
        assert_eq!(with("", Some("")).unwrap_err(), "`settings.dead_letter.routing_key` must not be empty");
        assert!(with("", Some("later@delayed")).unwrap_err().contains("must not be a holding queue"));
        assert!(with("graveyard", Some("")).is_ok());
        assert!(with("", None).is_ok());
        assert_eq!(
            with("a\nb", None).unwrap_err(),
            "`settings.dead_letter.exchange` must not contain control characters"
        );
    }

    #[test]
    fn an_amqp_queue_accepts_an_empty_dead_letter_key() {
        let dead_letter = Some(v1::DeadLetter { exchange: String::new(), routing_key: Some(String::new()) });
        let amqp = Some(v1::AmqpSettings::default());
        assert!(declared(v1::QueueSettings { dead_letter, amqp, ..Default::default() }).is_ok());
    }

    #[test]
    fn amqp_settings_cannot_be_updated() {
        assert_eq!(
            updated(v1::QueueSettings::default(), &["amqp"]).unwrap_err(),
            "`fields[0]` must not be `amqp`, which only a declaration can set"
        );
    }

    #[test]
    fn backoff_requires_a_base_and_its_cap_defaults_to_ten_years() {
        let with = |backoff| declared(v1::QueueSettings { backoff: Some(backoff), ..Default::default() });
        let policy = with(v1::Backoff { base_ms: 5, ..Default::default() }).unwrap().backoff.unwrap();
        assert_eq!((policy.base_ms, policy.cap_ms, policy.kind()), (5, HORIZON_MS, machine::BackoffKind::Fixed));
        assert_eq!(
            with(v1::Backoff::default()).unwrap_err(),
            "`settings.backoff.base_ms` must be between 1 ms and 10 years (got 0)"
        );
        assert_eq!(
            with(v1::Backoff { base_ms: 5, jitter_percent: 101, ..Default::default() }).unwrap_err(),
            "`settings.backoff.jitter_percent` must be between 0 and 100 (got 101)"
        );
        assert_eq!(
            with(v1::Backoff { kind: 4, base_ms: 5, ..Default::default() }).unwrap_err(),
            "`settings.backoff.kind` must be one of fixed, linear, exponential (got 4)"
        );
    }

    #[test]
    fn a_backoff_cap_below_its_base_is_rejected() {
        let with = |cap_ms| v1::QueueSettings {
            backoff: Some(v1::Backoff { base_ms: 500, cap_ms, ..Default::default() }),
            ..Default::default()
        };
        assert!(declared(with(500)).is_ok());
        assert_eq!(problem(with(499)), "`settings.backoff.cap_ms` must be between 500 ms and 10 years (got 499 ms)");
        assert_eq!(updated(with(499), &["backoff"]).unwrap_err(), problem(with(499)));
    }

    #[test]
    fn an_update_ignores_unlisted_settings() {
        let given = v1::QueueSettings { paused: true, aging_ms: 1, ..Default::default() };
        let update = updated(given.clone(), &["paused"]).unwrap();
        assert_eq!((update.settings.paused, update.settings.aging_ms), (true, 0));
        assert_eq!(update.fields, ["paused"]);
        assert_eq!(
            updated(given, &["paused", "aging_ms"]).unwrap_err(),
            "`settings.aging_ms` must be between 100 ms and 10 years (got 1 ms)"
        );
    }

    #[test]
    fn an_update_rejects_an_empty_field_list_and_unknown_fields() {
        let none = v1::QueueSettings::default;
        assert_eq!(
            updated(none(), &[]).unwrap_err(),
            format!("`fields` must have 1 to {} entries (got 0)", FIELDS.len())
        );
        assert_eq!(
            updated(none(), &["paused", "color"]).unwrap_err(),
            "`fields[1]` must name a queue setting (got `color`)"
        );
    }
}
