//! Parses a request from its headers, and runs it.

use std::time::Duration;

use dwell_client::{Client, Error, Filter, NewTime, Selection, Target};
use dwell_proto::api::reserved_headers::{CALENDAR, CALENDAR_TIMING};
use futures::StreamExt as _;

use super::operation::Operation;
use super::outcome::{Outcome, Tally};
use crate::arguments::reader::is_extension;
use crate::codec::{Table, Value};
use crate::error::Failure;
use crate::headers::{invalid_header, to_header, typed_text};
use crate::message::calendar_headers;
use crate::message::delay::{DELAYS, DUE_TIMES, Delay, X_DELAY};

/// The ID to select. This is not the `message_id` property, because frameworks generate one for every publish.
pub const MESSAGE_ID: &str = "x-dwell-message-id";
/// The table of headers that the selected messages must all have.
pub const MATCH: &str = "x-dwell-match";
const REVOKE: &str = "x-dwell-revoke";

/// A valid request.
#[derive(Debug, PartialEq)]
pub struct Request {
    messages: Messages,
    /// The new due time, or `None` for a recall.
    time: Option<NewTime>,
}

#[derive(Debug, PartialEq)]
enum Messages {
    WithId(Target),
    Matching(Box<Selection>),
}

impl Request {
    /// Reads a request for messages in `queue`.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` with the name of the missing or invalid header.
    pub fn parse(operation: Operation, queue: &str, headers: &Table) -> Result<Request, Failure> {
        if queue.is_empty() {
            return Err(Failure::precondition("the routing key of a recall or reschedule must name the queue"));
        }
        check_names(operation, headers)?;
        let time = (operation == Operation::Reschedule).then(|| new_time(headers)).transpose()?;
        Ok(Request { messages: messages(queue, headers)?, time })
    }

    /// Runs the request to its end or its first error.
    pub async fn run(self, client: &Client) -> Outcome {
        let mut tally = Tally::default();
        let result = match self.messages {
            Messages::WithId(target) => run_by_id(client, target, self.time, &mut tally).await,
            Messages::Matching(selection) => run_matching(client, *selection, self.time, &mut tally).await,
        };
        match result {
            Ok(()) => Outcome::Completed(tally),
            Err(error) => tally.ended_by(error),
        }
    }
}

async fn run_by_id(client: &Client, mut target: Target, time: Option<NewTime>, tally: &mut Tally) -> Result<(), Error> {
    loop {
        let page = match &time {
            Some(time) => client.reschedule(target.clone(), time.clone()).await?,
            None => client.recall(target.clone()).await?,
        };
        tally.add(&page);
        match page.mutated.last() {
            Some(last) if page.has_more => target = target.after(last.handle.sequence),
            _ => return Ok(()),
        }
    }
}

async fn run_matching(
    client: &Client,
    selection: Selection,
    time: Option<NewTime>,
    tally: &mut Tally,
) -> Result<(), Error> {
    let mut batches = match time {
        Some(time) => client.reschedule_matching(selection, time).await?,
        None => client.recall_matching(selection).await?,
    };
    while let Some(progress) = batches.next().await {
        let progress = progress?;
        if progress.done && progress.may_be_incomplete {
            return Err(Error::Unknown("matching messages may have been missed; repeat the request".into()));
        }
        *tally = Tally::from(progress);
    }
    // Only requests by ID are deduplicated. A retried scan could report that nothing matched, or hide a revocation.
    if batches.was_retried() {
        return Err(Error::Unknown("an earlier attempt may have changed messages that were not counted".into()));
    }
    Ok(())
}

/// Rejects the headers that the client may expect to restrict or postpone the request, but that would have no effect.
fn check_names(operation: Operation, headers: &Table) -> Result<(), Failure> {
    for entry in headers.entries() {
        let name = String::from_utf8_lossy(&entry.name);
        let is_allowed = match &*name {
            MESSAGE_ID | MATCH | REVOKE => true,
            name if DELAYS.contains(&name) || DUE_TIMES.contains(&name) => operation == Operation::Reschedule,
            name if CALENDAR_TIMING.contains(&name) => operation == Operation::Reschedule,
            name => name != X_DELAY && !is_extension(name),
        };
        if !is_allowed {
            let problem = "does not apply to this request; see \"Recall and reschedule\" in Dwell's AMQP reference";
            return Err(invalid_header(&name, problem));
        }
    }
    Ok(())
}

