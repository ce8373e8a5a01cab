//! The kinds of mutation, and the calls that perform them.

use dwell_client::{BulkMutation, CalendarTiming, Client, Error, Mutation, NewTime, Selection, Target};

use super::due_time::Requested;
use super::verb::Verb;
use crate::arguments::SetIfSome as _;
use crate::output;
use crate::time::{format_duration_ms, format_time_ms};

/// The mutation to apply to the selected messages.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    Recall { forget_history: bool },
    Reschedule(Requested, Option<&'a CalendarTiming>),
    Retry,
    Expire,
}

impl Change<'_> {
    pub async fn named(self, client: &Client, target: Target) -> Result<Mutation, Error> {
        match self {
            Change::Recall { forget_history: false } => client.recall(target).await,
            Change::Recall { forget_history: true } => client.recall(target.forget_history()).await,
            Change::Reschedule(time, calendar) => client.reschedule(target, new_time(time, calendar)).await,
            Change::Retry => client.retry(target).await,
            Change::Expire => client.expire_now(target).await,
        }
    }

    pub async fn matching(self, client: &Client, selection: Selection) -> Result<BulkMutation, Error> {
        match self {
            Change::Recall { forget_history: false } => client.recall_matching(selection).await,
            Change::Recall { forget_history: true } => client.recall_matching(selection.forget_history()).await,
            Change::Reschedule(time, calendar) => client.reschedule_matching(selection, new_time(time, calendar)).await,
            Change::Retry => client.retry_matching(selection).await,
            Change::Expire => client.expire_matching(selection).await,
        }
    }

    /// Describes what the change would do to `selection`, as in "expires 3 messages".
    pub async fn loss(self, client: &Client, selection: Selection) -> Result<String, Error> {
        let messages = match self.matching(client, selection.dry_run()).await {
            // A purge needs fewer permissions than its dry run.
            Err(Error::PermissionDenied(_)) => "the selected messages".to_owned(),
            steps => {
                let counted = steps?.finish().await?;
                output::plural(counted.matched.saturating_sub(counted.skipped), "message")
            }
        };
        let action = match self {
            Change::Recall { .. } => "permanently removes",
            Change::Reschedule(..) => "overwrites the due time of",
            Change::Retry => "retries",
            Change::Expire => "expires",
        };
        Ok(format!("{action} {messages}"))
    }

    pub fn verb(self) -> Verb {
        match self {
            Change::Recall { .. } => Verb::Recall,
            Change::Reschedule(..) => Verb::Reschedule,
            Change::Retry => Verb::Retry,
            Change::Expire => Verb::Expire,
        }
    }

    /// Returns the command-line words that describe the change, other than its verb.
    pub fn words(self) -> Vec<String> {
        match self {
            Change::Reschedule(time, calendar) => {
                let mut words = time_words(time);
                words.extend(calendar.into_iter().flat_map(calendar_words));
                words
            }
            Change::Recall { forget_history: true } => vec!["--forget-history".to_owned()],
            Change::Recall { forget_history: false } | Change::Retry | Change::Expire => Vec::new(),
        }
    }
}

fn new_time(time: Requested, calendar: Option<&CalendarTiming>) -> NewTime {
    NewTime::from(time).set_if_some(calendar.cloned(), NewTime::calendar)
}

fn time_words(time: Requested) -> Vec<String> {
    match time {
        Requested::Delay(delay) => {
            vec!["--delay".to_owned(), format_duration_ms(delay.as_millis().try_into().unwrap_or(i64::MAX))]
        }
        Requested::DueAt(at_ms) => vec!["--due-at".to_owned(), format_time_ms(at_ms)],
    }
}

fn calendar_words(calendar: &CalendarTiming) -> Vec<String> {
    let mut words = vec!["--calendar".to_owned(), calendar.name.clone()];
    if !calendar.time_zone.is_empty() {
        words.extend(["--time-zone".to_owned(), calendar.time_zone.clone()]);
    }
    if calendar.working_time_ms > 0 {
        words.extend(["--working-time".to_owned(), format_duration_ms(calendar.working_time_ms)]);
    }
    if calendar.working_days > 0 {
        words.extend(["--working-days".to_owned(), calendar.working_days.to_string()]);
    }
    words
}
