//! The cron dialects that Dwell can translate.

use std::fmt;

/// The scheduler that a cron expression was written for. The same text can select different times in each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CronDialect {
    /// Dwell's own syntax, which extends that of Vixie cron.
    #[default]
    Dwell,
    /// Kubernetes CronJobs (robfig/cron): five fields. If both day fields are restricted, either may match.
    Kubernetes,
    /// Spring's `CronExpression`: six fields, starting with seconds. Both day fields must match.
    Spring,
    /// Quartz: six fields, starting with seconds, and an optional year. Sunday is 1.
    Quartz,
    /// Amazon EventBridge: six fields, ending with the year, optionally inside `cron(...)`. Sunday is 1.
    EventBridge,
}

impl CronDialect {
    /// Returns whether the fields follow Quartz's rules.
    pub(super) fn is_like_quartz(self) -> bool {
        matches!(self, CronDialect::Quartz | CronDialect::EventBridge)
    }
}

impl fmt::Display for CronDialect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// A cron expression translated to Dwell's syntax.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CronTranslation {
    /// The expression, in the syntax that [`Cron::new`](crate::Cron::new) accepts.
    pub expression: String,
    /// The time zone from a `TZ=` or `CRON_TZ=` prefix. The name is not validated.
    pub time_zone: Option<String>,
    /// Messages for the author about firings that they may not expect.
    pub warnings: Vec<String>,
    /// How the dialect's daylight saving rules differ from Dwell's. It is relevant only to a schedule that
    /// [meets a transition](crate::meets_transition).
    pub transition_warning: Option<String>,
}
