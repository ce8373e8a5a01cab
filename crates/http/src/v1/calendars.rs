//! Calendars of opening hours, holidays and working days.

use dwell_proto::v1;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::calendar_definition::CalendarDefinition;
use super::common::{Paging, convert_all};
use super::schedules::DueTime;
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{Duration, Timestamp, present};
use crate::problem::Result;
use crate::state::AppState;

const OPENINGS_DEFAULT: u32 = 10;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(list_calendars))
        .routes(routes!(get_calendar, declare_calendar, delete_calendar))
        .routes(routes!(preview_calendar))
        .routes(routes!(preview_calendar_definition))
}

/// A calendar with its current status.
#[derive(Serialize, ToSchema)]
pub struct Calendar {
    name: String,
    /// The hours and dates that apply, both declared and imported.
    definition: CalendarDefinition,
    /// The definition as it was declared, if `dwell calendar import` has added dates to it.
    declaration: Option<CalendarDefinition>,
    /// The highest version that the calendar was declared with.
    version: u32,
    /// True if the calendar is open now, in its own time zone.
    open: bool,
    /// The time at which an open calendar closes, or a closed one opens. Null if that is more than 10 years away.
    changes_at: Option<Timestamp>,
    /// Problems, such as dates that are about to run out.
    warnings: Vec<String>,
    /// The user who declared the current version.
    owner: Option<String>,
    created_at: Timestamp,
    updated_at: Timestamp,
}

impl From<v1::Calendar> for Calendar {
    fn from(calendar: v1::Calendar) -> Calendar {
        Calendar {
            name: calendar.name,
            definition: calendar.definition.unwrap_or_default().into(),
            declaration: calendar.declaration.map(Into::into),
            version: calendar.version,
            open: calendar.open,
            changes_at: Timestamp::nonzero(calendar.changes_at_ms),
            warnings: calendar.warnings,
            owner: present(calendar.owner),
            created_at: Timestamp(calendar.created_at_ms),
            updated_at: Timestamp(calendar.updated_at_ms),
        }
    }
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct CalendarSearch {
    /// Text that the names must start with.
    prefix: String,
}

#[derive(Serialize, ToSchema)]
struct CalendarPage {
    calendars: Vec<Calendar>,
    next_page_token: Option<String>,
}

/// List calendars
///
/// Returns the calendars in name order. Every user of the namespace may read them.
#[utoipa::path(
    get, path = "/calendars", tag = "Calendars", params(CalendarSearch, Paging),
    responses((status = 200, body = CalendarPage))
)]
async fn list_calendars(
    caller: Caller,
    Query(CalendarSearch { prefix }): Query<CalendarSearch>,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<CalendarPage>> {
    let page = caller.read(v1::ListCalendarsRequest { prefix, page_size, page_token }).await?;
    Ok(Json(CalendarPage { calendars: convert_all(page.calendars), next_page_token: present(page.next_page_token) }))
}

/// A calendar with the queues and schedules that use it.
#[derive(Serialize, ToSchema)]
pub struct CalendarDetails {
    #[serde(flatten)]
    calendar: Calendar,
    /// The first 100 queues that use the calendar, among those that the user may see.
    queues: Vec<String>,
    /// The first 100 schedules that use the calendar, among those that the user may see.
    schedules: Vec<String>,
}

impl From<v1::GetCalendarResponse> for CalendarDetails {
    fn from(v1::GetCalendarResponse { calendar, queues, schedules }: v1::GetCalendarResponse) -> CalendarDetails {
        CalendarDetails { calendar: calendar.unwrap_or_default().into(), queues, schedules }
    }
}

/// Get a calendar
#[utoipa::path(
    get, path = "/calendars/{calendar}", tag = "Calendars",
    responses((status = 200, body = CalendarDetails))
)]
async fn get_calendar(caller: Caller, Path(calendar): Path<String>) -> Result<Json<CalendarDetails>> {
    Ok(Json(caller.read(v1::GetCalendarRequest { calendar }).await?.into()))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct Declaration {
    /// The version of the declaration. Increase it whenever you change the definition.
    version: u32,
}

/// The result of declaring a calendar.
#[derive(Serialize, ToSchema)]
struct CalendarDeclared {
    /// False if the calendar already existed.
    created: bool,
    /// True if the declaration raised the calendar's version.
    updated: bool,
    /// True if the declaration had no effect, because the calendar has a higher version.
    superseded: bool,
    /// The problems of the definition, or the version that supersedes it.
    warnings: Vec<String>,
}

/// Declare a calendar
///
/// Creates the calendar. If it exists, a higher `version` replaces its definition, and a lower one changes nothing. The
/// same version fails with `already_exists` if the definition differs. Published messages keep their due times.
#[utoipa::path(
    put, path = "/calendars/{calendar}", tag = "Calendars", params(Declaration), request_body = CalendarDefinition,
    responses((status = 201, body = CalendarDeclared), (status = 200, body = CalendarDeclared))
)]
async fn declare_calendar(
    caller: Caller,
    Path(calendar): Path<String>,
    Query(Declaration { version }): Query<Declaration>,
    Json(body): Json<CalendarDefinition>,
) -> Result<(StatusCode, Json<CalendarDeclared>)> {
    let request = v1::DeclareCalendarRequest { calendar, definition: Some(body.into()), version };
    let v1::DeclareCalendarResponse { created, updated, superseded, warnings } =
        caller.write_idempotent(request).await?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(CalendarDeclared { created, updated, superseded, warnings })))
}

