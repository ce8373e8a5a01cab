//! Table and JSON output for a message and its history.

use std::collections::BTreeMap;

use dwell_client::{Disposition, Handle, History, HistoryEvent, HistoryEventKind as Kind, StoredMessage};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::{Value, json};

use super::event::{event_lines, event_text};
use super::other_queues::OtherQueues;
use crate::output::render::{handle_text, stored_rows, value_name};
use crate::output::{body_text, json_fields};
use crate::time::format_time_ms;

/// The events with which a message leaves its queue, unless their disposition keeps it there.
const ENDINGS: [Kind; 11] = [
    Kind::Acknowledged,
    Kind::Recalled,
    Kind::Revoked,
    Kind::Replaced,
    Kind::Expired,
    Kind::Rejected,
    Kind::Exhausted,
    Kind::Evicted,
    Kind::Moved,
    Kind::Routed,
    Kind::Dropped,
];

/// The number of replaced messages above which a table summarizes them.
const REPLACED_SHOWN_MAX: usize = 3;

/// The state and history of one message.
pub struct Report<'a> {
    pub handle: Handle,
    /// The message, if it is still in the queue.
    pub stored: Option<StoredMessage>,
    /// The events in `history` that concern this message, oldest first.
    pub events: Vec<&'a HistoryEvent>,
    pub history: &'a History,
    pub other_queues: OtherQueues,
}

impl Report<'_> {
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = match &self.stored {
            Some(stored) => stored_rows(stored),
            None => vec![("handle", handle_text(&self.handle)), ("state", self.final_state())],
        };
        rows.extend(self.ending().map(|event| ("ended at", format_time_ms(event.at_ms))));
        if let Some([error, worker, stack_trace]) = self.last_failure() {
            let printable = |text: &str| body_text(text.replace('\t', "    ").as_bytes());
            rows.push(("last error", printable(error)));
            rows.extend((!worker.is_empty()).then(|| ("worker", printable(worker))));
            rows.extend(labeled("stack trace", stack_trace.lines().map(printable)));
        }

        rows.extend(labeled("came from", self.other_queues.earlier_lines()));
        rows.extend(labeled("history", self.history_lines()));
        rows.extend(labeled("went to", self.other_queues.later_lines()));
        rows.extend(labeled("note", self.other_queues.truncation()));
        rows
    }

    /// Returns the events, each with its stack trace unless that is the one of the last error.
    fn history_lines(&self) -> Vec<String> {
        let shown_trace = self.last_failure().map(|[_, _, stack_trace]| stack_trace);
        let mut lines: Vec<String> = self.gap().into_iter().collect();
        for event in &self.events {
            if shown_trace == Some(event.stack_trace.as_str()) {
                lines.push(event_text(event));
            } else {
                lines.extend(event_lines(event));
            }
        }
        lines
    }

    pub fn to_json(&self) -> Value {
        let mut value = match &self.stored {
            Some(stored) => json!(resources::Message::from(StoredMessage::clone(stored))),
            None => json_fields!(self.handle => namespace, queue, sequence; "state": self.final_state()),
        };
        value["ending"] = json!(self.ending().map(event_json));
        value["last_error"] = json!(self.last_failure().map(|[error, ..]| error));
        let events: Vec<Value> = self.events.iter().copied().map(event_json).collect();
        value["history"] = json_fields!(self.history => enabled, complete, since_ms, truncated; "events": events);
        value["other_queues"] = self.other_queues.to_json();
        value
    }

    fn ending(&self) -> Option<&HistoryEvent> {
        let last = *self.events.last()?;
        let is_kept = matches!(last.disposition(), Disposition::Retained | Disposition::Failed);
        (self.stored.is_none() && ENDINGS.contains(&last.kind()) && !is_kept).then_some(last)
    }

    /// Returns the state of a message that has left the queue.
    fn final_state(&self) -> String {
        self.ending().map_or("gone", |event| value_name(event.kind())).to_owned()
    }

    /// Returns the error, the worker and the stack trace of the latest failed attempt.
    fn last_failure(&self) -> Option<[&str; 3]> {
        let recorded = self.events.iter().rev().find_map(|event| {
            let error = match event.kind() {
                _ if !event.error.is_empty() => event.error.as_str(),
                Kind::Failed => "no error given",
                Kind::TimedOut => "the delivery timed out",
                Kind::ConsumerLost => "the consumer was lost",
                _ => return None,
            };
            Some([error, event.worker.as_str(), event.stack_trace.as_str()])
        });
        // The attempts of a dead letter are in the history of the queue that it came from.
        let death = self.stored.iter().flat_map(|stored| &stored.deaths).find(|death| !death.error.is_empty());
        recorded.or(death.map(|death| [&death.error, &death.worker, &death.stack_trace].map(String::as_str)))
    }

    /// Explains why the events do not start with the publish, if they do not.
    fn gap(&self) -> Option<String> {
        match self.events.first() {
            Some(first) if first.kind() == Kind::Published => None,
            _ if self.history.truncated => {
                Some(format!("only the newest {} events are shown", self.history.events.len()))
            }
            Some(first) if first.kind() == Kind::Replaced && self.history.complete => {
                Some("arrived after a newer message with the same ID".to_owned())
            }
            Some(_) => Some(format!("no earlier record; {}", coverage(self.history))),
            None => Some(no_record(self.history)),
        }
    }
}

