//! Calendar operations.

mod convert;

use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{CalendarOutcome, Command, DeleteCalendar, Refusal, Reply, StoredCalendar};
use dwell_proto::v1;
use prost::Message as _;

use self::convert::{calendar_to_proto, preview_of, warnings_of};
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::time_zones::TimeZonesHandler;
use crate::broker::page::{Page, after};
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;

/// The maximum number of queues, and of schedules, that a response lists as users of a calendar.
const USERS_LISTED_MAX: usize = 100;

/// Handles requests that manage calendars.
#[derive(Clone)]
pub struct CalendarsHandler {
    executor: Executor,
    admission: WriteAdmission,
    tzdb: TimeZonesHandler,
    namespace: Namespace,
    clock: ClusterClock,
}

impl CalendarsHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            tzdb: TimeZonesHandler::new(resources),
            namespace: resources.namespace.clone(),
            clock: resources.clock.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), calendar = %request.calendar))]
    pub async fn declare_calendar(
        &self,
        call: &CallContext,
        request: v1::DeclareCalendarRequest,
    ) -> Result<v1::DeclareCalendarResponse, RequestError> {
        let zones = self.tzdb.time_zones().await?;
        let command = validate::declare_calendar(request, &zones)?;
        let calendar = command.calendar.clone();
        self.admission.check_calendar(&command).await?;

        let command = call.own(Command::DeclareCalendar(Box::new(command)));
        let Reply::CalendarDeclared(outcome) = self.executor.propose(command).await? else {
            return Err(RequestError::UnexpectedReply);
        };

        let warnings = match outcome {
            CalendarOutcome::Superseded { version } => {
                vec![format!("the calendar has the higher version {version}, so this declaration changed nothing")]
            }
            _ => self.warnings(calendar).await?,
        };
        Ok(v1::DeclareCalendarResponse {
            created: outcome == CalendarOutcome::Created,
            updated: outcome == CalendarOutcome::Updated,
            superseded: matches!(outcome, CalendarOutcome::Superseded { .. }),
            warnings,
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), calendar = %request.calendar))]
    pub async fn import_dates(
        &self,
        _: &CallContext,
        request: v1::ImportDatesRequest,
    ) -> Result<v1::ImportDatesResponse, RequestError> {
        let command = validate::import_dates(request)?;
        let calendar = command.calendar.clone();
        self.admission.check_import(&command)?;

        self.executor.execute(Command::ImportDates(Box::new(command))).await?;
        Ok(v1::ImportDatesResponse { warnings: self.warnings(calendar).await? })
    }

    /// Returns the warnings of a calendar that this node has just changed. They depend on both of its parts.
    async fn warnings(&self, calendar: String) -> Result<Vec<String>, RequestError> {
        let permit = self.executor.read_permit(Consistency::Stale).await?;
        let stored = permit.read(move |machine, _| machine.calendar(&calendar).cloned()).await?;
        Ok(stored.map(|stored| warnings_of(&stored.compiled, self.clock.now_ms())).unwrap_or_default())
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), calendar = %request.calendar))]
    pub async fn delete_calendar(
        &self,
        _: &CallContext,
        request: v1::DeleteCalendarRequest,
    ) -> Result<v1::DeleteCalendarResponse, RequestError> {
        validate::name("calendar", &request.calendar)?;
        self.executor.execute(Command::DeleteCalendar(DeleteCalendar { calendar: request.calendar })).await?;
        Ok(v1::DeleteCalendarResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), calendar = %request.calendar))]
    pub async fn get_calendar(
        &self,
        call: &CallContext,
        request: v1::GetCalendarRequest,
    ) -> Result<v1::GetCalendarResponse, RequestError> {
        validate::name("calendar", &request.calendar)?;
        let name = request.calendar.clone();
        let caller = call.caller.clone();
        let found = self.executor.read_permit(call.consistency()).await?.read(move |machine, _| {
            let stored = machine.calendar(&name)?.clone();
            let users = caller.with_permissions(|meets| {
                machine.calendar_users(&name, USERS_LISTED_MAX, |user| meets(&Requirement::List(user)))
            });
            Some((stored, users))
        });

        let (stored, users) = found.await?.ok_or(Refusal::CalendarNotFound { calendar: request.calendar })?;
        let calendar = Some(calendar_to_proto(&stored, self.clock.now_ms()));
        Ok(v1::GetCalendarResponse { calendar, queues: users.queues, schedules: users.schedules })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn list_calendars(
        &self,
        call: &CallContext,
        request: v1::ListCalendarsRequest,
    ) -> Result<v1::ListCalendarsResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        validate::text("prefix", &request.prefix)?;
        let prefix = request.prefix;
        let after = after(request.page_token);
        let permit = self.executor.read_permit(call.consistency()).await?;
        let stored = permit.read(move |machine, _| machine.calendars(&prefix, after.as_deref(), page_size + 1)).await?;

        let now_ms = self.clock.now_ms();
        let calendars = stored.iter().map(|stored| calendar_to_proto(stored, now_ms));
        let page = Page::limited_by_size(calendars, page_size, v1::Calendar::encoded_len);
        Ok(v1::ListCalendarsResponse {
            next_page_token: page.last().map(|calendar| calendar.name.clone()).unwrap_or_default(),
            calendars: page.items,
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn preview_calendar(
        &self,
        call: &CallContext,
        request: v1::PreviewCalendarRequest,
    ) -> Result<v1::PreviewCalendarResponse, RequestError> {
        let preview = validate::preview_calendar(&request, self.clock.now_ms())?;
        let name = request.calendar.clone();
        let permit = self.executor.read_permit(call.consistency()).await?;
        let (stored, zones) =
            permit.read(move |machine, _| (machine.calendar(&name).cloned(), Arc::clone(machine.zones()))).await?;

        if let Some(given) = request.definition {
            let (definition, compiled) = validate::compiled_calendar(given, &zones)?;
            return Ok(preview_of(&definition, &compiled, &request.time_zone, &zones, &preview)?);
        }

        let StoredCalendar { record, compiled } =
            stored.ok_or(Refusal::CalendarNotFound { calendar: request.calendar })?;
        Ok(preview_of(&record.definition, &compiled, &request.time_zone, &zones, &preview)?)
    }
}
