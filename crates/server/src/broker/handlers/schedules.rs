//! Schedule operations.

mod convert;

use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    Command, ControlSchedule, DeleteSchedule, Filter, Growth, Inspector, Pattern, Refusal, Reply, ScheduleCalendar,
    ScheduleControl, ScheduleDefinition, ScheduleView, TimeZoneDatabase, describe_schedule,
};
use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;
use prost::Message as _;

use self::convert::{firing_to_proto, schedule_to_proto};
use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::principal::fairness_key;
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, inspected};
use crate::broker::handlers::time_zones::TimeZonesHandler;
use crate::broker::owner_gate::OwnerGate;
use crate::broker::page::{Page, after};
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::broker::validate::Limits;
use crate::namespaces::namespace::Namespace;

/// The number of upcoming due times in the response to a declaration.
const DECLARED_NEXT_MAX: usize = 3;

/// Handles requests that manage schedules.
#[derive(Clone)]
pub struct SchedulesHandler {
    executor: Executor,
    admission: WriteAdmission,
    owner_gate: OwnerGate,
    tzdb: TimeZonesHandler,
    namespace: Namespace,
    clock: ClusterClock,
    limits: Limits,
    in_flight: PerUserLimits,
}

impl SchedulesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            owner_gate: resources.owner_gate.clone(),
            tzdb: TimeZonesHandler::new(resources),
            namespace: resources.namespace.clone(),
            clock: resources.clock.clone(),
            limits: resources.limits,
            in_flight: resources.in_flight.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn declare_schedule(
        &self,
        call: &CallContext,
        request: v1::DeclareScheduleRequest,
    ) -> Result<v1::DeclareScheduleResponse, RequestError> {
        let now_ms = self.clock.now_ms();
        let anchor_ms = self.anchor_ms(&request, now_ms).await?;
        let zones = self.tzdb.time_zones().await?;
        let mut warnings = validate::cron_warnings(request.definition.as_ref(), &zones, now_ms);
        let command = validate::declare_schedule(request, &self.limits, &zones, now_ms, anchor_ms)?;
        self.admission.check_schedule(&command).await?;
        let schedule = command.schedule.clone();
        let mut definition = command.definition.clone();
        let wants_pause = command.paused;
        let was_suspended = self.is_suspended(schedule.clone()).await?;
        let command = call.own(Command::DeclareSchedule(Box::new(command)));
        let reply = self.executor.propose(command).await?;
        let created = reply == Reply::ScheduleDeclared { created: true };
        let updated = reply == Reply::ScheduleUpdated;
        let superseded = matches!(reply, Reply::ScheduleSuperseded { .. });
        match reply {
            Reply::ScheduleDeclared { .. } | Reply::ScheduleUpdated => {}
            Reply::ScheduleSuperseded { version } => {
                warnings.push(format!(
                    "the schedule has the higher version {version}, so this declaration changed nothing"
                ));
            }
            Reply::ScheduleEditKept => {
                warnings.push("the schedule keeps a later edit; to overwrite it, declare a higher version".into());
            }
            _ => return Err(RequestError::UnexpectedReply),
        }
        let stored = self.executor.read_permit(Consistency::Stale).await?.read(move |machine, _| {
            let view = machine.schedule(&schedule, 0)?;
            Some((Inspector::new(machine).declared_schedule(&view), view))
        });
        let mut next_due_ms = Vec::new();
        // Another client may have deleted the schedule in the meantime.
        if let Some((problems, view)) = stored.await? {
            warnings.extend(problems.iter().map(ToString::to_string));
            if was_suspended && view.suspension.is_none() {
                let state = if view.paused { "stays paused" } else { "is running again" };
                warnings.push(format!("this declaration took over the suspended schedule, which {state}"));
            }
            if wants_pause && !view.paused {
                warnings
                    .push("the schedule already exists and is running; to pause it, declare a higher version".into());
            }
            next_due_ms = self.next_due_of(&view, Arc::clone(&zones), DECLARED_NEXT_MAX).await?;
            definition = view.definition;
        }
        Ok(v1::DeclareScheduleResponse {
            created,
            warnings,
            description: describe_schedule(&definition),
            expression: expression_of(&definition),
            next_due: with_utc_offsets(&zones, &definition, &next_due_ms),
            updated,
            superseded,
        })
    }

    async fn is_suspended(&self, schedule: String) -> Result<bool, RequestError> {
        let read = self.executor.group().read(Consistency::Stale, move |machine| {
            machine.schedule(&schedule, 0).is_some_and(|view| view.suspension.is_some())
        });
        Ok(read.await?)
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn delete_schedule(
        &self,
        _: &CallContext,
        request: v1::DeleteScheduleRequest,
    ) -> Result<v1::DeleteScheduleResponse, RequestError> {
        check(&request.schedule)?;
        self.executor.execute(Command::DeleteSchedule(DeleteSchedule { schedule: request.schedule })).await?;
        Ok(v1::DeleteScheduleResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn pause_schedule(
        &self,
        _: &CallContext,
        request: v1::PauseScheduleRequest,
    ) -> Result<v1::PauseScheduleResponse, RequestError> {
        check(&request.schedule)?;
        self.executor.execute(control(request.schedule, ScheduleControl::Pause)).await?;
        Ok(v1::PauseScheduleResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn resume_schedule(
        &self,
        _: &CallContext,
        request: v1::ResumeScheduleRequest,
    ) -> Result<v1::ResumeScheduleResponse, RequestError> {
        check(&request.schedule)?;
        self.owner_gate.wait(self.executor.group()).await?;
        self.executor.execute(control(request.schedule, ScheduleControl::Resume)).await?;
        Ok(v1::ResumeScheduleResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn trigger_schedule(
        &self,
        _: &CallContext,
        request: v1::TriggerScheduleRequest,
    ) -> Result<v1::TriggerScheduleResponse, RequestError> {
        check(&request.schedule)?;
        self.owner_gate.wait(self.executor.group()).await?;
        // Triggering a schedule publishes a message, so the quotas and resource limits for publishing apply.
        self.namespace.admit_publish(Growth::UNKNOWN).map_err(|reached| self.admission.over_quota(reached))?;
        let _in_flight = self.admission.admit_bytes(0)?;
        match self.executor.propose(control(request.schedule, ScheduleControl::Trigger)).await? {
            Reply::Triggered { firing } => Ok(v1::TriggerScheduleResponse { firing: Some(firing_to_proto(firing)) }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), schedule = %request.schedule))]
    pub async fn describe_schedule(
        &self,
        call: &CallContext,
        request: v1::DescribeScheduleRequest,
    ) -> Result<v1::DescribeScheduleResponse, RequestError> {
        check(&request.schedule)?;
        let next_max = validate::next_max(request.next_max, 0)?;
        let mut view = self
            .schedule_view(call.consistency(), &request.schedule)
            .await?
            .ok_or_else(|| RequestError::from(Refusal::ScheduleNotFound { schedule: request.schedule }))?;
        let zones = self.tzdb.time_zones().await?;
        let next_due_ms = self.next_due_of(&view, Arc::clone(&zones), next_max).await?;
        let next_due = with_utc_offsets(&zones, &view.definition, &next_due_ms);
        let history = std::mem::take(&mut view.history);
        let shown = view.clone();
        let problems = self.executor.warnings(move |_, inspector| Some(inspector.schedule(&shown))).await?;
        let may_browse = call.caller.meets(&Requirement::Browse(&view.name));
        Ok(v1::DescribeScheduleResponse {
            // The hash would confirm a guess of the body.
            revision: may_browse.then(|| view.definition.revision()),
            schedule: Some(schedule_to_proto(view, problems, may_browse)),
            history: history.into_iter().map(firing_to_proto).collect(),
            next_due_ms,
            next_due,
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn list_schedules(
        &self,
        call: &CallContext,
        request: v1::ListSchedulesRequest,
    ) -> Result<v1::ListSchedulesResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let after = after(request.page_token.clone());
        let caller = call.caller.clone();
        let search = validate::schedule_search(request)?;
        // A match reveals the content of a schedule's message.
        let reveals_content = search.filter != Filter::default();
        let schedules = self
            .executor
            .read_permit(call.consistency())
            .await?
            .read(move |machine, _| {
                let mut inspector = Inspector::new(machine);
                let schedules = caller.with_permissions(|meets| {
                    let is_listed = |name: &str| {
                        meets(&if reveals_content { Requirement::Browse(name) } else { Requirement::List(name) })
                    };
                    machine.search_schedules(&search, after.as_deref(), page_size + 1, is_listed)
                });
                inspected(schedules, |schedule| inspector.schedule(schedule))
            })
            .await?;
        let page = Page::limited_by_size(schedules, page_size, |(schedule, _)| schedule.definition.encoded_len());
        let convert = |(view, warnings): (ScheduleView, _)| {
            let may_browse = call.caller.meets(&Requirement::Browse(&view.name));
            schedule_to_proto(view, warnings, may_browse)
        };
        Ok(v1::ListSchedulesResponse {
            next_page_token: page.last().map(|(schedule, _)| schedule.name.clone()).unwrap_or_default(),
            schedules: page.items.into_iter().map(convert).collect(),
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn preview_schedule(
        &self,
        call: &CallContext,
        request: v1::PreviewScheduleRequest,
    ) -> Result<v1::PreviewScheduleResponse, RequestError> {
        let now_ms = self.clock.now_ms();
        let zones = self.tzdb.time_zones().await?;
        let warnings = validate::cron_warnings(request.definition.as_ref(), &zones, now_ms);
        let (definition, next_max) = validate::preview(request, &zones, now_ms)?;
        let calendar = self.calendar_of(call.consistency(), &definition).await?;
        let next_due_ms = self.due_after(definition.clone(), Arc::clone(&zones), calendar, now_ms, next_max).await?;
        Ok(v1::PreviewScheduleResponse {
            next_due: with_utc_offsets(&zones, &definition, &next_due_ms),
            next_due_ms,
            expression: expression_of(&definition),
            description: describe_schedule(&definition),
            warnings,
        })
    }

    async fn calendar_of(
        &self,
        consistency: Consistency,
        definition: &ScheduleDefinition,
    ) -> Result<Option<ScheduleCalendar>, RequestError> {
        if definition.calendar.is_empty() {
            return Ok(None);
        }

        let name = definition.calendar.clone();
        let stored = self.executor.group().read(consistency, move |machine| machine.calendar(&name).cloned()).await?;
        let stored = stored.ok_or_else(|| Refusal::CalendarNotFound { calendar: definition.calendar.clone() })?;
        dwell_machine::check_calendar_zone(definition, &stored.record.definition.time_zone)?;
        Ok(Some(stored.compiled.into()))
    }

    async fn schedule_view(
        &self,
        consistency: Consistency,
        schedule: &str,
    ) -> Result<Option<ScheduleView>, RequestError> {
        let name = schedule.to_owned();
        Ok(self.executor.group().read(consistency, move |machine| machine.schedule(&name, 0)).await?)
    }

    /// Returns the anchor (the time from which intervals are counted) for a schedule that specifies neither an anchor
    /// nor a start time.
    ///
    /// If the schedule already exists with the same interval, its anchor is reused so that redeclaring the schedule is
    /// idempotent. Otherwise, the anchor is `now_ms`.
    async fn anchor_ms(&self, request: &v1::DeclareScheduleRequest, now_ms: u64) -> Result<u64, RequestError> {
        let Some(requested) = unanchored(request) else { return Ok(now_ms) };
        check(&request.schedule)?;
        let existing = self.schedule_view(Consistency::Linearizable, &request.schedule).await?;
        Ok(existing.and_then(|view| anchor_of(&view.definition, requested)).unwrap_or(now_ms))
    }

    /// Returns up to `next_max` upcoming due times for a schedule, starting with any occurrences that are waiting to
    /// fire. The times are computed outside the state machine to avoid blocking it.
    async fn next_due_of(
        &self,
        view: &ScheduleView,
        zones: Arc<TimeZoneDatabase>,
        next_max: usize,
    ) -> Result<Vec<i64>, RequestError> {
        let next_max = view.firings_left.map_or(next_max, |left| next_max.min(left as usize));
        let mut due_ms = view.held_due_ms.clone();
        due_ms.sort_unstable();
        due_ms.truncate(next_max);
        let mut due_ms: Vec<i64> = due_ms.into_iter().map(signed).collect();
        if view.next_due_ms == 0 || due_ms.len() == next_max {
            return Ok(due_ms);
        }
        due_ms.push(signed(view.next_due_ms));
        let limit = next_max - due_ms.len();
        let later = self.due_after(view.definition.clone(), zones, view.calendar.clone(), view.next_due_ms, limit);
        due_ms.extend(later.await?);
        Ok(due_ms)
    }

    /// Computes up to `limit` due times after `after_ms`. This can be slow for a schedule that rarely fires, so the
    /// computation acquires a read permit and runs on a blocking thread.
    async fn due_after(
        &self,
        definition: ScheduleDefinition,
        zones: Arc<TimeZoneDatabase>,
        calendar: Option<ScheduleCalendar>,
        after_ms: u64,
        limit: usize,
    ) -> Result<Vec<i64>, RequestError> {
        let turn = self.in_flight.acquire_read(fairness_key()).await;
        let due = dwell_consensus::runtime::blocking::offload(move || {
            // Move the read permit into the closure, because the computation continues even if the call is cancelled.
            let _turn = turn;
            dwell_machine::preview(&definition, &zones, calendar, after_ms, limit)
        });
        let due = due.await.map_err(|_| RequestError::UnexpectedReply)??;
        Ok(due.into_iter().map(signed).collect())
    }
}

fn check(schedule: &str) -> Result<(), RequestError> {
    Ok(validate::name("schedule", schedule)?)
}

fn control(schedule: String, control: ScheduleControl) -> Command {
    Command::ControlSchedule(ControlSchedule { schedule, control: control.into() })
}

/// Pairs each due time with its UTC offset in the schedule's time zone.
fn with_utc_offsets(zones: &TimeZoneDatabase, definition: &ScheduleDefinition, due_ms: &[i64]) -> Vec<v1::DueTime> {
    let offset_s = |at_ms: i64| {
        let offset_s = zones.offset_s(definition.recurrence.time_zone()?, u64::try_from(at_ms).ok()?)?;
        i32::try_from(offset_s).ok()
    };
    due_ms.iter().map(|&at_ms| v1::DueTime { at_ms, utc_offset_seconds: offset_s(at_ms).unwrap_or(0) }).collect()
}

fn expression_of(definition: &ScheduleDefinition) -> String {
    match &definition.recurrence.pattern {
        Some(Pattern::Cron(cron)) => cron.expression.clone(),
        _ => String::new(),
    }
}

/// Returns the schedule's interval if the request specifies neither an anchor nor a start time.
fn unanchored(request: &v1::DeclareScheduleRequest) -> Option<&Recurrence> {
    let definition = request.definition.as_ref().filter(|definition| definition.start_at_ms.is_none())?;
    definition.recurrence.as_ref().filter(|recurrence| match recurrence {
        Recurrence::Interval(interval) => interval.anchor_ms.is_none(),
        Recurrence::CalendarInterval(interval) => interval.anchor_ms.is_none(),
        Recurrence::Cron(_) | Recurrence::Dates(_) => false,
    })
}

/// Returns the anchor of an existing schedule if it has the requested interval.
fn anchor_of(existing: &ScheduleDefinition, requested: &Recurrence) -> Option<u64> {
    match (existing.recurrence.pattern.as_ref()?, requested) {
        // The request removes the start time, which must not survive as the anchor.
        _ if existing.start_at_ms != 0 => None,
        (Pattern::Interval(old), Recurrence::Interval(new)) => {
            (signed(old.every_ms) == new.every_ms).then_some(old.anchor_ms)
        }
        (Pattern::CalendarInterval(old), Recurrence::CalendarInterval(new)) => {
            ((old.days, old.months) == (new.days, new.months)).then_some(old.anchor_ms)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every(every_ms: i64, anchor_ms: Option<i64>, start_at_ms: Option<i64>) -> v1::DeclareScheduleRequest {
        let recurrence = Some(Recurrence::Interval(v1::Interval { every_ms, anchor_ms }));
        let definition = Some(v1::ScheduleDefinition { recurrence, start_at_ms, ..Default::default() });
        v1::DeclareScheduleRequest { definition, ..Default::default() }
    }

    #[test]
    fn only_an_interval_without_anchor_or_start_is_unanchored() {
        assert!(unanchored(&every(1000, None, None)).is_some());
        assert_eq!(unanchored(&every(1000, Some(5), None)), None);
        assert_eq!(unanchored(&every(1000, None, Some(5))), None);
        assert_eq!(unanchored(&v1::DeclareScheduleRequest::default()), None);
    }
}
