//! Validation of schedule requests.

use dwell_machine as machine;
use dwell_machine::limits::{
    DATES_MAX, HORIZON_MS, INTERVAL_DAYS_MAX, INTERVAL_MONTHS_MAX, INTERVAL_MS_MIN, MISFIRE_AFTER_MS_DEFAULT,
    MISFIRES_MAX, SCHEDULE_JITTER_MS_MAX, SCHEDULE_MESSAGE_BYTES_MAX,
};
use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;

use super::enums::{known, specified_or};
use super::publish::publish_message;
use super::{Checked, Limits, count, headers, invalid, name, optional_name, optional_time, text, time, under, within};
use crate::broker::error::Invalid;

/// The default time zone for cron expressions, calendar intervals and calendars.
pub(super) const TIME_ZONE_DEFAULT: &str = "UTC";
/// The maximum value of `misfire_after_ms`, which sets how late a schedule may fire before the occurrence counts as
/// missed.
const MISFIRE_AFTER_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The maximum number of upcoming due times that a client can request for a schedule.
const NEXT_MAX: u64 = 1000;

/// Validates a schedule declaration and converts it to a command.
///
/// `anchor_ms` is the default reference time for an interval schedule. It is used if the request specifies neither a
/// start time nor its own anchor.
pub fn declare_schedule(
    request: v1::DeclareScheduleRequest,
    limits: &Limits,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
    anchor_ms: u64,
) -> Checked<machine::DeclareSchedule> {
    name("schedule", &request.schedule)?;
    let mut given = request.definition.unwrap_or_default();
    let Some(message) = given.message.take() else { return invalid("definition.message", "must be set") };
    let message = under("definition.message", publish_message(message, limits, now_ms).and_then(recurring))?;
    let definition =
        machine::ScheduleDefinition { message, ..under("definition", timing(given, zones, now_ms, anchor_ms))? };
    // A partly rejected publish does not report the copies that it stored, so the schedule could not track them.
    if definition.skip_overlapping && definition.message.independent {
        return invalid("definition.message.independent", "must not be set in a schedule that skips overlapping runs");
    }
    Ok(machine::DeclareSchedule {
        schedule: request.schedule,
        definition,
        version: request.version,
        paused: request.paused,
        if_revision: request.if_revision,
        ..Default::default()
    })
}

/// Validates the conditions of a request to list schedules.
pub fn schedule_search(request: v1::ListSchedulesRequest) -> Checked<machine::ScheduleSearch> {
    headers("headers", &request.headers)?;
    text("message_id_prefix", &request.message_id_prefix)?;
    text("message_id", &request.message_id)?;
    text("queue", &request.queue)?;
    let filter = machine::Filter {
        headers: request.headers,
        message_id_prefix: request.message_id_prefix,
        message_id: request.message_id,
        ..machine::Filter::default()
    };
    Ok(machine::ScheduleSearch { prefix: request.prefix, queue: request.queue, filter })
}

/// Checks that a schedule can publish this message repeatedly. The message must not have absolute times or routing
/// overrides, and must not be too large.
fn recurring(message: machine::PublishMessage) -> Checked<machine::PublishMessage> {
    for (field, at_ms) in [
        ("timing.due_at_ms", message.due_at_ms),
        ("timing.expires_at_ms", message.expires_at_ms),
        ("timing.ttl_from_ms", message.ttl_from_ms),
    ] {
        if at_ms != 0 {
            return invalid(
                field,
                "must not be set in a schedule; use `delay` or `ttl`, which are relative to each firing",
            );
        }
    }
    if message.on_conflict.is_some() {
        return invalid("on_conflict", "must not be set in a schedule; use the schedule's overlap policy instead");
    }
    if message.calendar.is_some() {
        return invalid(
            "calendar",
            "must not be set in a schedule's message; set the schedule's own `calendar` instead",
        );
    }
    if let Some(routing_override) = &message.routing_override {
        let field = if routing_override.queue.is_empty() { "additional_routing_keys" } else { "queue" };
        return invalid(field, "must not be set in a schedule; bind the target queues to its exchange instead");
    }
    let bytes = message.content.size();
    if bytes > SCHEDULE_MESSAGE_BYTES_MAX {
        let max_kib = SCHEDULE_MESSAGE_BYTES_MAX / 1024;
        let problem = format!("must be at most {max_kib} KiB in a schedule, including headers (got {bytes} bytes)");
        return invalid("message.body", problem);
    }
    Ok(message)
}

