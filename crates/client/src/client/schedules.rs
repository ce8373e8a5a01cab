//! Schedules, which publish a message on a recurring basis.

use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;

use crate::client::inventory::Filter;
use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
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
pub struct ScheduleDefinition {
    proto: v1::ScheduleDefinition,
    paused: bool,
    version: u32,
    /// The error to report because an option was set that does not apply to the recurrence.
    misuse: Option<&'static str>,
}

impl ScheduleDefinition {
    /// Creates a schedule from a cron expression.
    ///
    /// The expression has five fields (minute, hour, day of month, month, day of week) and an optional leading seconds
    /// field. Shorthands such as `@daily` are also accepted. The expression is evaluated in UTC unless
    /// [`ScheduleDefinition::time_zone`] is set. See `docs/concepts/schedules.md` for the syntax.
    pub fn cron(expression: impl Into<String>) -> ScheduleDefinition {
        let cron = v1::Cron { expression: expression.into(), ..Default::default() };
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

    /// Creates a schedule that fires every `days` calendar days (1 to 3650) from its anchor, at the anchor's local time
    /// in [`ScheduleDefinition::time_zone`]. The anchor has the same default as for [`ScheduleDefinition::every`].
    pub fn every_days(days: u32) -> ScheduleDefinition {
        ScheduleDefinition::new(Recurrence::CalendarInterval(v1::CalendarInterval { days, ..Default::default() }))
    }

    /// Creates a schedule that fires every `months` calendar months (1 to 120), like
    /// [`ScheduleDefinition::every_days`]. In a month that lacks the anchor's day, it fires on the last day.
    pub fn every_months(months: u32) -> ScheduleDefinition {
        ScheduleDefinition::new(Recurrence::CalendarInterval(v1::CalendarInterval { months, ..Default::default() }))
    }

    /// Creates a schedule that fires at each of the given timestamps (milliseconds since the Unix epoch). Accepts
    /// between 1 and 1000 timestamps.
    pub fn dates_ms(dates: impl IntoIterator<Item = i64>) -> ScheduleDefinition {
        let mut at_ms: Vec<i64> = dates.into_iter().collect();
        at_ms.sort_unstable();
        ScheduleDefinition::new(Recurrence::Dates(v1::Dates { at_ms }))
    }

    /// Sets the time zone of a cron expression or calendar interval, such as `Europe/Vienna`. Makes any other
    /// definition invalid.
    pub fn time_zone(mut self, time_zone: impl Into<String>) -> ScheduleDefinition {
        match &mut self.proto.recurrence {
            Some(Recurrence::Cron(cron)) => cron.time_zone = time_zone.into(),
            Some(Recurrence::CalendarInterval(interval)) => interval.time_zone = time_zone.into(),
            _ => self.misuse = Some("`time_zone` requires `cron`, `every_days` or `every_months`"),
        }
        self
    }

    /// Sets the system that a cron expression was written for. The server translates the expression, or rejects it if
    /// there is no equivalent. Makes any other definition invalid.
    pub fn dialect(mut self, dialect: v1::CronDialect) -> ScheduleDefinition {
        match &mut self.proto.recurrence {
            Some(Recurrence::Cron(cron)) => cron.dialect = dialect.into(),
            _ => self.misuse = Some("`dialect` requires `cron`"),
        }
        self
    }

    /// Aligns an interval so that it is due at `at_ms`, in milliseconds since the Unix epoch. A calendar interval is
    /// not due before then. Makes any other definition invalid.
    pub fn anchor_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        match &mut self.proto.recurrence {
            Some(Recurrence::Interval(interval)) => interval.anchor_ms = Some(at_ms),
            Some(Recurrence::CalendarInterval(interval)) => interval.anchor_ms = Some(at_ms),
            _ => self.misuse = Some("`anchor_ms` requires `every`, `every_days` or `every_months`"),
        }
        self
    }

    /// Finishes the schedule after `count` firings, which must be at least 1. Skipped due times and manual triggers do
    /// not count. The count restarts only if the recurrence or the start time is replaced.
    pub fn firings_max(mut self, count: u32) -> ScheduleDefinition {
        if count == 0 {
            self.misuse = Some("`firings_max` must be at least 1 (got 0); omit it for no limit");
        }
        self.proto.firings_max = count;
        self
    }