/// Delete a calendar
///
/// Fails with `failed_precondition` while a queue or a schedule uses the calendar.
#[utoipa::path(delete, path = "/calendars/{calendar}", tag = "Calendars", responses((status = 204)))]
async fn delete_calendar(caller: Caller, Path(calendar): Path<String>) -> Result<StatusCode> {
    caller.write(v1::DeleteCalendarRequest { calendar }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct PreviewQuery {
    /// The recipient's IANA time zone, which replaces the calendar's.
    time_zone: String,
    /// The time from which the openings and the delay are counted. Defaults to now.
    start_at: Option<Timestamp>,
    /// A delay that counts only open time. Cannot be combined with `working_days`.
    working_time: Option<Duration>,
    /// A delay in working days.
    #[param(maximum = 3650)]
    working_days: u32,
    /// The number of openings to return. Defaults to 10.
    #[param(maximum = 100)]
    next_max: Option<u32>,
}

impl From<PreviewQuery> for v1::PreviewCalendarRequest {
    fn from(query: PreviewQuery) -> Self {
        Self {
            time_zone: query.time_zone,
            start_at_ms: query.start_at.map(Timestamp::ms),
            working_time_ms: query.working_time.map_or(0, Duration::ms),
            working_days: query.working_days,
            next_max: query.next_max.unwrap_or(OPENINGS_DEFAULT),
            ..Self::default()
        }
    }
}

/// An uninterrupted time during which a calendar is open.
#[derive(Serialize, ToSchema)]
struct Opening {
    /// The first open instant, or the start of the preview if the calendar is open then.
    start: DueTime,
    /// The first closed instant. Null if the calendar stays open for more than 10 years.
    end: Option<DueTime>,
}

impl From<v1::Opening> for Opening {
    fn from(v1::Opening { start, end }: v1::Opening) -> Opening {
        Opening { start: start.unwrap_or_default().into(), end: end.map(Into::into) }
    }
}

/// The next openings of a calendar, and the result of a delay.
#[derive(Serialize, ToSchema)]
pub struct CalendarPreview {
    /// The time zone that was used.
    time_zone: String,
    /// True if the calendar is open at the start.
    open: bool,
    openings: Vec<Opening>,
    /// The due time of a message that is published at the start. Without a delay, this is the first open instant.
    due: DueTime,
    /// The problems of the definition at the due time.
    warnings: Vec<String>,
}

impl From<v1::PreviewCalendarResponse> for CalendarPreview {
    fn from(preview: v1::PreviewCalendarResponse) -> CalendarPreview {
        CalendarPreview {
            time_zone: preview.time_zone,
            open: preview.open,
            openings: convert_all(preview.openings),
            due: preview.due.unwrap_or_default().into(),
            warnings: preview.warnings,
        }
    }
}

/// Preview a calendar
///
/// Computes the next openings, and the due time that a delay results in.
#[utoipa::path(
    get, path = "/calendars/{calendar}/preview", tag = "Calendars", params(PreviewQuery),
    responses((status = 200, body = CalendarPreview))
)]
async fn preview_calendar(
    caller: Caller,
    Path(calendar): Path<String>,
    Query(query): Query<PreviewQuery>,
) -> Result<Json<CalendarPreview>> {
    let request = v1::PreviewCalendarRequest { calendar, ..query.into() };
    Ok(Json(caller.read(request).await?.into()))
}

/// Preview a calendar's definition
///
/// Computes the next openings and the result of a delay without creating a calendar.
#[utoipa::path(
    post, path = "/calendar-preview", tag = "Calendars", params(PreviewQuery), request_body = CalendarDefinition,
    responses((status = 200, body = CalendarPreview))
)]
async fn preview_calendar_definition(
    caller: Caller,
    Query(query): Query<PreviewQuery>,
    Json(body): Json<CalendarDefinition>,
) -> Result<Json<CalendarPreview>> {
    let request = v1::PreviewCalendarRequest { definition: Some(body.into()), ..query.into() };
    Ok(Json(caller.read(request).await?.into()))
}
