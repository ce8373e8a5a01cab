//! Table and JSON output for a list of messages.

use clap::Args;
use dwell_client::{MessageState, StoredMessage};
use dwell_http::resources;
use serde_json::json;

use crate::output::render::{failures_text, handle_text, headers_text, value_name};
use crate::output::{self, OutputFormat, Table};
use crate::time::format_time_ms;

/// Options that add the content of messages to a list.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Details {
    /// Show message headers (always included in JSON output)
    #[arg(long)]
    with_headers: bool,
    /// Show message bodies
    #[arg(long)]
    pub with_bodies: bool,
}

impl Details {
    /// Returns `true` if at least one option was specified.
    pub fn are_given(self) -> bool {
        self.with_headers || self.with_bodies
    }
}

/// The output of a list. JSON is printed message by message, and a table at the end.
pub struct Printer {
    pub format: OutputFormat,
    details: Details,
    table: Table,
    has_cut_bodies: bool,
}

impl Printer {
    pub fn new(format: OutputFormat, details: Details) -> Printer {
        let mut titles =
            vec!["handle", "state", "due at", "leased until", "priority", "attempt", "message id", "failures", "bytes"];
        titles.extend(details.with_headers.then_some("headers"));
        titles.extend(details.with_bodies.then_some("body"));
        Printer { format, details, table: output::table(&titles), has_cut_bodies: false }
    }

    pub fn add(&mut self, mut stored: StoredMessage) -> anyhow::Result<()> {
        if self.details.with_bodies {
            self.has_cut_bodies |= is_cut(&stored);
        } else if let Some(message) = &mut stored.message {
            message.body.clear();
        }

        match self.format {
            OutputFormat::Json => output::line(json!(resources::Message::from(stored))),
            OutputFormat::Table => {
                self.table.add_row(row(&stored, self.details));
                Ok(())
            }
        }
    }

    /// Prints the table, unless it is empty.
    pub fn finish(&self) -> anyhow::Result<()> {
        if !self.table.is_empty() {
            output::print_table(&self.table)?;
        }
        if self.has_cut_bodies {
            output::notice(self.format, "some bodies are cut short; `dwell get HANDLE` shows a whole message");
        }
        Ok(())
    }
}

fn is_cut(stored: &StoredMessage) -> bool {
    stored.message.as_ref().is_some_and(|message| (message.body.len() as u64) < stored.body_bytes)
}

fn row(stored: &StoredMessage, details: Details) -> Vec<String> {
    let message = stored.message.clone().unwrap_or_default();
    let is_leased = stored.state() == MessageState::Leased;
    let mut row = vec![
        stored.handle.as_ref().map(handle_text).unwrap_or_default(),
        value_name(stored.state()).to_owned(),
        format_time_ms(stored.due_at_ms),
        if is_leased { format_time_ms(stored.lease_deadline_ms) } else { "-".to_owned() },
        message.priority.to_string(),
        stored.attempt.to_string(),
        message.message_id.clone(),
        failures_text(stored),
        stored.body_bytes.to_string(),
    ];

    if details.with_headers {
        row.push(headers_text(&message));
    }
    if details.with_bodies {
        row.push(if is_cut(stored) { cut_body_text(&message.body) } else { output::body_text(&message.body) });
    }
    row
}

/// Formats the start of a body, which may end within a character.
fn cut_body_text(start: &[u8]) -> String {
    let whole = match std::str::from_utf8(start) {
        Ok(_) => start,
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        Err(_) => return "<binary>".to_owned(),
    };
    format!("{}...", output::body_text(whole))
}

#[cfg(test)]
mod tests {
    use dwell_client::{Handle, Message};

    use super::*;

    fn table(details: Details, messages: &[StoredMessage]) -> String {
        let mut printer = Printer::new(OutputFormat::Table, details);
        for stored in messages {
            printer.add(stored.clone()).unwrap();
        }
        printer.table.to_string()
    }

    #[test]
    fn messages_are_one_row_each() {
        let headers = [("customer".to_owned(), "4".to_owned()), ("kind".to_owned(), "reminder".to_owned())].into();
        let stored = StoredMessage {
            handle: Some(Handle { namespace: "default".into(), queue: "q".into(), sequence: 7 }),
            state: MessageState::Ready.into(),
            message: Some(Message { headers, body: "he".into(), ..Default::default() }),
            body_bytes: 5,
            ..Default::default()
        };

        let plain = table(Details::default(), &[stored.clone(), stored.clone()]);
        assert_eq!(plain.lines().count(), 3);
        assert!(plain.contains("default/q/7") && !plain.contains("BODY") && !plain.contains("HEADERS"), "{plain}");

        let detailed = table(Details { with_headers: true, with_bodies: true }, &[stored]);
        assert!(detailed.contains("customer=4, kind=reminder") && detailed.ends_with("he..."), "{detailed}");
    }

    #[test]
    fn a_body_that_is_cut_within_a_character_is_still_text() {
        assert_eq!(cut_body_text(&[b'a', 0xc3]), "a...");
        assert_eq!(cut_body_text(&[0xff, b'a']), "<binary>");
    }
}