    /// Skips due times while a message of the previous run is scheduled, ready, leased or awaiting a retry.
    pub fn skip_overlapping(mut self) -> ScheduleDefinition {
        self.proto.overlap = v1::Overlap::Skip.into();
        self
    }

    /// Sets the start time (inclusive).
    pub fn start_at(self, at: SystemTime) -> ScheduleDefinition {
        self.start_at_ms(since_epoch_ms(at))
    }

    /// Sets the start time (inclusive) in milliseconds since the Unix epoch.
    pub fn start_at_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        self.proto.start_at_ms = Some(at_ms);
        self
    }

    /// Sets the end time (exclusive).
    pub fn end_at(self, at: SystemTime) -> ScheduleDefinition {
        self.end_at_ms(since_epoch_ms(at))
    }

    /// Sets the end time (exclusive) in milliseconds since the Unix epoch.
    pub fn end_at_ms(mut self, at_ms: i64) -> ScheduleDefinition {
        self.proto.end_at_ms = Some(at_ms);
        self
    }

    /// Delays each firing by up to `jitter` (at most 24 hours). The delay is deterministic for a given due time.
    pub fn jitter(mut self, jitter: Duration) -> ScheduleDefinition {
        self.proto.jitter_ms = milliseconds(jitter);
        self
    }

    /// Makes the schedule skip missed occurrences instead of firing them late.
    pub fn skip_missed(mut self) -> ScheduleDefinition {
        self.proto.misfire = v1::Misfire::Skip.into();
        self
    }

    /// Fires only the earliest missed occurrence when several are missed in a row. This is the default.
    pub fn fire_missed_once(mut self) -> ScheduleDefinition {
        self.proto.misfire = v1::Misfire::Once.into();
        self
    }

    /// Makes the schedule catch up on missed occurrences, oldest first. The argument is the maximum number of
    /// consecutive missed occurrences to fire, from 1 to 1000.
    pub fn fire_all_missed(mut self, most: u32) -> ScheduleDefinition {
        self.proto.misfire = v1::Misfire::All.into();
        self.proto.misfires_max = most;
        self
    }

    /// Sets how late a firing may be before it counts as missed. The default is 60 seconds, and the maximum is 24
    /// hours.
    pub fn misfire_after(mut self, after: Duration) -> ScheduleDefinition {
        self.proto.misfire_after_ms = milliseconds(after);
        self
    }

    /// Sets the message to publish. Required except for previews.
    ///
    /// The message's delay and TTL start when the schedule fires. The server adds the headers `dwell-schedule` and
    /// `dwell-schedule-due-ms`.
    pub fn message(mut self, message: PublishMessage) -> ScheduleDefinition {
        self.proto.message = Some(message.into_proto());
        self
    }

    /// Skips or moves the due times at which a calendar is closed, in the calendar's time zone. The calendar must exist.
    pub fn calendar(mut self, calendar: impl Into<String>) -> ScheduleDefinition {
        self.proto.calendar = calendar.into();
        self
    }

    /// Sets the policy for a due time at which the [calendar](ScheduleDefinition::calendar) is closed. The default skips it.
    pub fn when_closed(mut self, policy: v1::WhenClosed) -> ScheduleDefinition {
        self.proto.when_closed = policy.into();
        self
    }

    /// Sets whether a declaration that creates or updates the schedule also pauses it. A declaration never resumes it.
    pub fn paused(mut self, paused: bool) -> ScheduleDefinition {
        self.paused = paused;
        self
    }

    /// Sets the version of the declaration, which defaults to 0. A higher version than the schedule's updates it, and a
    /// lower one has no effect.
    pub fn version(mut self, version: u32) -> ScheduleDefinition {
        self.version = version;
        self
    }

    fn new(recurrence: Recurrence) -> ScheduleDefinition {
        let proto = v1::ScheduleDefinition { recurrence: Some(recurrence), ..Default::default() };
        ScheduleDefinition { proto, paused: false, version: 0, misuse: None }
    }

    fn into_proto(self) -> Result<v1::ScheduleDefinition, Error> {
        self.misuse.map_or(Ok(self.proto), |misuse| Err(Error::InvalidArgument(misuse.into())))
    }
}