/// Validates the number of upcoming due times to return, which must be at least `min`.
pub fn next_max(next_max: u32, min: u64) -> Checked<usize> {
    within("next_max", next_max.into(), min, NEXT_MAX).map(|next_max| next_max as usize)
}

/// Validates a request to preview a schedule. Returns the schedule definition and the number of due times to compute.
/// The definition may omit the message.
pub fn preview(
    request: v1::PreviewScheduleRequest,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
) -> Checked<(machine::ScheduleDefinition, usize)> {
    let next_max = next_max(request.next_max, 1)?;
    let definition = under("definition", timing(request.definition.unwrap_or_default(), zones, now_ms, now_ms))?;
    Ok((definition, next_max))
}

/// Validates all fields of a schedule definition except its message.
fn timing(
    given: v1::ScheduleDefinition,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
    anchor_ms: u64,
) -> Checked<machine::ScheduleDefinition> {
    let start_at_ms = optional_time("start_at_ms", given.start_at_ms, now_ms)?;
    let end_at_ms = optional_time("end_at_ms", given.end_at_ms, now_ms)?;
    if end_at_ms != 0 && end_at_ms <= start_at_ms {
        return invalid(
            "end_at_ms",
            format!("must be after `start_at` (got {} ms before it)", start_at_ms - end_at_ms),
        );
    }
    let anchor_ms = if start_at_ms == 0 { anchor_ms } else { start_at_ms };
    let (field, pattern) = match given.recurrence {
        Some(Recurrence::Cron(given)) => ("cron", machine::Pattern::Cron(under("cron", cron(given, zones))?)),
        Some(Recurrence::Interval(given)) => {
            ("interval", machine::Pattern::Interval(under("interval", interval(given, now_ms, anchor_ms))?))
        }
        Some(Recurrence::CalendarInterval(given)) => {
            let interval = under("calendar_interval", calendar_interval(given, zones, now_ms, anchor_ms))?;
            ("calendar_interval", machine::Pattern::CalendarInterval(interval))
        }
        Some(Recurrence::Dates(given)) => ("dates", machine::Pattern::Dates(under("dates", dates(&given, now_ms))?)),
        None => return invalid("recurrence", "must be set to `cron`, `interval`, `calendar_interval` or `dates`"),
    };
    let definition = machine::ScheduleDefinition {
        recurrence: machine::Recurrence { pattern: Some(pattern) },
        start_at_ms,
        end_at_ms,
        jitter_ms: within("jitter_ms", given.jitter_ms, 0, SCHEDULE_JITTER_MS_MAX)?,
        misfire_after_ms: match given.misfire_after_ms {
            0 => MISFIRE_AFTER_MS_DEFAULT,
            after_ms => within("misfire_after_ms", after_ms, 1, MISFIRE_AFTER_MS_MAX)?,
        },
        misfires_max: misfires_max(given.misfire, given.misfires_max)?,
        message: machine::PublishMessage::default(),
        firings_max: given.firings_max,
        skip_overlapping: skips_overlapping(given.overlap)?,
        when_closed: when_closed(&given.calendar, given.when_closed)?.into(),
        calendar: given.calendar,
    };
    check_recurrence(field, &definition, zones, now_ms)?;
    Ok(definition)
}

/// Validates a schedule's calendar, and returns the policy for the due times at which it is closed.
fn when_closed(calendar: &str, policy: i32) -> Checked<machine::WhenClosed> {
    optional_name("calendar", calendar)?;
    if calendar.is_empty() && policy != 0 {
        return invalid("when_closed", "requires `calendar`");
    }
    specified_or("when_closed", policy, machine::WhenClosed::Skip)
}

/// Checks that the state machine can evaluate the cron expression and time zone. This keeps invalid schedules out of
/// the Raft log.
fn check_recurrence(
    field: &str,
    definition: &machine::ScheduleDefinition,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
) -> Checked<()> {
    match machine::preview(definition, zones, None, now_ms, 1) {
        Ok(_) => Ok(()),
        Err(refusal) => Err(Invalid { field: field.to_owned(), problem: format!("is invalid: {refusal}") }),
    }
}