fn messages(queue: &str, headers: &Table) -> Result<Messages, Failure> {
    let revoke = match headers.get(REVOKE).map(|value| typed_text(&value).1).as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => return Err(invalid_header(REVOKE, &format!("must be true or false (got '{other}')"))),
    };
    match (headers.get(MESSAGE_ID), headers.get(MATCH)) {
        (Some(id @ (Value::Text(_) | Value::Bytes(_) | Value::Integer(_))), None) => {
            let target = Target::message_id(queue, typed_text(&id).1);
            Ok(Messages::WithId(if revoke { target.revoke() } else { target }))
        }
        (None, Some(Value::Table(wanted))) if !wanted.is_empty() => {
            let filter = wanted.entries().fold(Filter::new(), |filter, entry| {
                filter.header(String::from_utf8_lossy(&entry.name), to_header(&entry.value).1)
            });
            let selection = Selection::matching(queue, filter);
            Ok(Messages::Matching(Box::new(if revoke { selection.revoke() } else { selection })))
        }
        (Some(id), None) => Err(invalid_header(MESSAGE_ID, &format!("must be a string (got {})", id.type_name()))),
        (None, Some(_)) => Err(invalid_header(MATCH, "must be a table with at least one header")),
        _ => Err(Failure::precondition(format!("set exactly one of the headers '{MESSAGE_ID}' and '{MATCH}'"))),
    }
}

fn new_time(headers: &Table) -> Result<NewTime, Failure> {
    let has_delay = DELAYS.into_iter().filter_map(|name| headers.get(name)).any(|value| value != Value::Nothing);
    let calendar = calendar_headers::read(headers)?;
    let time = match Delay::requested_by(headers)? {
        Some(Delay::After(delay_ms)) => NewTime::delay(Duration::from_millis(delay_ms.cast_unsigned())),
        Some(Delay::Until(at_ms)) => NewTime::due_at_ms(at_ms),
        _ if has_delay || calendar.is_some() => NewTime::now(),
        _ => {
            let reason = format!("a reschedule needs the header '{}', '{}' or '{CALENDAR}'", DELAYS[0], DUE_TIMES[0]);
            return Err(Failure::precondition(reason));
        }
    };

    Ok(match calendar {
        Some(calendar) => time.calendar(calendar),
        None => time,
    })
}

#[cfg(test)]
mod tests {
    use super::Operation::{Recall, Reschedule};
    use super::*;
    use crate::codec::TableWriter;

    #[test]
    fn an_ambiguous_request_is_refused_with_the_name_of_the_header() {
        let with_id = |name: &'static str, value: Value| vec![(MESSAGE_ID, Value::Integer(7)), (name, value)];
        for (operation, headers, named) in [
            (Recall, vec![], MESSAGE_ID),
            (Recall, vec![(MESSAGE_ID, Value::Nothing)], MESSAGE_ID),
            (Recall, vec![(MATCH, Value::Table(Table::default()))], MATCH),
            (Recall, with_id(MATCH, Value::Nothing), MATCH),
            (Recall, with_id(REVOKE, Value::Integer(2)), REVOKE),
            (Recall, with_id("x-dwell-dry-run", Value::Bool(true)), "x-dwell-dry-run"),
            (Recall, with_id(DELAYS[1], Value::Integer(5)), DELAYS[1]),
            (Recall, with_id(CALENDAR, Value::Text("office".into())), CALENDAR),
            (Reschedule, with_id(X_DELAY, Value::Integer(5)), X_DELAY),
            (Reschedule, with_id(DELAYS[0], Value::Nothing), DELAYS[0]),
            (Reschedule, with_id(DUE_TIMES[0], Value::Integer(0)), DUE_TIMES[0]),
        ] {
            let mut table = TableWriter::default();
            headers.iter().for_each(|(name, value)| table.value(name, value));
            let reason = Request::parse(operation, "q", &table.finish()).unwrap_err().reason;
            assert!(reason.contains(named), "{headers:?}: {reason}");
        }
    }
}
