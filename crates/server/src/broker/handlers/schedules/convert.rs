//! Converts schedules to their API form.

use dwell_machine::{FiringOutcome, FiringRecord, Pattern, PublishMessage, ScheduleDefinition, ScheduleView};
use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;
use dwell_proto::v1::timing::Visible;

use crate::broker::convert::{MachineEnum as _, signed};

/// Converts a schedule. Without `may_browse`, only the destination of its message remains.
pub(super) fn schedule_to_proto(view: ScheduleView, warnings: Vec<String>, may_browse: bool) -> v1::Schedule {
    let mut definition = definition_to_proto(view.definition);
    if !may_browse && let Some(v1::PublishMessage { exchange, routing_key, queue, .. }) = definition.message.take() {
        definition.message = Some(v1::PublishMessage { exchange, routing_key, queue, ..Default::default() });
    }
    v1::Schedule {
        name: view.name,
        definition: Some(definition),
        content_hidden: !may_browse,
        paused: view.paused,
        next_due_at_ms: signed(view.held_due_ms.iter().copied().min().unwrap_or(view.next_due_ms)),
        fired: view.fired,
        firings_left: view.firings_left,
        created_at_ms: signed(view.created_at_ms),
        warnings,
        owner: view.owner,
        version: view.version,
    }
}

pub(super) fn firing_to_proto(firing: FiringRecord) -> v1::Firing {
    v1::Firing {
        outcome: firing.outcome().to_api().into(),
        due_at_ms: signed(firing.due_ms),
        fired_at_ms: signed(firing.fired_ms),
        error: firing.explanation(),
        skipped: matches!(firing.outcome(), FiringOutcome::Skipped | FiringOutcome::Overlapped),
        sequences: firing.sequences,
    }
}

fn definition_to_proto(definition: ScheduleDefinition) -> v1::ScheduleDefinition {
    let misfire = match definition.misfires_max {
        0 => v1::Misfire::Skip,
        1 => v1::Misfire::Once,
        _ => v1::Misfire::All,
    };
    let overlap = if definition.skip_overlapping { v1::Overlap::Skip } else { v1::Overlap::Allow };
    let when_closed =
        if definition.calendar.is_empty() { v1::WhenClosed::Unspecified } else { definition.when_closed().to_api() };
    v1::ScheduleDefinition {
        recurrence: definition.recurrence.pattern.map(recurrence_to_proto),
        start_at_ms: optional(definition.start_at_ms),
        end_at_ms: optional(definition.end_at_ms),
        jitter_ms: signed(definition.jitter_ms),
        misfire: misfire.into(),
        misfire_after_ms: signed(definition.misfire_after_ms),
        misfires_max: if misfire == v1::Misfire::All { definition.misfires_max } else { 0 },
        message: Some(message_of(definition.message)),
        firings_max: definition.firings_max,
        overlap: overlap.into(),
        calendar: definition.calendar,
        when_closed: when_closed.into(),
    }
}

fn recurrence_to_proto(pattern: Pattern) -> Recurrence {
    match pattern {
        Pattern::Cron(cron) => {
            Recurrence::Cron(v1::Cron { expression: cron.expression, time_zone: cron.time_zone, ..Default::default() })
        }
        Pattern::Interval(interval) => Recurrence::Interval(v1::Interval {
            every_ms: signed(interval.every_ms),
            anchor_ms: Some(signed(interval.anchor_ms)),
        }),
        Pattern::CalendarInterval(interval) => Recurrence::CalendarInterval(v1::CalendarInterval {
            days: interval.days,
            months: interval.months,
            anchor_ms: Some(signed(interval.anchor_ms)),
            time_zone: interval.time_zone,
        }),
        Pattern::Dates(dates) => Recurrence::Dates(v1::Dates { at_ms: dates.at_ms.into_iter().map(signed).collect() }),
    }
}

fn message_of(message: PublishMessage) -> v1::PublishMessage {
    let timing = timing_to_proto(&message);
    let content = message.content;
    v1::PublishMessage {
        routing_key: message.routing_key,
        message: Some(v1::Message {
            body: content.body,
            headers: content.headers,
            content_type: content.content_type,
            correlation_id: content.correlation_id,
            reply_to: content.reply_to,
            message_id: content.message_id,
            properties: content.properties.into(),
            header_types: content.header_types,
            priority: message.priority,
        }),
        timing: (timing != v1::Timing::default()).then_some(timing),
        exchange: message.exchange,
        mandatory: message.mandatory,
        dedupe_id: message.dedupe_id,
        unique: message.unique,
        independent: message.independent,
        group: message.group,
        // Schedules do not support these fields.
        calendar: None,
        additional_routing_keys: Vec::new(),
        queue: String::new(),
        on_conflict: None,
        client_address: String::new(),
    }
}