impl From<v1::ScheduleDefinition> for ScheduleDefinition {
    fn from(proto: v1::ScheduleDefinition) -> ScheduleDefinition {
        ScheduleDefinition { proto, paused: false, version: 0, misuse: None }
    }
}

impl Client {
    /// Creates a schedule, or updates it if the [version](ScheduleDefinition::version) is higher than the schedule's. A
    /// lower version changes nothing. Returns the server's interpretation of the definition, any warnings, and the next
    /// three due times.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the schedule exists with the same version and a different definition.
    /// - [`Error::InvalidArgument`] if the definition is invalid, or if its calendar would skip every due time.
    /// - [`Error::NotFound`] if the calendar does not exist.
    /// - [`Error::FailedPrecondition`] if the server is too old for one of the options.
    pub async fn declare_schedule(
        &self,
        schedule: impl Into<String>,
        definition: ScheduleDefinition,
    ) -> Result<v1::DeclareScheduleResponse, Error> {
        let ScheduleDefinition { paused, version, .. } = definition;
        let definition = Some(definition.into_proto()?);
        let message =
            v1::DeclareScheduleRequest { schedule: schedule.into(), definition, if_revision: None, paused, version };
        self.core.call(Policy::DECLARE, message).await.result
    }

    /// Deletes a schedule.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the schedule does not exist.
    /// - [`Error::Unknown`] if a response was lost and the schedule no longer existed when the call was retried.
    pub async fn delete_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::DeleteScheduleRequest { schedule: schedule.into() };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Pauses a schedule until it is resumed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the schedule does not exist.
    pub async fn pause_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::PauseScheduleRequest { schedule: schedule.into() };
        self.core.call(Policy::WRITE, message).await.result.map(drop)
    }

    /// Resumes a paused schedule from its next due time.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the schedule does not exist.
    pub async fn resume_schedule(&self, schedule: impl Into<String>) -> Result<(), Error> {
        let message = v1::ResumeScheduleRequest { schedule: schedule.into() };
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
        let message = v1::TriggerScheduleRequest { schedule: schedule.into() };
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
        let message = v1::DescribeScheduleRequest { schedule: schedule.into(), next_max };
        self.read(message).await
    }

    /// Returns all schedules whose names start with `prefix`, sorted by name.
    pub async fn list_schedules(&self, prefix: impl Into<String>) -> Result<Vec<v1::Schedule>, Error> {
        let prefix: String = prefix.into();
        let request = |page_token| v1::ListSchedulesRequest {
            prefix: prefix.clone(),
            page_size: PAGE,
            page_token,
            ..Default::default()
        };
        self.read_pages(request, |page| (page.schedules, page.next_page_token)).await
    }

    /// Returns the first `limit` (up to 1000) schedules whose messages meet the conditions that `filter` has on headers
    /// and the message ID, among those that the user may browse. More match if `next_page_token` is not empty.
    ///
    /// With a `queue`, schedules that publish directly to another queue are omitted.
    pub async fn search_schedules(
        &self,
        queue: Option<&str>,
        filter: Filter,
        limit: u32,
    ) -> Result<v1::ListSchedulesResponse, Error> {
        let v1::Filter { headers, message_id, message_id_prefix, .. } = filter.into_proto();
        let queue = queue.unwrap_or_default().to_owned();
        let request = v1::ListSchedulesRequest {
            headers,
            message_id,
            message_id_prefix,
            queue,
            page_size: limit,
            ..Default::default()
        };
        self.read(request).await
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
    /// expression, the server's interpretation, any warnings, and the due times in the schedule's time zone.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the definition is invalid.
    pub async fn preview_schedule_local_times(
        &self,
        definition: ScheduleDefinition,
        next_max: u32,
    ) -> Result<v1::PreviewScheduleResponse, Error> {
        let message = v1::PreviewScheduleRequest { definition: Some(definition.into_proto()?), next_max };
        self.read(message).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_that_does_not_apply_is_an_error() {
        for definition in [
            ScheduleDefinition::every(Duration::from_secs(86_400)).time_zone("Europe/Berlin"),
            ScheduleDefinition::every_days(1).dialect(v1::CronDialect::Quartz),
            ScheduleDefinition::every_months(1).firings_max(0),
            ScheduleDefinition::cron("@daily").anchor_ms(1),
        ] {
            assert!(matches!(definition.into_proto(), Err(Error::InvalidArgument(_))));
        }
    }
}
