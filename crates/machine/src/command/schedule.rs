//! Commands for schedules.

use super::message::PublishMessage;
use crate::cron::{GRAMMAR, RecurrenceError, parse_expression, parse_times};

/// A command that creates or updates a schedule. Tag 3 is reserved.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeclareSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// The schedule's definition, with defaults filled in.
    #[prost(message, required, tag = "2")]
    pub definition: ScheduleDefinition,
    /// The version of the declaration. A higher version than the schedule's updates it, a lower one has no effect, and
    /// the same one must match the schedule or its latest declaration.
    #[prost(uint32, tag = "9")]
    pub version: u32,
    /// The user who declares the schedule, or empty if authentication is disabled. The user becomes its
    /// [owner](crate::Owner), which lifts any suspension.
    #[prost(string, tag = "5")]
    pub owner: String,
    /// That user's [ID](crate::UserRecord::id).
    #[prost(uint64, tag = "8")]
    pub owner_id: u64,
    /// The [revision](ScheduleDefinition::revision) that the existing definition must have. If set, the command is an
    /// edit, which needs no higher version and does not create a missing schedule.
    #[prost(fixed64, optional, tag = "6")]
    pub if_revision: Option<u64>,
    /// Whether to pause a new or updated schedule. No declaration undoes a user's pause.
    #[prost(bool, tag = "7")]
    pub paused: bool,
}

/// The definition of a schedule: a message and the times at which to publish it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ScheduleDefinition {
    /// The rule that determines the due times.
    #[prost(message, required, tag = "1")]
    pub recurrence: Recurrence,
    /// The schedule's start time (inclusive), or 0 if unset.
    #[prost(uint64, tag = "2")]
    pub start_at_ms: u64,
    /// The schedule's end time (exclusive), or 0 if unset.
    #[prost(uint64, tag = "3")]
    pub end_at_ms: u64,
    /// The maximum random delay added to each due time before the schedule fires.
    #[prost(uint64, tag = "4")]
    pub jitter_ms: u64,
    /// The misfire threshold. A firing that is late by more than this counts as missed.
    #[prost(uint64, tag = "5")]
    pub misfire_after_ms: u64,
    /// The maximum number of consecutive missed firings to catch up on, oldest first. 0 skips them all.
    #[prost(uint32, tag = "6")]
    pub misfires_max: u32,
    /// The message to publish. Its delay and expiry are evaluated each time the schedule fires.
    #[prost(message, required, tag = "7")]
    pub message: PublishMessage,
    /// The number of firings after which the schedule finishes, or 0 for no limit. Skipped due times and manual
    /// triggers do not count.
    #[prost(uint32, tag = "8")]
    pub firings_max: u32,
    /// Whether to skip a due time while a message of the previous run is unfinished.
    #[prost(bool, tag = "9")]
    pub skip_overlapping: bool,
    /// The calendar that skips or moves due times, or empty if there is none.
    #[prost(string, tag = "10")]
    pub calendar: String,
    /// The handling of a due time at which `calendar` is closed.
    #[prost(enumeration = "WhenClosed", tag = "11")]
    pub when_closed: i32,
}

/// The handling of a due time at which a schedule's calendar is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum WhenClosed {
    /// Skips the due time if the calendar is closed at that instant.
    Skip = 0,
    /// Skips the due time if its date is not a working day.
    SkipDay = 1,
    /// Moves it to the same time on the next working day, if its date is not one.
    NextDay = 2,
    /// Moves it to the same time on the previous working day, if its date is not one.
    PreviousDay = 3,
}

/// The rule that determines when a schedule is due.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Recurrence {
    /// The recurrence pattern. It is `None` only if the command was written by a newer version and uses a pattern type
    /// that this version does not support.
    #[prost(oneof = "Pattern", tags = "1, 2, 3, 4")]
    pub pattern: Option<Pattern>,
}

