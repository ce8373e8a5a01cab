//! Schedules, which publish a message on a recurring basis.

use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;

use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
use crate::types::declared::Declared;
use crate::types::error::Error;
use crate::types::message::{PublishMessage, milliseconds, since_epoch_ms};

/// The definition of a schedule: the message to publish and its due times.
///
/// The server validates the definition. If a limit is exceeded, the error message identifies the limit.
///
/// # Examples
///
/// ```
/// # use dwell_client::{PublishMessage, ScheduleDefinition};
/// let nightly = ScheduleDefinition::cron("30 2 * * *")
///     .time_zone("Europe/Vienna")
///     .message(PublishMessage::new("jobs", "clean up"));
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduleDefinition(v1::ScheduleDefinition);

impl ScheduleDefinition {
    /// Creates a schedule from a cron expression.
    ///
    /// The expression has five fields (minute, hour, day of month, month, day of week) and an optional leading seconds
    /// field. Shorthands such as `@daily` are also accepted. The expression is evaluated in UTC unless
    /// [`ScheduleDefinition::time_zone`] is set. See `docs/concepts/schedules.md` for the syntax.
    pub fn cron(expression: impl Into<String>) -> ScheduleDefinition {
        let cron = v1::Cron { expression: expression.into(), time_zone: String::new() };
        ScheduleDefinition::new(Recurrence::Cron(cron))
    }

    /// Creates a schedule that fires at a fixed interval of 100 ms to 10 years.
    ///
    /// Intervals are counted from [`ScheduleDefinition::anchor_ms`]. The anchor defaults to the start time, or to the
    /// time of declaration if no start time is set.
    pub fn every(interval: Duration) -> ScheduleDefinition {
        let interval = v1::Interval { every_ms: milliseconds(interval), anchor_ms: None };
        ScheduleDefinition::new(Recurrence::Interval(interval))
    }

    /// Creates a schedule that fires at each of the given timestamps (milliseconds since the Unix epoch). Accepts
    /// between 1 and 1000 timestamps.
    pub fn dates_ms(dates: impl IntoIterator<Item = i64>) -> ScheduleDefinition {
        let mut at_ms: Vec<i64> = dates.into_iter().collect();
        at_ms.sort_unstable();
        ScheduleDefinition::new(Recurrence::Dates(v1::Dates { at_ms }))
    }

    /// Sets the time zone of a cron schedule, such as `Europe/Vienna`. Has no effect on other kinds of schedule.
    pub fn time_zone(mut self, time_zone: impl Into<String>) -> ScheduleDefinition {
        if let Some(Recurrence::Cron(cron)) = &mut self.0.recurrence {
            cron.time_zone = time_zone.into();
        }
        self
    }

    /// Aligns an interval schedule so that it is due at `at_ms`, in milliseconds since the Unix epoch. Has no effect on
    /// other kinds of schedule.
    pub fn anchor_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        if let Some(Recurrence::Interval(interval)) = &mut self.0.recurrence {
            interval.anchor_ms = Some(at_ms);
        }
        self
    }

    /// Sets the start time (inclusive).
    pub fn start_at(self, at: SystemTime) -> ScheduleDefinition {
        self.start_at_ms(since_epoch_ms(at))
    }

    /// Sets the start time (inclusive) in milliseconds since the Unix epoch.
    pub fn start_at_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        self.0.start_at_ms = Some(at_ms);
        self
    }

    /// Sets the end time (exclusive).
    pub fn end_at(self, at: SystemTime) -> ScheduleDefinition {
        self.end_at_ms(since_epoch_ms(at))
    }

    /// Sets the end time (exclusive) in milliseconds since the Unix epoch.
    pub fn end_at_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        self.0.end_at_ms = Some(at_ms);
        self
    }

    /// Delays each firing by up to `jitter` (at most 24 hours). The delay is deterministic for a given due time.
    pub fn jitter(mut self, jitter: Duration) -> ScheduleDefinition {
        self.0.jitter_ms = milliseconds(jitter);
        self
    }

    /// Makes the schedule skip missed occurrences instead of firing them late.
    pub fn skip_missed(mut self) -> ScheduleDefinition {
        self.0.misfire = v1::Misfire::Skip.into();
        self
    }

    /// Fires only the earliest missed occurrence when several are missed in a row. This is the default.
    pub fn fire_missed_once(mut self) -> ScheduleDefinition {
        self.0.misfire = v1::Misfire::Once.into();
        self
    }

    /// Makes the schedule catch up on missed occurrences, oldest first. The argument is the maximum number of
    /// consecutive missed occurrences to fire, from 1 to 1000.
    pub fn fire_all_missed(mut self, most: u32) -> ScheduleDefinition {
        self.0.misfire = v1::Misfire::All.into();
        self.0.misfires_max = most;
        self
    }

    /// Sets how late a firing may be before it counts as missed. The default is 60 seconds, and the maximum is 24
    /// hours.
    pub fn misfire_after(mut self, after: Duration) -> ScheduleDefinition {
        self.0.misfire_after_ms = milliseconds(after);
        self
    }

    /// Sets the message to publish. Required except for previews.
    ///
    /// The message's delay and TTL start when the schedule fires. The server adds the headers `dwell-schedule` and
    /// `dwell-schedule-due-ms`.
    pub fn message(mut self, message: PublishMessage) -> ScheduleDefinition {
        self.0.message = Some(message.into_proto());
        self
    }

    fn new(recurrence: Recurrence) -> ScheduleDefinition {
        ScheduleDefinition(v1::ScheduleDefinition { recurrence: Some(recurrence), ..Default::default() })
    }
}