/// Returns the warnings about a definition's cron expression. An invalid expression has none.
pub fn cron_warnings(
    definition: Option<&v1::ScheduleDefinition>,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
) -> Vec<String> {
    let Some(Recurrence::Cron(given)) = definition.and_then(|it| it.recurrence.as_ref()) else { return Vec::new() };
    let Ok(translation) = translate(given) else { return Vec::new() };
    let applies =
        |_: &String| cron(given.clone(), zones).is_ok_and(|cron| machine::meets_transition(&cron, zones, now_ms));
    translation.transition_warning.filter(applies).into_iter().chain(translation.warnings).collect()
}

fn translate(given: &v1::Cron) -> Checked<machine::CronTranslation> {
    let dialect = match known("dialect", given.dialect)? {
        v1::CronDialect::Unspecified | v1::CronDialect::Dwell => machine::CronDialect::Dwell,
        v1::CronDialect::Kubernetes => machine::CronDialect::Kubernetes,
        v1::CronDialect::Spring => machine::CronDialect::Spring,
        v1::CronDialect::Quartz => machine::CronDialect::Quartz,
        v1::CronDialect::Eventbridge => machine::CronDialect::EventBridge,
    };
    machine::translate_cron(&given.expression, dialect)
        .or_else(|error| invalid("expression", format!("is invalid: {error}")))
}

/// Checks that a time zone exists, and applies the default.
pub(super) fn zone_name(zones: &machine::TimeZoneDatabase, given: String) -> Checked<String> {
    text("time_zone", &given)?;
    let name = if given.is_empty() { TIME_ZONE_DEFAULT.to_owned() } else { given };
    if zones.offset_s(&name, 0).is_none() {
        return invalid("time_zone", format!("must be an IANA name such as `Europe/Vienna` or `UTC` (got `{name}`)"));
    }
    Ok(name)
}

fn cron(given: v1::Cron, zones: &machine::TimeZoneDatabase) -> Checked<machine::Cron> {
    let translation = translate(&given)?;
    let inline_zone = translation.time_zone;
    let time_zone = zone_name(
        zones,
        match &inline_zone {
            Some(inline) if given.time_zone.is_empty() => inline.clone(),
            _ => given.time_zone,
        },
    )?;
    if let Some(inline) = inline_zone.filter(|inline| *inline != time_zone) {
        return invalid("time_zone", format!("must be omitted or match {inline} in the expression (got {time_zone})"));
    }
    machine::Cron::new(&translation.expression, time_zone).or_else(|error| {
        let reason = match error {
            machine::RecurrenceError::Expression(reason) => reason.to_string(),
            other => other.to_string(),
        };
        invalid("expression", format!("is invalid: {reason}"))
    })
}

fn interval(given: v1::Interval, now_ms: u64, anchor_ms: u64) -> Checked<machine::Interval> {
    let every_ms = within("every_ms", given.every_ms, INTERVAL_MS_MIN, HORIZON_MS)?;
    let anchor_ms = given.anchor_ms.map_or(Ok(anchor_ms), |anchor_ms| time("anchor_ms", anchor_ms, now_ms))?;
    Ok(machine::Interval { every_ms, anchor_ms })
}

fn calendar_interval(
    given: v1::CalendarInterval,
    zones: &machine::TimeZoneDatabase,
    now_ms: u64,
    anchor_ms: u64,
) -> Checked<machine::CalendarInterval> {
    let v1::CalendarInterval { days, months, .. } = given;
    for (field, length, max) in [("days", days, INTERVAL_DAYS_MAX), ("months", months, INTERVAL_MONTHS_MAX)] {
        if length > max {
            return invalid(field, format!("must be at most {max} {field} (got {length})"));
        }
    }
    let anchor_ms = given.anchor_ms.map_or(Ok(anchor_ms), |anchor_ms| time("anchor_ms", anchor_ms, now_ms))?;
    let time_zone = zone_name(zones, given.time_zone)?;
    let anchor_offset_s = zones.offset_s(&time_zone, anchor_ms).unwrap_or(0);
    Ok(machine::CalendarInterval { days, months, anchor_ms, time_zone, anchor_offset_s })
}