/// The kind of a [`Recurrence`], with its parameters.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
#[allow(missing_docs, reason = "each variant is documented on the struct that it wraps")]
pub enum Pattern {
    #[prost(message, tag = "1")]
    Cron(Cron),
    #[prost(message, tag = "2")]
    Interval(Interval),
    #[prost(message, tag = "3")]
    Dates(Dates),
    #[prost(message, tag = "4")]
    CalendarInterval(CalendarInterval),
}

/// A recurrence defined by a cron expression and the time zone in which it is evaluated.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cron {
    /// The cron expression: five fields, or six with a leading seconds field.
    #[prost(string, tag = "1")]
    pub expression: String,
    /// The IANA time zone name, such as `Europe/Vienna`.
    #[prost(string, tag = "2")]
    pub time_zone: String,
    /// The version of the expression's grammar, as set by [`Cron::new`].
    #[prost(uint32, tag = "3")]
    pub grammar: u32,
}

/// A recurrence with a fixed interval.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Interval {
    /// The interval, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    /// The reference time. The schedule is due at this time and at every multiple of the interval before and after it.
    #[prost(uint64, tag = "2")]
    pub anchor_ms: u64,
}

/// A recurrence every so many days or months, at the local time of its anchor. Exactly one of `days` and `months` must
/// be positive.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CalendarInterval {
    /// The interval in calendar days, or 0.
    #[prost(uint32, tag = "1")]
    pub days: u32,
    /// The interval in calendar months, or 0.
    #[prost(uint32, tag = "2")]
    pub months: u32,
    /// The first due time.
    #[prost(uint64, tag = "3")]
    pub anchor_ms: u64,
    /// The IANA time zone name, such as `Europe/Vienna`.
    #[prost(string, tag = "4")]
    pub time_zone: String,
    /// The zone's UTC offset at the anchor, in seconds. It is fixed at declaration, so that a time zone database update
    /// cannot change the schedule's local time.
    #[prost(sint64, tag = "5")]
    pub anchor_offset_s: i64,
}

/// A recurrence defined by an explicit list of times.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Dates {
    /// The due times, in ascending order.
    #[prost(uint64, repeated, tag = "1")]
    pub at_ms: Vec<u64>,
}

/// A command that deletes a schedule.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
}

/// A command that fires a batch of due schedules, taking them from each user in round-robin order.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FireSchedules {
    /// A counter that selects which user's schedules fire first. It increases with each command, so that users take
    /// turns going first.
    #[prost(uint64, tag = "1")]
    pub turn: u64,
}

/// A command that pauses, resumes or triggers a schedule.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ControlSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// The action to perform.
    #[prost(enumeration = "ScheduleControl", tag = "2")]
    pub control: i32,
}

/// The action that a [`ControlSchedule`] command performs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ScheduleControl {
    /// Stops the schedule from firing until it is resumed.
    Pause = 0,
    /// Resumes firing. Due times that passed during the pause are skipped.
    Resume = 1,
    /// Fires once immediately, even if the schedule is paused. Regular due times are not affected.
    Trigger = 2,
}

impl ScheduleDefinition {
    /// Returns whether two definitions are equivalent. Cron expressions are considered equal if they match the same
    /// times.
    pub fn is_equivalent(&self, other: &ScheduleDefinition) -> bool {
        let recurrence = other.recurrence.clone();
        self.recurrence.is_equivalent(&recurrence) && ScheduleDefinition { recurrence, ..self.clone() } == *other
    }

    /// Returns a hash by which a repeated declaration is recognized after an edit. It omits the anchor, whose default
    /// is taken from the edited schedule or from the clock.
    pub(crate) fn declaration_digest(&self) -> u64 {
        let mut definition = self.clone();
        match &mut definition.recurrence.pattern {
            Some(Pattern::Interval(interval)) => interval.anchor_ms = 0,
            Some(Pattern::CalendarInterval(interval)) => {
                interval.anchor_ms = 0;
                interval.anchor_offset_s = 0;
            }
            Some(Pattern::Cron(_) | Pattern::Dates(_)) | None => {}
        }
        definition.revision()
    }

