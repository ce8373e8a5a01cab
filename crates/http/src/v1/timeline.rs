//! Forecasts of what becomes due.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::queues::QueueCounts;
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{Duration, ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::Result;
use crate::state::AppState;

const HOUR_MS: i64 = 60 * 60 * 1000;
const DAY_MS: i64 = 24 * HOUR_MS;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_timeline)).routes(routes!(get_forecast))
}

proto_enum! {
    /// A unit of local time. A day is shorter or longer than 24 hours when the clocks change.
    CalendarUnit
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct TimelineQuery {
    /// The queue. Defaults to all queues on which the user has a permission.
    queue: String,
    /// The start of the range. Defaults to now.
    from: Option<Timestamp>,
    /// The length of the range, at most 10 years. Defaults to one day.
    span: Option<Duration>,
    /// The length of a bucket. Defaults to minutes for a span of up to 3 hours, hours up to 3 days, days up to 120 days,
    /// and otherwise months.
    unit: Option<CalendarUnit>,
    /// The IANA name of the time zone in which buckets start. Defaults to `UTC`.
    time_zone: String,
}

/// A histogram of the messages and schedules that become due.
#[derive(Serialize, ToSchema)]
pub struct Timeline {
    /// The current cluster time.
    now: Timestamp,
    /// The length of a bucket.
    unit: Option<CalendarUnit>,
    /// The time zone in which buckets start.
    time_zone: String,
    /// The consecutive buckets, including empty ones.
    buckets: Vec<TimelineBucket>,
    /// The 50 queues with the most scheduled messages in the range, in descending order.
    queues: Vec<TimelineQueue>,
    /// The counts of the selected queues, regardless of the range.
    counts: QueueCounts,
    /// True if the firings of a calendar schedule were extrapolated, because it is due more than 1,500 times.
    firings_estimated: bool,
    /// True if the number of messages that delayed exchanges hold for the selected queue was estimated.
    messages_estimated: bool,
    /// True if some queues or schedules were omitted to limit the cost. Select one queue or a shorter range.
    truncated: bool,
}

impl From<v1::GetTimelineResponse> for Timeline {
    fn from(timeline: v1::GetTimelineResponse) -> Timeline {
        Timeline {
            now: Timestamp(timeline.now_ms),
            unit: CalendarUnit::from_proto(timeline.unit),
            time_zone: timeline.time_zone,
            buckets: timeline.buckets.into_iter().map(TimelineBucket::from).collect(),
            queues: timeline
                .queues
                .into_iter()
                .map(|it| TimelineQueue { name: it.name, messages: it.messages })
                .collect(),
            counts: timeline.counts.into(),
            messages_estimated: timeline.messages_estimated,
            firings_estimated: timeline.firings_estimated,
            truncated: timeline.truncated,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct TimelineBucket {
    start: Timestamp,
    /// The exclusive end.
    end: Timestamp,
    /// The time zone's offset at the start, in seconds east of UTC.
    utc_offset_seconds: i32,
    /// The number of scheduled messages that become due.
    messages: u64,
    /// The number of times that a schedule is due.
    firings: u64,
}

impl From<v1::TimelineBucket> for TimelineBucket {
    fn from(bucket: v1::TimelineBucket) -> TimelineBucket {
        let v1::TimelineBucket { start_ms, end_ms, utc_offset_seconds, messages, firings } = bucket;
        TimelineBucket { start: Timestamp(start_ms), end: Timestamp(end_ms), utc_offset_seconds, messages, firings }
    }
}

#[derive(Serialize, ToSchema)]
struct TimelineQueue {
    name: String,
    messages: u64,
}

/// Get a histogram of what becomes due
///
/// The range is widened to at most 500 whole minutes, hours, days or months, for which the message counts are exact.
/// To see which queues make up a bucket, request only its range.
#[utoipa::path(
    get, path = "/timeline", tag = "Forecasts", params(TimelineQuery),
    responses((status = 200, body = Timeline))
)]
async fn get_timeline(caller: Caller, Query(query): Query<TimelineQuery>) -> Result<Json<Timeline>> {
    let TimelineQuery { queue, from, span, unit, time_zone } = query;
    let unit = unit.map_or(0, CalendarUnit::to_proto);
    let from_ms = from.map(Timestamp::ms);
    let span_ms = span.map_or(DAY_MS, Duration::ms);
    let timeline = caller.read(v1::GetTimelineRequest { queue, from_ms, span_ms, unit, time_zone }).await?;
    Ok(Json(timeline.into()))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct ForecastQuery {
    /// How far to look ahead. Can be repeated up to 100 times. Defaults to an hour, a day and a week.
    within: Vec<Duration>,
}

/// The number of messages that become due within given periods.
#[derive(Serialize, ToSchema)]
pub struct Forecast {
    now: Timestamp,
    counts: QueueCounts,
    due: Vec<DueWithin>,
}

impl From<v1::ForecastResponse> for Forecast {
    fn from(forecast: v1::ForecastResponse) -> Forecast {
        let convert = |v1::Due { horizon_ms, messages, firings, exact }| DueWithin {
            within: Duration(horizon_ms),
            messages,
            firings,
            exact,
        };
        let due = forecast.due.into_iter().map(convert).collect();
        Forecast { now: Timestamp(forecast.now_ms), counts: forecast.counts.into(), due }
    }
}

#[derive(Serialize, ToSchema)]
struct DueWithin {
    within: Duration,
    /// The number of scheduled messages.
    messages: u64,
    /// The number of messages that schedules will publish.
    firings: u64,
    /// False if a count is an estimate.
    exact: bool,
}

/// Count the messages that become due within given periods
#[utoipa::path(
    get, path = "/queues/{queue}/forecast", tag = "Forecasts", params(ForecastQuery),
    responses((status = 200, body = Forecast))
)]
async fn get_forecast(
    caller: Caller,
    Path(queue): Path<String>,
    Query(query): Query<ForecastQuery>,
) -> Result<Json<Forecast>> {
    let requested = query.within.into_iter().map(Duration::ms).collect();
    let horizons_ms = present(requested).unwrap_or_else(|| vec![HOUR_MS, DAY_MS, 7 * DAY_MS]);
    let forecast = caller.read(v1::ForecastRequest { queue, horizons_ms }).await?;
    Ok(Json(forecast.into()))
}