impl Client {
    /// Creates a schedule, or does nothing if it already exists with the same definition.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the schedule exists with a different definition.
    /// - [`Error::InvalidArgument`] if the definition is invalid.
    pub async fn declare_schedule(
        &self,
        schedule: impl Into<String>,
        definition: ScheduleDefinition,
    ) -> Result<Declared, Error> {
        self.put_schedule(schedule.into(), definition, false).await
    }

    /// Creates a schedule or replaces its definition, with immediate effect.
    pub async fn replace_schedule(
        &self,
        schedule: impl Into<String>,
        definition: ScheduleDefinition,
    ) -> Result<Declared, Error> {
        self.put_schedule(schedule.into(), definition, true).await
    }

    async fn put_schedule(
        &self,
        schedule: String,
        definition: ScheduleDefinition,
        replace: bool,
    ) -> Result<Declared, Error> {
        let definition = Some(definition.0);
        let message = v1::DeclareScheduleRequest { namespace: self.core.scope.field(), schedule, definition, replace };
        let v1::DeclareScheduleResponse { created, warnings } = self.core.call(Policy::DECLARE, message).await.result?;
        Ok(Declared { created, warnings })
    }

    /// Deletes a schedule.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the schedule does not exist.
    /// - [`Error::Unknown`] if a response was lost and the schedule no longer existed when the call was retried.
    pub async fn delete_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::DeleteScheduleRequest { namespace: self.core.scope.field(), schedule: schedule.into() };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Pauses a schedule until it is resumed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the schedule does not exist.
    pub async fn pause_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::PauseScheduleRequest { namespace: self.core.scope.field(), schedule: schedule.into() };
        self.core.call(Policy::WRITE, message).await.result.map(drop)
    }

    /// Resumes a paused schedule from its next due time.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the schedule does not exist.
    pub async fn resume_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::ResumeScheduleRequest { namespace: self.core.scope.field(), schedule: schedule.into() };
        self.core.call(Policy::WRITE, message).await.result.map(drop)
    }

    /// Fires a schedule immediately, even if it is paused, and returns the result. Regular due times are unaffected.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the schedule does not exist.
    /// - [`Error::Unknown`] if the response was lost. The client does not retry, because that could publish the message
    ///   twice.
    pub async fn trigger_schedule(&self, schedule: impl Into<String>) -> Result<v1::Firing, Error> {
        let message = v1::TriggerScheduleRequest { namespace: self.core.scope.field(), schedule: schedule.into() };
        Ok(self.core.call(Policy::ONCE, message).await.result?.firing.unwrap_or_default())
    }

    /// Returns a schedule with its recent firings (oldest first) and up to `next_max` upcoming due times. `next_max`
    /// can be at most 1000.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the schedule does not exist.
    pub async fn describe_schedule(
        &self,
        schedule: impl Into<String>,
        next_max: u32,
    ) -> Result<v1::DescribeScheduleResponse, Error> {
        let message =
            v1::DescribeScheduleRequest { namespace: self.core.scope.field(), schedule: schedule.into(), next_max };
        self.read(message).await
    }

    /// Returns all schedules whose names start with `prefix`, sorted by name.
    pub async fn list_schedules(&self, prefix: impl Into<String>) -> Result<Vec<v1::Schedule>, Error> {
        let mut message = v1::ListSchedulesRequest {
            namespace: self.core.scope.field(),
            prefix: prefix.into(),
            page_size: PAGE,
            ..Default::default()
        };
        let mut found = Vec::new();
        loop {
            let page = self.read(message.clone()).await?;
            found.extend(page.schedules);
            if page.next_page_token.is_empty() {
                return Ok(found);
            }
            message.page_token = page.next_page_token;
        }
    }

    /// Previews a schedule without creating it. Returns up to `next_max` (1 to 1000) upcoming due times.
    ///
    /// Times are in milliseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the definition is invalid.
    pub async fn preview_schedule(&self, definition: ScheduleDefinition, next_max: u32) -> Result<Vec<i64>, Error> {
        Ok(self.preview_schedule_local_times(definition, next_max).await?.next_due_ms)
    }

    /// Previews a schedule definition. Unlike `preview_schedule`, the result also includes the canonical cron
    /// expression and the due times in the schedule's time zone.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the definition is invalid.
    pub async fn preview_schedule_local_times(
        &self,
        definition: ScheduleDefinition,
        next_max: u32,
    ) -> Result<v1::PreviewScheduleResponse, Error> {
        let message = v1::PreviewScheduleRequest { definition: Some(definition.0), next_max };
        self.read(message).await
    }
}
