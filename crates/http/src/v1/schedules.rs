//! Recurring schedules.

use dwell_proto::v1;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::browse::parse_headers;
use super::common::{Paging, convert_all};
use super::schedule_definition::ScheduleDefinition;
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::Result;
use crate::state::AppState;

const UPCOMING_DEFAULT: u32 = 10;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(list_schedules))
        .routes(routes!(get_schedule, declare_schedule, delete_schedule))
        .routes(routes!(pause_schedule))
        .routes(routes!(resume_schedule))
        .routes(routes!(trigger_schedule))
        .routes(routes!(preview_schedule))
}

/// A schedule with its definition and progress.
#[derive(Serialize, ToSchema)]
pub struct Schedule {
    name: String,
    definition: ScheduleDefinition,
    /// True if `definition.message` contains only its destination, because the user may not browse the schedule.
    content_hidden: bool,
    /// The highest version that the schedule was declared with.
    version: u32,
    paused: bool,
    /// Null if the schedule is paused or finished.
    next_due_at: Option<Timestamp>,
    /// The number of firings so far.
    fired: u64,
    /// The number of firings until `firings_max` is reached.
    firings_left: Option<u32>,
    /// Configuration problems that keep the schedule from working.
    warnings: Vec<String>,
    owner: Option<String>,
    created_at: Timestamp,
}

impl From<v1::Schedule> for Schedule {
    fn from(schedule: v1::Schedule) -> Schedule {
        Schedule {
            name: schedule.name,
            definition: schedule.definition.unwrap_or_default().into(),
            content_hidden: schedule.content_hidden,
            version: schedule.version,
            paused: schedule.paused,
            next_due_at: Timestamp::nonzero(schedule.next_due_at_ms),
            fired: schedule.fired,
            firings_left: schedule.firings_left,
            warnings: schedule.warnings,
            owner: present(schedule.owner),
            created_at: Timestamp(schedule.created_at_ms),
        }
    }
}

proto_enum! {
    /// The outcome of a firing. Only `stored` means that a message was published.
    FiringOutcome
}

/// The outcome of one due time or trigger of a schedule.
#[derive(Serialize, ToSchema)]
pub struct Firing {
    /// Null if the schedule was triggered manually.
    due_at: Option<Timestamp>,
    fired_at: Timestamp,
    outcome: Option<FiringOutcome>,
    /// The sequence numbers of the stored messages.
    sequences: Vec<u64>,
    /// The reason that no message was stored.
    error: Option<String>,
}

impl From<v1::Firing> for Firing {
    fn from(firing: v1::Firing) -> Firing {
        Firing {
            due_at: Timestamp::nonzero(firing.due_at_ms),
            fired_at: Timestamp(firing.fired_at_ms),
            outcome: FiringOutcome::from_proto(firing.outcome),
            sequences: firing.sequences,
            error: present(firing.error),
        }
    }
}

#[derive(Serialize, ToSchema)]
pub struct DueTime {
    at: Timestamp,
    /// The offset of the time zone at that time. It changes at a daylight saving time transition.
    utc_offset_seconds: i32,
}

