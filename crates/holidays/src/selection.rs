//! Decides whether an event is a day off, a working day, or neither.

use crate::event::Event;
use crate::pattern::Pattern;

/// The property with which Apple's files mark official days off and the working days that make up for them.
const MARK: &str = "X-APPLE-SPECIAL-DAY";

/// The events to take from a file. Most files also list observances, and no standard property tells them apart.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// If there are any, an event must match one of these.
    pub include: Vec<Pattern>,
    /// An event must match none of these.
    pub exclude: Vec<Pattern>,
    /// An event that matches one of these is a working day, whatever the other patterns say.
    pub working_days: Vec<Pattern>,
}

/// The kind of day that an event defines. If two events share a date, the greater kind applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DayKind {
    /// A day off.
    Closed,
    /// A working day, usually on a weekend.
    Working,
}

/// The reason why an event yields no dates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    /// It does not run from midnight to midnight.
    Timed,
    /// Its status is `CANCELLED`.
    Cancelled,
    /// The file marks its days off and working days, and this event is neither.
    Unmarked,
    /// It matches one of [`Selection::exclude`].
    Excluded,
    /// It matches none of [`Selection::include`].
    NotIncluded,
}

/// The meaning of a selected event.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selected {
    pub kind: DayKind,
    /// Whether a mark or a pattern states the kind. Such an event counts even if it has a time of day.
    pub is_explicit: bool,
}

impl Selection {
    /// Classifies an event. `file_has_marks` tells whether any event of its file has a [`mark`].
    pub(crate) fn classify(&self, event: &Event, file_has_marks: bool) -> Result<Selected, SkipReason> {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(event));

        if event.has("STATUS", "CANCELLED") {
            return Err(SkipReason::Cancelled);
        }
        // The name of such a day contains that of the holiday that it makes up for, so the other patterns match it too.
        if matches(&self.working_days) {
            return Ok(Selected { kind: DayKind::Working, is_explicit: true });
        }
        if matches(&self.exclude) {
            return Err(SkipReason::Excluded);
        }
        if !self.include.is_empty() && !matches(&self.include) {
            return Err(SkipReason::NotIncluded);
        }

        match mark(event) {
            Some(kind) => Ok(Selected { kind, is_explicit: true }),
            None if file_has_marks => Err(SkipReason::Unmarked),
            None => Ok(Selected { kind: DayKind::Closed, is_explicit: false }),
        }
    }
}

/// Returns the kind that the event itself states.
pub(crate) fn mark(event: &Event) -> Option<DayKind> {
    if event.has(MARK, "ALTERNATE-WORKDAY") {
        return Some(DayKind::Working);
    }
    event.has(MARK, "WORK-HOLIDAY").then_some(DayKind::Closed)
}
