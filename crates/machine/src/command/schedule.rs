//! Commands about schedules.

use super::PublishMessage;

/// Makes a recurring publication, or changes it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeclareSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// With the defaults filled in.
    #[prost(message, required, tag = "2")]
    pub definition: ScheduleDefinition,
    /// If it exists with another definition: change it, instead of refusing.
    #[prost(bool, tag = "3")]
    pub replace: bool,
    /// Which rules it is applied by: 0 are those of the first version, 1 has [`DeclareSchedule::RULES`].
    #[prost(uint32, tag = "4")]
    pub rules: u32,
    /// The user who declares it; empty: nobody is told apart. It does not fire while there is no such user.
    #[prost(string, tag = "5")]
    pub owner: String,
}

impl DeclareSchedule {
    /// The present rules: a due time whose firing is still to come fires with the definition that replaces the one it
    /// was planned by, and definitions are the same if they mean the same.
    pub const RULES: u32 = 1;

    /// The same declaration for nodes that know neither grammars nor these rules; none if it would mean something else
    /// to them. Replacing loses a due time whose firing is still to come then.
    pub fn in_first_format(&self) -> Option<DeclareSchedule> {
        if self.definition.message.unique {
            return None;
        }
        let mut old = DeclareSchedule { rules: 0, ..self.clone() };
        if let Some(Pattern::Cron(cron)) = &mut old.definition.recurrence.pattern {
            *cron = cron.in_first_grammar()?;
        }
        Some(old)
    }

    /// Whether nodes before format 4 must not apply it.
    pub(crate) fn is_of_the_first_format(&self) -> bool {
        let cron = match &self.definition.recurrence.pattern {
            Some(Pattern::Cron(cron)) => cron.grammar,
            _ => 0,
        };
        self.rules == 0 && cron == 0
    }
}

/// A recurring publication.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ScheduleDefinition {
    /// When.
    #[prost(message, required, tag = "1")]
    pub recurrence: Recurrence,
    /// No due time before this; 0: not set.
    #[prost(uint64, tag = "2")]
    pub start_at_ms: u64,
    /// No due time at or after this; 0: not set.
    #[prost(uint64, tag = "3")]
    pub end_at_ms: u64,
    /// Each firing comes up to this much after its due time.
    #[prost(uint64, tag = "4")]
    pub jitter_ms: u64,
    /// A due time handled later than this after it has been missed.
    #[prost(uint64, tag = "5")]
    pub misfire_after_ms: u64,
    /// How many due times missed in a row fire nevertheless, the oldest first: 0 skips them all.
    #[prost(uint32, tag = "6")]
    pub misfires_max: u32,
    /// What to publish; a delay or absolute time in it is counted from the firing.
    #[prost(message, required, tag = "7")]
    pub message: PublishMessage,
}

/// When a schedule is due.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Recurrence {
    /// Absent only in what a newer node wrote.
    #[prost(oneof = "Pattern", tags = "1, 2, 3")]
    pub pattern: Option<Pattern>,
}

/// See [`Recurrence`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
#[allow(missing_docs, reason = "documented at the structs")]
pub enum Pattern {
    #[prost(message, tag = "1")]
    Cron(Cron),
    #[prost(message, tag = "2")]
    Interval(Interval),
    #[prost(message, tag = "3")]
    Dates(Dates),
}

/// Due when the clock on the wall of a time zone says so.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cron {
    /// Five fields, or six with seconds in front.
    #[prost(string, tag = "1")]
    pub expression: String,
    /// IANA name, such as `Europe/Vienna`.
    #[prost(string, tag = "2")]
    pub time_zone: String,
    /// The grammar of the expression; 0: that of the versions which knew one alone.
    #[prost(uint32, tag = "3")]
    pub grammar: u32,
}

/// Due at regular intervals.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Interval {
    /// The interval.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    /// Due at this time and at whole intervals before and after it.
    #[prost(uint64, tag = "2")]
    pub anchor_ms: u64,
}

/// Due at certain times.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Dates {
    /// Ascending.
    #[prost(uint64, repeated, tag = "1")]
    pub at_ms: Vec<u64>,
}

/// Removes a schedule.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
}

/// Fires some of the schedules that stand in line: one of each user in turn.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FireSchedules {
    /// Says which user is first: one more each time, so that each of them is.
    #[prost(uint64, tag = "1")]
    pub turn: u64,
}

/// Pauses, resumes or triggers a schedule.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ControlSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// What to do.
    #[prost(enumeration = "ScheduleControl", tag = "2")]
    pub control: i32,
}

/// See [`ControlSchedule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ScheduleControl {
    /// No firing until it is resumed.
    Pause = 0,
    /// Due times from now on fire again; those of the pause do not.
    Resume = 1,
    /// Publish now, besides the due times, paused or not.
    Trigger = 2,
}