/// Returns a row for each line. Only the first has the label.
fn labeled(label: &'static str, lines: impl IntoIterator<Item = String>) -> Vec<(&'static str, String)> {
    std::iter::once(label).chain(std::iter::repeat("")).zip(lines).collect()
}

/// Removes the replaced messages from `recorded` if there are many, and returns a summary of them.
pub fn summarize_replaced(recorded: &mut BTreeMap<u64, Vec<&HistoryEvent>>, truncated: bool) -> Option<String> {
    let endings = recorded.values().filter_map(|events| events.last().copied());
    let replaced: Vec<_> = endings.filter(|event| event.kind() == Kind::Replaced).collect();
    let count = replaced.len();
    let first = replaced.first()?.sequence;
    let last = replaced.last()?.sequence;
    if count <= REPLACED_SHOWN_MAX {
        return None;
    }
    for event in replaced {
        recorded.remove(&event.sequence);
    }
    let at_least = if truncated { "at least " } else { "" };
    Some(format!("{at_least}{count} messages were replaced (sequences {first} to {last}); --output json lists them"))
}

/// Describes the absence of events, without claiming that the message never existed.
pub fn no_record(history: &History) -> String {
    format!("no record; {}", coverage(history))
}

fn coverage(history: &History) -> String {
    if !history.enabled {
        return "history is disabled".to_owned();
    }
    let since = if history.complete { "the queue was created".to_owned() } else { format_time_ms(history.since_ms) };
    format!("history covers the time since {since} (by default, for messages with an ID)")
}

