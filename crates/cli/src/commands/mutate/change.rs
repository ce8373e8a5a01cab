//! The kinds of mutation, and the calls that perform them.

use std::time::Duration;

use dwell_client::{BulkMutation, Client, Error, Mutation, NewTime, Selection, Target};

use super::due_time::Requested;
use crate::output;

/// The mutation to apply to the selected messages.
#[derive(Debug, Clone, Copy)]
pub enum Change {
    Recall,
    Reschedule(Requested),
    Retry,
    Expire,
}

impl Change {
    pub async fn named(self, client: &Client, target: Target) -> Result<Mutation, Error> {
        match self {
            Change::Recall => client.recall(target).await,
            Change::Reschedule(time) => client.reschedule(target, time.into()).await,
            Change::Retry => client.reschedule(target, NewTime::delay(Duration::ZERO)).await,
            Change::Expire => client.expire_now(target).await,
        }
    }

    pub async fn matching(self, client: &Client, selection: Selection) -> Result<BulkMutation, Error> {
        match self {
            Change::Recall => client.recall_matching(selection).await,
            Change::Reschedule(time) => client.reschedule_matching(selection, time.into()).await,
            Change::Retry => client.reschedule_matching(selection, NewTime::delay(Duration::ZERO)).await,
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
                output::plural(counted.matched.saturating_sub(counted.leased), "message")
            }
        };
        let action = match self {
            Change::Recall => "permanently removes",
            Change::Reschedule(_) | Change::Retry => "overwrites the due time of",
            Change::Expire => "expires",
        };
        Ok(format!("{action} {messages}"))
    }

    /// Returns the past participle that reports the change.
    pub fn done(self) -> &'static str {
        match self {
            Change::Recall => "recalled",
            Change::Reschedule(_) => "rescheduled",
            Change::Retry => "retried",
            Change::Expire => "expired",
        }
    }
}