impl From<v1::DueTime> for DueTime {
    fn from(due: v1::DueTime) -> DueTime {
        DueTime { at: Timestamp(due.at_ms), utc_offset_seconds: due.utc_offset_seconds }
    }
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct ScheduleSearch {
    /// Text that the names must start with.
    prefix: String,
    /// A header that the schedules' messages must have, as `NAME=VALUE`. Can be repeated.
    header: Vec<String>,
    /// Text that the ID of the schedules' messages must start with.
    id_prefix: String,
    /// A queue. Schedules that publish directly to another queue are omitted.
    queue: String,
}

#[derive(Serialize, ToSchema)]
struct SchedulePage {
    schedules: Vec<Schedule>,
    next_page_token: Option<String>,
}

/// List schedules
///
/// Returns the schedules on which the user has a permission, ordered by name. With `header` or `id_prefix`, that must be
/// the permission to browse.
#[utoipa::path(
    get, path = "/schedules", tag = "Schedules", params(ScheduleSearch, Paging),
    responses((status = 200, body = SchedulePage))
)]
async fn list_schedules(
    caller: Caller,
    Query(ScheduleSearch { prefix, header, id_prefix, queue }): Query<ScheduleSearch>,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<SchedulePage>> {
    let request = v1::ListSchedulesRequest {
        prefix,
        page_size,
        page_token,
        headers: parse_headers(&header)?,
        message_id_prefix: id_prefix,
        message_id: String::new(),
        queue,
    };
    let page = caller.read(request).await?;
    Ok(Json(SchedulePage { schedules: convert_all(page.schedules), next_page_token: present(page.next_page_token) }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Upcoming {
    /// The number of upcoming due times to return. Defaults to 10.
    #[param(minimum = 1, maximum = 1000)]
    next_max: Option<u32>,
}

/// An opaque value that changes with a schedule's definition.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, pattern = r"^[0-9a-f]{16}$")]
struct Revision(u64);

impl TryFrom<String> for Revision {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Revision, Self::Error> {
        let revision = u64::from_str_radix(&text, 16).ok().map(Revision).filter(|it| String::from(*it) == text);
        revision.ok_or("must be the `revision` of a schedule")
    }
}

impl From<Revision> for String {
    fn from(Revision(hash): Revision) -> String {
        format!("{hash:016x}")
    }
}

/// A schedule with its recent firings and upcoming due times.
#[derive(Serialize, ToSchema)]
pub struct ScheduleDetails {
    #[serde(flatten)]
    schedule: Schedule,
    revision: Revision,
    /// The latest 20 firings, oldest first.
    history: Vec<Firing>,
    next_due: Vec<DueTime>,
}

impl From<v1::DescribeScheduleResponse> for ScheduleDetails {
    fn from(found: v1::DescribeScheduleResponse) -> ScheduleDetails {
        ScheduleDetails {
            revision: Revision(found.revision()),
            schedule: found.schedule.unwrap_or_default().into(),
            history: convert_all(found.history),
            next_due: convert_all(found.next_due),
        }
    }
}

/// Get a schedule
#[utoipa::path(
    get, path = "/schedules/{schedule}", tag = "Schedules", params(Upcoming),
    responses((status = 200, body = ScheduleDetails))
)]
async fn get_schedule(
    caller: Caller,
    Path(schedule): Path<String>,
    Query(query): Query<Upcoming>,
) -> Result<Json<ScheduleDetails>> {
    let next_max = query.next_max.unwrap_or(UPCOMING_DEFAULT);
    let found = caller.read(v1::DescribeScheduleRequest { schedule, next_max }).await?;
    Ok(Json(found.into()))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct DeclareOptions {
    /// The version of the declaration. Increase it whenever you change the definition.
    version: u32,
    /// The `revision` that an edit is based on. An edit needs no higher `version`. If the schedule has changed since, it
    /// fails with `failed_precondition`.
    #[param(value_type = Option<String>, pattern = "^[0-9a-f]{16}$")]
    if_revision: Option<Revision>,
    /// If true, a schedule that this request creates or updates is paused. A declaration never resumes a schedule.
    paused: bool,
}

/// The result of declaring a schedule.
#[derive(Serialize, ToSchema)]
struct ScheduleDeclared {
    /// False if the schedule already existed.
    created: bool,
    /// True if the request raised the schedule's version or edited it.
    updated: bool,
    /// True if the declaration had no effect, because the schedule has a higher version.
    superseded: bool,
    /// Configuration problems that keep the schedule from working.
    warnings: Vec<String>,
}

/// Create or update a schedule
///
/// If the schedule exists, a higher `version` replaces its definition, and a lower one changes nothing. The same version
/// fails with `already_exists` if the definition differs.
#[utoipa::path(
    put, path = "/schedules/{schedule}", tag = "Schedules", params(DeclareOptions), request_body = ScheduleDefinition,
    responses((status = 201, body = ScheduleDeclared), (status = 200, body = ScheduleDeclared))
)]
async fn declare_schedule(
    caller: Caller,
    Path(schedule): Path<String>,
    Query(DeclareOptions { version, if_revision, paused }): Query<DeclareOptions>,
    Json(body): Json<ScheduleDefinition>,
) -> Result<(StatusCode, Json<ScheduleDeclared>)> {
    let definition = Some(body.try_into()?);
    let if_revision = if_revision.map(|revision| revision.0);
    let request = v1::DeclareScheduleRequest { schedule, definition, if_revision, paused, version };
    let v1::DeclareScheduleResponse { created, updated, superseded, warnings, .. } =
        caller.write_idempotent(request).await?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(ScheduleDeclared { created, updated, superseded, warnings })))
}