fn event_json(event: &HistoryEvent) -> Value {
    json_fields! {
        event => at_ms, attempt, due_at_ms, error, stack_trace, worker, user;
        "kind": value_name(event.kind()),
        "disposition": event.disposition().public_name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(events: &[(Kind, &str)]) -> History {
        let events = events.iter().map(|&(kind, error)| HistoryEvent {
            kind: kind.into(),
            at_ms: 2000,
            error: error.to_owned(),
            ..HistoryEvent::default()
        });
        History { events: events.collect(), enabled: true, since_ms: 1000, ..History::default() }
    }

    fn report(history: &History) -> Report<'_> {
        Report {
            handle: Handle::default(),
            stored: None,
            events: history.events.iter().collect(),
            history,
            other_queues: OtherQueues::default(),
        }
    }

    #[test]
    fn a_finished_message_shows_its_ending_and_last_error() {
        let history =
            history(&[(Kind::Published, ""), (Kind::Failed, "a"), (Kind::Failed, "b\nc"), (Kind::Exhausted, "")]);
        let rows = report(&history).rows();
        for (name, value) in [
            ("state", "exhausted"),
            ("ended at", "1970-01-01T00:00:02.000Z"),
            ("last error", "b\\nc"),
            ("history", "1970-01-01T00:00:02.000Z  published"),
            ("", "1970-01-01T00:00:02.000Z  failed: a"),
        ] {
            assert!(rows.contains(&(name, value.to_owned())), "{rows:?}");
        }
        let value = report(&history).to_json();
        assert_eq!((&value["ending"]["at_ms"], &value["last_error"]), (&json!(2000), &json!("b\nc")));
    }

    #[test]
    fn the_disposition_is_shown_and_decides_whether_an_event_is_final() {
        for (kind, disposition, text, is_final) in [
            (Kind::Rejected, Disposition::Lost, "rejected, dead letter lost", true),
            (Kind::Routed, Disposition::Lost, "reached no queue", true),
            (Kind::Exhausted, Disposition::Failed, "kept as failed", false),
            (Kind::Expired, Disposition::Retained, "retained", false),
        ] {
            let mut history = history(&[(kind, "")]);
            history.events[0].set_disposition(disposition);
            assert!(event_text(&history.events[0]).contains(text));
            assert_eq!(report(&history).ending().is_some(), is_final);
        }
    }

    #[test]
    fn each_stack_trace_is_shown_once() {
        let mut history = history(&[(Kind::Failed, "a"), (Kind::Failed, "b")]);
        history.events[0].stack_trace = "first frame".to_owned();
        history.events[1].stack_trace = "second frame".to_owned();

        let rows = report(&history).rows();
        let frames: Vec<&str> = rows.iter().map(|row| row.1.trim()).filter(|text| text.ends_with("frame")).collect();
        assert_eq!(frames, ["second frame", "first frame"]);
    }

    #[test]
    fn many_replaced_messages_are_summarized() {
        let kind = |sequence| if sequence <= 600 { Kind::Replaced } else { Kind::Published };
        let event = |sequence| HistoryEvent { sequence, kind: kind(sequence).into(), ..HistoryEvent::default() };
        let events: Vec<_> = (1..=601_u64).map(event).collect();
        let mut recorded: BTreeMap<_, _> = events.iter().map(|event| (event.sequence, vec![event])).collect();
        assert_eq!(summarize_replaced(&mut recorded.clone().split_off(&598), false), None);
        assert!(summarize_replaced(&mut recorded, true).unwrap().starts_with("at least 600 messages"));
        assert_eq!(recorded.into_keys().collect::<Vec<_>>(), [601]);
    }

    #[test]
    fn missing_events_are_explained() {
        let partial = history(&[(Kind::Failed, "a")]);
        assert_eq!(report(&partial).final_state(), "gone");
        assert!(report(&partial).gap().unwrap().contains("since 1970-01-01T00:00:01.000Z"));
        assert!(report(&History { truncated: true, ..partial }).gap().unwrap().contains("newest"));
        assert!(no_record(&History { complete: true, ..history(&[]) }).contains("since the queue was created"));
        assert_eq!(no_record(&History::default()), "no record; history is disabled");
    }

    #[test]
    fn a_dead_letter_shows_its_error_worker_and_stack_trace() {
        let [error, worker, stack_trace] = ["boom", "w:1", "a\n\tb"].map(String::from);
        let deaths = vec![dwell_client::Death { error, worker, stack_trace, ..Default::default() }];
        let stored = Some(StoredMessage { deaths, ..Default::default() });
        let rows = Report { stored, ..report(&history(&[])) }.rows();
        for (name, value) in [("last error", "boom"), ("worker", "w:1"), ("stack trace", "a"), ("", "    b")] {
            assert!(rows.contains(&(name, value.to_owned())), "{rows:?}");
        }
    }
}