fn dates(given: &v1::Dates, now_ms: u64) -> Checked<machine::Dates> {
    count("at_ms", given.at_ms.len(), 1, DATES_MAX)?;
    let mut at_ms = Vec::with_capacity(given.at_ms.len());
    for (position, date) in given.at_ms.iter().enumerate() {
        let field = format!("at_ms[{position}]");
        let date = time(&field, *date, now_ms)?;
        if at_ms.last().is_some_and(|last| *last >= date) {
            return invalid(&field, "must be later than the previous date");
        }
        at_ms.push(date);
    }
    Ok(machine::Dates { at_ms })
}

fn skips_overlapping(overlap: i32) -> Checked<bool> {
    Ok(known::<v1::Overlap>("overlap", overlap)? == v1::Overlap::Skip)
}

fn misfires_max(misfire: i32, max: u32) -> Checked<u32> {
    match known("misfire", misfire)? {
        v1::Misfire::Skip => Ok(0),
        v1::Misfire::Unspecified | v1::Misfire::Once => Ok(1),
        v1::Misfire::All if (1..=MISFIRES_MAX).contains(&max) => Ok(max),
        v1::Misfire::All => {
            invalid("misfires_max", format!("must be between 1 and {MISFIRES_MAX} with MISFIRE_ALL (got {max})"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const ANCHOR_MS: u64 = NOW_MS - 5;

    fn every(every_ms: i64) -> v1::ScheduleDefinition {
        let recurrence = Some(Recurrence::Interval(v1::Interval { every_ms, anchor_ms: None }));
        let message = Some(v1::PublishMessage { routing_key: "q".into(), ..Default::default() });
        v1::ScheduleDefinition { recurrence, message, ..Default::default() }
    }

    fn declared(definition: v1::ScheduleDefinition) -> Result<machine::ScheduleDefinition, String> {
        let request =
            v1::DeclareScheduleRequest { schedule: "s".into(), definition: Some(definition), ..Default::default() };
        let limits = Limits { body_bytes_max: 8 };
        declare_schedule(request, &limits, &machine::TimeZoneDatabase::original(), NOW_MS, ANCHOR_MS)
            .map(|declare| declare.definition)
            .map_err(|error| error.to_string())
    }

    fn anchor_of(definition: &machine::ScheduleDefinition) -> Option<u64> {
        match &definition.recurrence.pattern {
            Some(machine::Pattern::Interval(interval)) => Some(interval.anchor_ms),
            _ => None,
        }
    }

    #[test]
    fn omitted_fields_get_defaults() {
        let definition = declared(every(1000)).unwrap();
        assert_eq!((definition.misfires_max, definition.misfire_after_ms), (1, 60_000));
        assert_eq!(anchor_of(&definition), Some(ANCHOR_MS));
        let start = v1::ScheduleDefinition { start_at_ms: Some(NOW_MS as i64 + 7), ..every(1000) };
        assert_eq!(anchor_of(&declared(start).unwrap()), Some(NOW_MS + 7));
        let recurrence = Some(Recurrence::Cron(v1::Cron { expression: "0 9 * * *".into(), ..Default::default() }));
        let definition = declared(v1::ScheduleDefinition { recurrence, ..every(1000) }).unwrap();
        let expected = machine::Cron { expression: "0 9 * * *".into(), time_zone: "UTC".into(), grammar: 1 };
        assert_eq!(definition.recurrence.pattern, Some(machine::Pattern::Cron(expected)));
    }

    #[test]
    fn the_misfire_policy_determines_misfires_max() {
        let with = |misfire: v1::Misfire, misfires_max| {
            let definition = v1::ScheduleDefinition { misfire: misfire.into(), misfires_max, ..every(1000) };
            declared(definition).map(|definition| definition.misfires_max)
        };
        assert_eq!(with(v1::Misfire::Skip, 0), Ok(0));
        assert_eq!(with(v1::Misfire::Once, 0), Ok(1));
        assert_eq!(with(v1::Misfire::All, 1000), Ok(1000));
        for max in [0, 1001] {
            let expected = format!("`definition.misfires_max` must be between 1 and 1000 with MISFIRE_ALL (got {max})");
            assert_eq!(with(v1::Misfire::All, max).unwrap_err(), expected);
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_their_field_path() {
        let now = NOW_MS as i64;
        let dates = |at_ms: Vec<i64>| Some(Recurrence::Dates(v1::Dates { at_ms }));
        let cron = |expression: String, time_zone: &str| {
            Some(Recurrence::Cron(v1::Cron { expression, time_zone: time_zone.into(), ..Default::default() }))
        };
        let calendar = |days, months, time_zone: &str| {
            let interval = v1::CalendarInterval { days, months, anchor_ms: None, time_zone: time_zone.into() };
            Some(Recurrence::CalendarInterval(interval))
        };
        let in_tokyo = |dialect| {
            let expression = "CRON_TZ=Asia/Tokyo 0 9 * * *".to_owned();
            Some(Recurrence::Cron(v1::Cron { expression, time_zone: "UTC".into(), dialect }))
        };
        let independent = Some(v1::PublishMessage { routing_key: "q".into(), independent: true, ..Default::default() });
        let with = |recurrence| v1::ScheduleDefinition { recurrence, ..every(1000) };
        for (definition, field) in [
            (every(99), "definition.interval.every_ms"),
            (with(None), "definition.recurrence"),
            (with(calendar(3651, 0, "")), "definition.calendar_interval.days"),
            (with(calendar(0, 121, "")), "definition.calendar_interval.months"),
            (with(calendar(0, 0, "")), "definition.calendar_interval"),
            (with(calendar(1, 0, "Europe/Nowhere")), "definition.calendar_interval.time_zone"),
            (with(in_tokyo(9)), "definition.cron.dialect"),
            (with(in_tokyo(v1::CronDialect::Kubernetes.into())), "definition.cron.time_zone"),
            (v1::ScheduleDefinition { overlap: 9, ..every(1000) }, "definition.overlap"),
            (
                v1::ScheduleDefinition { overlap: v1::Overlap::Skip.into(), message: independent, ..every(1000) },
                "definition.message.independent",
            ),
            (with(dates(vec![])), "definition.dates.at_ms"),
            (with(dates(vec![now; 1001])), "definition.dates.at_ms"),
            (with(dates(vec![now, now])), "definition.dates.at_ms[1]"),
            (with(dates(vec![now / 1000])), "definition.dates.at_ms[0]"),
            (with(cron(String::new(), "")), "definition.cron.expression"),
            (with(cron("0 9 * * *".into(), &"x".repeat(256))), "definition.cron.time_zone"),
            (with(cron("61 * * * *".into(), "")), "definition.cron.expression"),
            (with(cron("0 0 30 2 *".into(), "")), "definition.cron"),
            (with(cron("0 9 * * *".into(), "Europe/Nowhere")), "definition.cron.time_zone"),
            (v1::ScheduleDefinition { jitter_ms: -1, ..every(1000) }, "definition.jitter_ms"),
            (v1::ScheduleDefinition { misfire_after_ms: 86_400_001, ..every(1000) }, "definition.misfire_after_ms"),
            (v1::ScheduleDefinition { misfire: 9, ..every(1000) }, "definition.misfire"),
            (v1::ScheduleDefinition { message: None, ..every(1000) }, "definition.message"),
            (
                v1::ScheduleDefinition { message: Some(Default::default()), ..every(1000) },
                "definition.message.routing_key",
            ),
            (
                v1::ScheduleDefinition { start_at_ms: Some(now), end_at_ms: Some(now), ..every(1000) },
                "definition.end_at_ms",
            ),
        ] {
            let problem = declared(definition).unwrap_err();
            assert!(problem.starts_with(&format!("`{field}` ")), "{field}: {problem}");
        }
    }

    #[test]
    fn a_preview_needs_no_message_and_shows_1_to_1000_due_times() {
        let with = |next_max| {
            let definition = Some(v1::ScheduleDefinition { message: None, ..every(1000) });
            preview(v1::PreviewScheduleRequest { definition, next_max }, &machine::TimeZoneDatabase::original(), NOW_MS)
                .map_err(|error| error.to_string())
        };
        assert_eq!(with(3).unwrap().1, 3);
        assert_eq!(with(0).unwrap_err(), "`next_max` must be between 1 and 1000 (got 0)");
        assert_eq!(with(1001).unwrap_err(), "`next_max` must be between 1 and 1000 (got 1001)");
    }
}