/// Delete a schedule
#[utoipa::path(delete, path = "/schedules/{schedule}", tag = "Schedules", responses((status = 204)))]
async fn delete_schedule(caller: Caller, Path(schedule): Path<String>) -> Result<StatusCode> {
    caller.write(v1::DeleteScheduleRequest { schedule }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Pause a schedule
#[utoipa::path(post, path = "/schedules/{schedule}/pause", tag = "Schedules", responses((status = 204)))]
async fn pause_schedule(caller: Caller, Path(schedule): Path<String>) -> Result<StatusCode> {
    caller.write_idempotent(v1::PauseScheduleRequest { schedule }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Resume a schedule
#[utoipa::path(post, path = "/schedules/{schedule}/resume", tag = "Schedules", responses((status = 204)))]
async fn resume_schedule(caller: Caller, Path(schedule): Path<String>) -> Result<StatusCode> {
    caller.write_idempotent(v1::ResumeScheduleRequest { schedule }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Fire a schedule now
///
/// Regular firings are not affected. Check `outcome` even if the request succeeds.
#[utoipa::path(
    post, path = "/schedules/{schedule}/trigger", tag = "Schedules",
    responses((status = 200, body = Firing))
)]
async fn trigger_schedule(caller: Caller, Path(schedule): Path<String>) -> Result<Json<Firing>> {
    let triggered = caller.write(v1::TriggerScheduleRequest { schedule }).await?;
    Ok(Json(triggered.firing.unwrap_or_default().into()))
}

/// The server's interpretation of a schedule definition.
#[derive(Serialize, ToSchema)]
pub struct SchedulePreview {
    /// The meaning of the definition, in English.
    description: String,
    /// The cron expression in canonical form.
    cron: Option<String>,
    /// Signs that the cron expression may not mean what its author intended.
    warnings: Vec<String>,
    next_due: Vec<DueTime>,
}

impl From<v1::PreviewScheduleResponse> for SchedulePreview {
    fn from(preview: v1::PreviewScheduleResponse) -> SchedulePreview {
        let v1::PreviewScheduleResponse { description, expression, warnings, next_due, .. } = preview;
        SchedulePreview { description, cron: present(expression), warnings, next_due: convert_all(next_due) }
    }
}

/// Preview a schedule
///
/// Computes the upcoming due times without creating a schedule.
#[utoipa::path(
    post, path = "/schedule-preview", tag = "Schedules", params(Upcoming), request_body = ScheduleDefinition,
    responses((status = 200, body = SchedulePreview))
)]
async fn preview_schedule(
    caller: Caller,
    Query(query): Query<Upcoming>,
    Json(body): Json<ScheduleDefinition>,
) -> Result<Json<SchedulePreview>> {
    let definition = Some(body.try_into()?);
    let next_max = query.next_max.unwrap_or(UPCOMING_DEFAULT);
    Ok(Json(caller.read(v1::PreviewScheduleRequest { definition, next_max }).await?.into()))
}
