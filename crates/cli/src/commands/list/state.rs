//! The values of `dwell list --state`.

use anyhow::ensure;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use dwell_client::{HistoryEventKind, MessageState};
use dwell_proto::enums::ApiEnum as _;

use crate::arguments::choices;

/// The state of a job, as `dwell get` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The job is in a queue.
    Stored(MessageState),
    /// The job has left its queue in this way, or in any way if `None`.
    Finished(Option<HistoryEventKind>),
}

/// Returns a parser for the states of messages, the endings of jobs, and `finished`.
pub fn parser() -> impl TypedValueParser<Value = State> {
    let mut values = choices(|_: MessageState| true);
    values.push(PossibleValue::new("finished").help("The job has left the queue, in any of the following ways"));
    values.extend(choices(|kind: HistoryEventKind| kind >= HistoryEventKind::Acknowledged));

    PossibleValuesParser::new(values).map(|name: String| match MessageState::from_public_name(&name) {
        Some(state) => State::Stored(state),
        None => State::Finished(HistoryEventKind::from_public_name(&name.replace('-', "_"))),
    })
}

/// The selected states. An empty list selects all of its kind.
#[derive(Debug, PartialEq, Eq)]
pub enum States {
    Stored(Vec<MessageState>),
    Finished(Vec<HistoryEventKind>),
}

impl States {
    /// Combines the values of `--state`. Fails if they select both stored messages and finished jobs.
    pub fn new(states: &[State]) -> anyhow::Result<States> {
        let mut stored = Vec::new();
        let mut outcomes = Vec::new();
        for state in states {
            match *state {
                State::Stored(state) => stored.push(state),
                State::Finished(outcome) => outcomes.push(outcome),
            }
        }
        if outcomes.is_empty() {
            return Ok(States::Stored(stored));
        }

        ensure!(stored.is_empty(), "--state selects both messages in a queue and finished jobs; list them separately");
        let outcomes: Option<Vec<HistoryEventKind>> = outcomes.into_iter().collect();
        Ok(States::Finished(outcomes.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};

    use super::*;

    fn states(line: &str) -> anyhow::Result<States> {
        let command = Command::new("list").arg(Arg::new("state").num_args(1..).value_parser(parser()));
        let matches = command.try_get_matches_from(std::iter::once("list").chain(line.split_whitespace()))?;
        let states: Vec<State> = matches.get_many::<State>("state").into_iter().flatten().copied().collect();
        States::new(&states)
    }

    #[test]
    fn states_select_either_stored_messages_or_finished_jobs() {
        assert_eq!(states("").unwrap(), States::Stored(Vec::new()));
        assert_eq!(states("failed").unwrap(), States::Stored(vec![MessageState::Failed]));
        assert_eq!(states("expired").unwrap(), States::Finished(vec![HistoryEventKind::Expired]));
        assert_eq!(states("expired finished").unwrap(), States::Finished(Vec::new()));
        assert!(states("ready finished").unwrap_err().to_string().contains("separately"));
    }
}