    /// Returns whether this definition takes over the firings that counted against the limit of `before`. Editing the
    /// message of a series of 12 payments must not start 12 more.
    pub(crate) fn continues_count_of(&self, before: &ScheduleDefinition) -> bool {
        self.firings_max > 0
            && self.start_at_ms == before.start_at_ms
            && self.recurrence.is_equivalent(&before.recurrence)
    }

    /// Returns whether two definitions have the same recurrence, start, end and calendar.
    pub(crate) fn has_same_due_times(&self, other: &ScheduleDefinition) -> bool {
        (self.start_at_ms, self.end_at_ms) == (other.start_at_ms, other.end_at_ms)
            && (&self.calendar, self.when_closed) == (&other.calendar, other.when_closed)
            && self.recurrence.is_equivalent(&other.recurrence)
    }

    /// Returns whether a calendar moves the occurrences on its days off to working days.
    pub(crate) fn moves_occurrences(&self) -> bool {
        matches!(self.when_closed(), WhenClosed::NextDay | WhenClosed::PreviousDay)
    }

    /// Estimates the definition's memory use in bytes, excluding the fixed overhead.
    pub fn memory_bytes(&self) -> usize {
        let dates = match &self.recurrence.pattern {
            Some(Pattern::Dates(dates)) => dates.at_ms.len(),
            _ => 0,
        };
        // Count the dates twice, because the schedule's in-memory timetable holds a second copy.
        self.message.content.body.len() + self.message.content.copy_bytes() + 2 * dates * size_of::<u64>()
    }
}

impl Cron {
    /// Parses a cron expression with the current grammar, and stores the expression in canonical form.
    ///
    /// # Errors
    /// Fails if the expression is invalid or too long. A syntax error identifies the invalid field and value, and
    /// suggests a fix.
    pub fn new(expression: &str, time_zone: impl Into<String>) -> Result<Cron, RecurrenceError> {
        let expression = parse_expression(expression)?.text();
        Ok(Cron { expression, time_zone: time_zone.into(), grammar: GRAMMAR })
    }

    /// Returns whether two cron recurrences have the same time zone and match the same times.
    fn is_equivalent(&self, other: &Cron) -> bool {
        let parse = |cron: &Cron| parse_times(cron.grammar, &cron.expression);
        self.time_zone == other.time_zone && parse(self).is_ok_and(|times| parse(other) == Ok(times))
    }
}

impl CalendarInterval {
    /// Returns the anchor in seconds since 1970-01-01 00:00:00 local time.
    pub(crate) fn anchor_wall(&self) -> i64 {
        self.anchor_offset_s.saturating_add_unsigned(self.anchor_ms / 1000)
    }

    /// Returns whether two intervals are the same. After a time zone database update, an unchanged declaration has
    /// either the same instant or the same local time as its anchor, but not necessarily both.
    fn is_equivalent(&self, other: &CalendarInterval) -> bool {
        let local = |interval: &CalendarInterval| (interval.anchor_wall(), interval.anchor_ms % 1000);
        (self.days, self.months, &self.time_zone) == (other.days, other.months, &other.time_zone)
            && (self.anchor_ms == other.anchor_ms || local(self) == local(other))
    }
}

impl Recurrence {
    /// Returns the time zone of a cron expression or calendar interval, or `None` for other recurrences.
    pub fn time_zone(&self) -> Option<&str> {
        match self.pattern.as_ref()? {
            Pattern::Cron(cron) => Some(&cron.time_zone),
            Pattern::CalendarInterval(interval) => Some(&interval.time_zone),
            Pattern::Interval(_) | Pattern::Dates(_) => None,
        }
    }

    /// Returns whether two recurrences are equivalent. Cron expressions are equivalent if they match the same times.
    pub(crate) fn is_equivalent(&self, other: &Recurrence) -> bool {
        match (&self.pattern, &other.pattern) {
            (Some(Pattern::Cron(own)), Some(Pattern::Cron(other))) => own == other || own.is_equivalent(other),
            (Some(Pattern::CalendarInterval(own)), Some(Pattern::CalendarInterval(other))) => own.is_equivalent(other),
            (own, other) => own == other,
        }
    }
}