fn timing_to_proto(message: &PublishMessage) -> v1::Timing {
    let visible = match (message.due_at_ms, message.delay_ms) {
        (0, 0) => message.immediate.then_some(Visible::DelayMs(0)),
        (0, delay_ms) => Some(Visible::DelayMs(signed(delay_ms))),
        (due_at_ms, _) => Some(Visible::DueAtMs(signed(due_at_ms))),
    };
    v1::Timing {
        from_x_delay: message.from_x_delay,
        zero_ttl: message.zero_ttl,
        visible,
        ttl_ms: optional(message.ttl_ms),
        expires_at_ms: optional(message.expires_at_ms),
        ttl_from_ms: optional(message.ttl_from_ms),
        was_held: message.was_held,
        was_received: message.was_received,
    }
}

/// Converts 0 to `None`. The state machine uses 0 to represent an unset value.
fn optional(value: u64) -> Option<i64> {
    (value != 0).then(|| signed(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::validate::{Limits, declare_schedule};

    const NOW_MS: u64 = 1_800_000_000_000;

    /// Returns `definition` as the API would report it after the schedule is declared.
    fn shown(definition: v1::ScheduleDefinition) -> v1::ScheduleDefinition {
        let request =
            v1::DeclareScheduleRequest { schedule: "s".into(), definition: Some(definition), ..Default::default() };
        let limits = Limits { body_bytes_max: 100 };
        definition_to_proto(
            declare_schedule(request, &limits, &dwell_machine::TimeZoneDatabase::original(), NOW_MS, NOW_MS)
                .unwrap()
                .definition,
        )
    }

    fn full(recurrence: Recurrence, visible: Visible) -> v1::ScheduleDefinition {
        v1::ScheduleDefinition {
            recurrence: Some(recurrence),
            start_at_ms: Some(NOW_MS as i64),
            end_at_ms: Some(NOW_MS as i64 + 1_000_000),
            jitter_ms: 5,
            misfire: v1::Misfire::All.into(),
            misfire_after_ms: 6,
            misfires_max: 7,
            firings_max: 12,
            overlap: v1::Overlap::Allow.into(),
            calendar: String::new(),
            when_closed: v1::WhenClosed::Unspecified.into(),
            message: Some(v1::PublishMessage {
                routing_key: "k".into(),
                message: Some(v1::Message {
                    body: "body".into(),
                    headers: [("color".to_owned(), "red".to_owned())].into(),
                    content_type: "text/plain".into(),
                    correlation_id: "c".into(),
                    reply_to: "r".into(),
                    message_id: "m".into(),
                    properties: "p".into(),
                    header_types: Default::default(),
                    priority: 8,
                }),
                timing: Some(v1::Timing {
                    from_x_delay: true,
                    zero_ttl: true,
                    visible: Some(visible),
                    ttl_ms: Some(9),
                    expires_at_ms: None,
                    ttl_from_ms: None,
                    was_held: true,
                    was_received: true,
                }),
                exchange: "e".into(),
                mandatory: true,
                dedupe_id: "d".into(),
                unique: true,
                independent: true,
                group: "g".into(),
                ..Default::default()
            }),
        }
    }

    #[test]
    fn a_schedule_definition_round_trips() {
        let at = NOW_MS as i64 + 60_000;
        let cron =
            v1::Cron { expression: "0 9 * * MON".into(), time_zone: "Europe/Vienna".into(), ..Default::default() };
        let monthly = v1::CalendarInterval { days: 0, months: 1, anchor_ms: Some(at), time_zone: "Asia/Tokyo".into() };
        for (recurrence, visible) in [
            (Recurrence::CalendarInterval(monthly), Visible::DelayMs(0)),
            (Recurrence::Cron(cron), Visible::DelayMs(0)),
            (Recurrence::Interval(v1::Interval { every_ms: 1000, anchor_ms: Some(at) }), Visible::DelayMs(3)),
            (Recurrence::Dates(v1::Dates { at_ms: vec![at, at + 1] }), Visible::DelayMs(60_000)),
        ] {
            let definition = full(recurrence, visible);
            assert_eq!(shown(definition.clone()), definition);
        }
    }

    #[test]
    fn schedule_defaults_are_returned() {
        let recurrence = Some(Recurrence::Interval(v1::Interval { every_ms: 1000, anchor_ms: None }));
        let message = Some(v1::PublishMessage { routing_key: "q".into(), ..Default::default() });
        let shown = shown(v1::ScheduleDefinition { recurrence, message, ..Default::default() });
        assert_eq!((shown.misfire(), shown.misfires_max, shown.misfire_after_ms), (v1::Misfire::Once, 0, 60_000));
        assert_eq!((shown.start_at_ms, shown.message.unwrap().timing), (None, None));
        let anchored = v1::Interval { every_ms: 1000, anchor_ms: Some(NOW_MS as i64) };
        assert_eq!(shown.recurrence, Some(Recurrence::Interval(anchored)));
    }
}
