//! Options for filtering the messages in a queue.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use dwell_client::Filter;

use super::builder::SetIfSome as _;
use super::message::parse_header;
use super::time::{LocalZone, Time};

/// The message filter options, except for `--state`. A message must match every specified option.
#[derive(Debug, Default, Clone, Args)]
#[group(id = "conditions", multiple = true)]
pub struct ConditionArguments {
    /// Select messages whose ID starts with PREFIX
    #[arg(long, visible_alias = "id-prefix", value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    message_id_prefix: Option<String>,
    /// Select messages with this header (repeatable)
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Select messages whose due time is at or after TIME
    #[arg(long, value_name = "TIME")]
    due_from: Option<Time>,
    /// Select messages whose due time is before TIME
    #[arg(long, value_name = "TIME")]
    due_before: Option<Time>,
    /// Select messages with at least this priority
    #[arg(long, value_name = "PRIORITY")]
    priority_min: Option<u8>,
    /// Select messages with at most this priority
    #[arg(long, value_name = "PRIORITY")]
    priority_max: Option<u8>,
    /// Select the messages in this group of `dwell errors`, by default in every state
    #[arg(long, value_name = "GROUP")]
    pub error_group: Option<String>,
    /// Select messages that wait for another attempt after a failed one
    #[arg(long)]
    pub retrying: bool,
}

impl ConditionArguments {
    /// Returns `true` if at least one condition was specified.
    pub fn are_given(&self) -> bool {
        let times = [self.due_from, self.due_before];
        let priorities = [self.priority_min, self.priority_max];
        !self.headers.is_empty()
            || times.iter().any(Option::is_some)
            || priorities.iter().any(Option::is_some)
            || self.error_group.is_some()
            || self.retrying
            || self.message_id_prefix.is_some()
    }

    /// Returns the command-line words that express the conditions, with times in Unix milliseconds.
    pub fn words(&self, zone: LocalZone<'_>) -> anyhow::Result<Vec<String>> {
        let headers = self.headers.iter().map(|(key, value)| ("--header", Some(format!("{key}={value}"))));
        let others = [
            ("--message-id-prefix", self.message_id_prefix.clone()),
            ("--due-from", zone.resolve_optional(self.due_from)?.map(|at_ms| at_ms.to_string())),
            ("--due-before", zone.resolve_optional(self.due_before)?.map(|at_ms| at_ms.to_string())),
            ("--priority-min", self.priority_min.map(|priority| priority.to_string())),
            ("--priority-max", self.priority_max.map(|priority| priority.to_string())),
            ("--error-group", self.error_group.clone()),
        ];
        let given = headers.chain(others).filter_map(|(option, value)| Some([option.to_owned(), value?]));
        Ok(given.flatten().chain(self.retrying.then(|| "--retrying".to_owned())).collect())
    }

    /// Returns `true` if there is a condition on the due time.
    pub fn concern_due_time(&self) -> bool {
        self.due_from.is_some() || self.due_before.is_some()
    }

    /// Returns the conditions that a message must already meet now, if its due time can still become later.
    pub fn before_postponement(&self) -> ConditionArguments {
        ConditionArguments { due_from: None, ..self.clone() }
    }

    /// Returns `true` if there is a condition on a header or the message ID.
    pub fn concern_content(&self) -> bool {
        !self.headers.is_empty() || self.message_id_prefix.is_some()
    }

    /// Builds a filter from the conditions.
    pub fn filter(&self, zone: LocalZone<'_>) -> anyhow::Result<Filter> {
        let mut filter = if self.retrying { Filter::new().retrying() } else { Filter::new() };
        for (key, value) in &self.headers {
            filter = filter.header(key, value);
        }
        Ok(filter
            .set_if_some(self.message_id_prefix.clone(), Filter::message_id_prefix)
            .set_if_some(zone.resolve_optional(self.due_from)?, Filter::due_from_ms)
            .set_if_some(zone.resolve_optional(self.due_before)?, Filter::due_before_ms)
            .set_if_some(self.error_group.as_deref(), Filter::error_group)
            .set_if_some(self.priority_min, Filter::priority_min)
            .set_if_some(self.priority_max, Filter::priority_max))
    }
}
