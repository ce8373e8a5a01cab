//! The JSON form of a schedule's definition.

use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::new_message::NewMessage;
use super::protocol_data;
use crate::json::{Duration, ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{Problem, Result};

proto_enum! {
    /// The system that a cron expression was written for. Defaults to `dwell`.
    CronDialect
}

proto_enum! {
    /// The policy for missed firings. Defaults to `once`.
    Misfire
}

proto_enum! {
    /// The policy for a due time at which the previous run is unfinished. Defaults to `allow`.
    Overlap
}

proto_enum! {
    /// The policy for a due time at which the schedule's calendar is closed. Defaults to `skip`.
    WhenClosed
}

/// A message and when to publish it. Set one of `cron`, `every`, `every_days`, `every_months` and `dates`.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"cron": "0 9 * * MON-FRI", "time_zone": "Europe/Vienna", "message": {"queue": "reports"}}))]
pub struct ScheduleDefinition {
    /// A cron expression with five fields, or six with seconds first.
    cron: Option<String>,
    dialect: Option<CronDialect>,
    /// A fixed interval of at least 100 ms.
    every: Option<Duration>,
    /// An interval in calendar days, at the local time of `anchor`.
    every_days: Option<u32>,
    /// An interval in calendar months, at the local time of `anchor`.
    every_months: Option<u32>,
    /// Explicit due times, in ascending order.
    #[schema(max_items = 1000)]
    dates: Option<Vec<Timestamp>>,
    /// The IANA time zone for `cron`, `every_days` or `every_months`. Defaults to UTC.
    time_zone: Option<String>,
    /// The time from which an interval is counted. Defaults to `start_at`, or else to now.
    anchor: Option<Timestamp>,
    /// The earliest due time, inclusive.
    start_at: Option<Timestamp>,
    /// The latest due time, exclusive.
    end_at: Option<Timestamp>,
    /// The maximum random delay of each firing.
    jitter: Option<Duration>,
    misfire: Option<Misfire>,
    /// The lateness at which a firing counts as missed. Defaults to one minute.
    misfire_after: Option<Duration>,
    /// The maximum number of missed firings to make up for, if `misfire` is `all`.
    misfires_max: Option<u32>,
    /// The number of firings after which the schedule finishes.
    firings_max: Option<u32>,
    overlap: Option<Overlap>,
    /// The calendar that skips or moves due times, in its own time zone.
    calendar: Option<String>,
    when_closed: Option<WhenClosed>,
    /// The message, with a `queue` or an `exchange`. At most 64 KiB. A preview needs no message.
    message: Option<NewMessage>,
    /// Opaque message options that another protocol set, such as header types. Send the value back in an update.
    protocol_data: Option<String>,
}

impl ScheduleDefinition {
    /// Removes and converts the fields of the recurrence. Fails if any remain, because they would be ignored.
    fn take_recurrence(&mut self) -> Result<Recurrence> {
        let mut time_zone = || self.time_zone.take().unwrap_or_default();
        let mut anchor_ms = || self.anchor.take().map(Timestamp::ms);
        let recurrence = match (self.cron.take(), self.every, (self.every_days, self.every_months), self.dates.take()) {
            (Some(expression), None, (None, None), None) => {
                let dialect = self.dialect.take().map_or(0, CronDialect::to_proto);
                Recurrence::Cron(v1::Cron { expression, time_zone: time_zone(), dialect })
            }
            (None, Some(every), (None, None), None) => {
                Recurrence::Interval(v1::Interval { every_ms: every.ms(), anchor_ms: anchor_ms() })
            }
            (_, _, (Some(0), _) | (_, Some(0)), _) => {
                return Err(Problem::invalid("`every_days` or `every_months` must be at least 1"));
            }
            (None, None, (days, months), None) if days.xor(months).is_some() => {
                let days = days.unwrap_or_default();
                let months = months.unwrap_or_default();
                Recurrence::CalendarInterval(v1::CalendarInterval {
                    days,
                    months,
                    anchor_ms: anchor_ms(),
                    time_zone: time_zone(),
                })
            }
            (None, None, (None, None), Some(dates)) => {
                Recurrence::Dates(v1::Dates { at_ms: dates.into_iter().map(Timestamp::ms).collect() })
            }
            _ => {
                return Err(Problem::invalid(
                    "set exactly one of `cron`, `every`, `every_days`, `every_months` and `dates`",
                ));
            }
        };
        match self {
            Self { dialect: Some(_), .. } => Err(Problem::invalid_field("dialect", "requires `cron`")),
            Self { anchor: Some(_), .. } => {
                Err(Problem::invalid_field("anchor", "requires `every`, `every_days` or `every_months`"))
            }
            Self { time_zone: Some(_), .. } => {
                Err(Problem::invalid_field("time_zone", "requires `cron`, `every_days` or `every_months`"))
            }
            _ => Ok(recurrence),
        }
    }

    fn with_recurrence(recurrence: Recurrence) -> Self {
        match recurrence {
            Recurrence::Cron(cron) => {
                Self { cron: Some(cron.expression), time_zone: present(cron.time_zone), ..Self::default() }
            }
            Recurrence::Interval(it) => {
                Self { every: Some(Duration(it.every_ms)), anchor: it.anchor_ms.map(Timestamp), ..Self::default() }
            }
            Recurrence::CalendarInterval(interval) => Self {
                every_days: present(interval.days),
                every_months: present(interval.months),
                anchor: interval.anchor_ms.map(Timestamp),
                time_zone: present(interval.time_zone),
                ..Self::default()
            },
            Recurrence::Dates(dates) => {
                Self { dates: Some(dates.at_ms.into_iter().map(Timestamp).collect()), ..Self::default() }
            }
        }
    }
}

impl TryFrom<ScheduleDefinition> for v1::ScheduleDefinition {
    type Error = Problem;

    fn try_from(mut json: ScheduleDefinition) -> Result<Self> {
        let message =
            json.message.take().map(v1::PublishMessage::try_from).transpose().map_err(|it| it.within("message"))?;
        Ok(Self {
            recurrence: Some(json.take_recurrence()?),
            start_at_ms: json.start_at.map(Timestamp::ms),
            end_at_ms: json.end_at.map(Timestamp::ms),
            jitter_ms: json.jitter.map_or(0, Duration::ms),
            misfire: json.misfire.map_or(0, Misfire::to_proto),
            misfire_after_ms: json.misfire_after.map_or(0, Duration::ms),
            misfires_max: json.misfires_max.unwrap_or_default(),
            firings_max: json.firings_max.unwrap_or_default(),
            overlap: json.overlap.map_or(0, Overlap::to_proto),
            calendar: json.calendar.unwrap_or_default(),
            when_closed: json.when_closed.map_or(0, WhenClosed::to_proto),
            message: message.map(|it| protocol_data::restore(it, json.protocol_data)).transpose()?,
        })
    }
}

impl From<v1::ScheduleDefinition> for ScheduleDefinition {
    fn from(proto: v1::ScheduleDefinition) -> Self {
        Self {
            start_at: proto.start_at_ms.map(Timestamp),
            end_at: proto.end_at_ms.map(Timestamp),
            jitter: Duration::nonzero(proto.jitter_ms),
            misfire: Misfire::from_proto(proto.misfire),
            misfire_after: Duration::nonzero(proto.misfire_after_ms),
            misfires_max: present(proto.misfires_max),
            firings_max: present(proto.firings_max),
            overlap: Overlap::from_proto(proto.overlap),
            calendar: present(proto.calendar),
            when_closed: WhenClosed::from_proto(proto.when_closed),
            protocol_data: proto.message.as_ref().and_then(protocol_data::extract),
            message: proto.message.map(Into::into),
            ..proto.recurrence.map(Self::with_recurrence).unwrap_or_default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_from_another_protocol_survives_a_round_trip() {
        let content = v1::Message {
            headers: [("retries".to_owned(), "3".to_owned())].into(),
            header_types: [("retries".to_owned(), v1::HeaderType::Integer.into())].into(),
            properties: vec![16, 0, 2].into(),
            ..Default::default()
        };
        let message = Some(content);
        let timing = Some(v1::Timing::default());
        let original = v1::ScheduleDefinition {
            recurrence: Some(Recurrence::Interval(v1::Interval { every_ms: 1000, anchor_ms: None })),
            message: Some(v1::PublishMessage {
                message,
                timing,
                routing_key: "jobs".to_owned(),
                mandatory: true,
                independent: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        let text = serde_json::to_string(&ScheduleDefinition::from(original.clone())).unwrap();
        let parsed: ScheduleDefinition = serde_json::from_str(&text).unwrap();
        assert_eq!(v1::ScheduleDefinition::try_from(parsed).unwrap(), original);
    }
}
