//! Options that select the queues and messages of a mutation.

use anyhow::{Context as _, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use dwell_client::{Filter, Handle, MessageState, Selection};
use dwell_proto::enums::ApiEnum as _;

use crate::arguments::filter::ConditionArguments;
use crate::arguments::{LocalZone, one_of, target};

/// Options that name a queue, or specific messages.
#[derive(Debug, Default, Args)]
pub struct ScopeArguments {
    /// Queue name, or a message handle as printed by `dwell publish`
    #[arg(value_name = "QUEUE|HANDLE", required_unless_present = "all_queues")]
    pub queue: Option<String>,
    /// Sequence numbers of messages in the queue, or additional message handles
    #[arg(value_name = "SEQUENCE", conflicts_with_all = ["message_id", "all", "conditions"])]
    pub sequences: Vec<String>,
    /// Select the messages with this message ID
    #[arg(long, visible_alias = "id", value_name = "ID", conflicts_with_all = ["all", "conditions"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub message_id: Option<String>,
    /// Select matching messages in all queues, as `dwell list` finds them
    #[arg(long, conflicts_with = "queue")]
    pub all_queues: bool,
}

impl ScopeArguments {
    /// Returns the first positional argument. Without one, the command needs a condition.
    pub fn first(&self) -> anyhow::Result<&str> {
        self.queue.as_deref().context("--all-queues requires --message-id or a filter such as --header KEY=VALUE")
    }

    /// Selects the messages that match `filter` and have the message ID, if one was given.
    pub fn matching(&self, filter: Filter) -> Selection {
        let filter = filter.message_id(self.message_id.clone().unwrap_or_default());
        if self.all_queues {
            Selection::in_all_queues(filter)
        } else {
            Selection::matching(self.queue.clone().unwrap_or_default(), filter)
        }
    }

    /// Returns the messages whose handles or sequence numbers were given.
    pub fn listed(&self, namespace: &str) -> anyhow::Result<Vec<Handle>> {
        let first = self.first()?;
        ensure!(
            !self.sequences.is_empty() || target::parse_handle(first).is_some(),
            "no messages selected; pass --message-id, --all, or a filter such as --header KEY=VALUE"
        );
        target::handles(namespace, first, &self.sequences)
    }

    /// Describes where the messages are, such as "all queues".
    pub fn place(&self) -> String {
        let Some(first) = &self.queue else { return "all queues".to_owned() };
        format!("queue `{first}`")
    }
}

/// Filter options for bulk operations. A message must match every specified option.
#[derive(Debug, Default, Args)]
pub struct FilterArguments {
    /// Select all messages in the queue
    #[arg(long, conflicts_with_all = ["states", "conditions", "all_queues"])]
    pub all: bool,
    /// Select messages in this state (repeatable)
    ///
    /// Without this option, retained and failed messages are included only by `dwell recall` and `dwell retry`, and with
    /// --error-group.
    #[arg(long = "state", value_parser = one_of::<MessageState>(), conflicts_with_all = ["sequences", "message_id"])]
    pub states: Vec<MessageState>,
    #[command(flatten)]
    pub conditions: ConditionArguments,
}

impl FilterArguments {
    /// Returns the message selection, or `None` if neither `--all`, an ID nor a filter was specified. If the resulting
    /// filter has no conditions, the server rejects it.
    pub fn selection(&self, scope: &ScopeArguments, zone: LocalZone<'_>) -> anyhow::Result<Option<Selection>> {
        if self.all {
            return Ok(Some(Selection::all(scope.first()?)));
        }
        let is_given = !self.states.is_empty() || self.conditions.are_given() || scope.message_id.is_some();
        let filter = self.states.iter().fold(self.conditions.filter(zone)?, |filter, state| filter.state(*state));
        Ok(is_given.then(|| scope.matching(filter)))
    }

    /// Returns the command-line words that select the same messages in another queue.
    pub fn words(&self, scope: &ScopeArguments, zone: LocalZone<'_>) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::from_iter(self.all.then_some("--all"));
        words.extend(scope.message_id.iter().flat_map(|id| ["--message-id", id]));
        words.extend(self.states.iter().filter_map(|state| state.public_name()).flat_map(|name| ["--state", name]));
        Ok(words.into_iter().map(str::to_owned).chain(self.conditions.words(zone)?).collect())
    }

    /// Returns `true` if the options ask for jobs that have already run: everything, or failures in particular.
    pub fn asks_for_failures(&self) -> bool {
        let names_failure = |state: &MessageState| matches!(state, MessageState::Failed | MessageState::Retained);
        self.all
            || self.states.iter().any(names_failure)
            || self.conditions.retrying
            || self.conditions.error_group.is_some()
    }
}
