//! Converts annotations and application properties to headers.
//!
//! A name means the same in either section, because Spring and JMS can set only application properties.

use std::borrow::Cow;

use dwell_amqp::codec::{Table, TableWriter, Value as Field};
use dwell_amqp::common::{MATCH, MESSAGE_ID, relative_ms};
use dwell_proto::api::reserved_headers::{DELAYS, DUE_TIMES, EXTENSION_PREFIX, WORKING_TIME, X_DELAY};

use super::fields::{NAME_BYTES_MAX, id, to_field};
use super::sections::Sections;
use crate::codec::value::{Items, Value};
use crate::error::Error;

/// The due time of Azure Service Bus.
const SCHEDULED_ENQUEUE_TIME: &str = "x-opt-scheduled-enqueue-time";
/// The prefixes of a header that a recall selects by. An application property cannot be a map of them.
const MATCH_PREFIXES: [&str; 2] = ["x-dwell-match-", "x_dwell_match_"];

/// Returns whether an annotation describes one delivery. A client that republishes a delivery sends these back.
pub fn is_of_delivery(name: &str) -> bool {
    matches!(name, "x-exchange" | "x-routing-key" | "x-delivery-count" | "x-opt-deaths") || is_of_death(name)
}

/// Returns whether a header describes the first or the last time that a message was dead-lettered.
pub fn is_of_death(name: &str) -> bool {
    name.starts_with("x-first-death-") || name.starts_with("x-last-death-")
}

/// Returns the name under which a header has its meaning.
pub fn canonical(name: &str) -> Cow<'_, str> {
    // The name of a JMS property must be a Java identifier.
    if name.starts_with("x_") {
        let hyphenated = name.replace('_', "-");
        let is_known = hyphenated.starts_with(EXTENSION_PREFIX) || is_time(&canonical(&hyphenated));
        return if is_known { canonical(&hyphenated).into_owned().into() } else { name.into() };
    }
    if name == SCHEDULED_ENQUEUE_TIME { DUE_TIMES[1].into() } else { name.into() }
}

/// Returns the headers of a message to publish, or `None` if it has none.
///
/// `x-delay` applies on any exchange, because Spring sets it without knowing the destination. It is therefore recorded
/// as elapsed, so that a delayed exchange does not apply it again.
pub fn of_message(sections: &Sections<'_>) -> Result<Option<Table>, Error> {
    let mut table = TableWriter::default();
    for_each_header(sections, |name, value| {
        if name.len() > NAME_BYTES_MAX {
            return Ok(());
        }

        let name = canonical(name);
        let field = to_header(&name, value)?;
        match name == X_DELAY {
            true if let Some(delay_ms) = relative_ms(X_DELAY, &field)? => {
                table.integer(X_DELAY, -delay_ms);
                table.integer(DELAYS[0], delay_ms);
            }
            _ if let Value::Int(number) = value => table.int32(&name, number),
            _ => table.value(&name, &field),
        }
        Ok(())
    })?;
    Ok((!table.is_empty()).then(|| table.finish()))
}

/// Returns the headers of a recall or a reschedule.
pub fn of_mutation(sections: &Sections<'_>) -> Result<Table, Error> {
    let mut table = TableWriter::default();
    let mut wanted = TableWriter::default();
    for_each_header(sections, |name, value| {
        let matched = MATCH_PREFIXES.into_iter().find_map(|prefix| name.strip_prefix(prefix));
        match (matched, &*canonical(name)) {
            (Some(matched), _) => add_condition(&mut wanted, Value::String(matched), value)?,
            (None, MATCH) if let Value::Map(conditions) = value => {
                for condition in conditions.entries() {
                    let (name, value) = condition?;
                    add_condition(&mut wanted, name, value)?;
                }
            }
            (None, MESSAGE_ID) if let Some(id) = id(MESSAGE_ID, value)? => table.value(MESSAGE_ID, &Field::Text(id)),
            (None, X_DELAY) => table.value(DELAYS[0], &to_header(X_DELAY, value)?),
            (None, name) => table.value(name, &to_header(name, value)?),
        }
        Ok(())
    })?;

    if !wanted.is_empty() {
        table.table(MATCH, wanted);
    }
    Ok(table.finish())
}

/// Adds a header that a recall selects by. Dropping or rounding one would change more messages than the client meant.
fn add_condition(wanted: &mut TableWriter, name: Value<'_>, value: Value<'_>) -> Result<(), Error> {
    let invalid_name = || Error::invalid(format!("a header's name must be text of at most {NAME_BYTES_MAX} bytes"));
    let name = name.as_text().filter(|name| name.len() <= NAME_BYTES_MAX).ok_or_else(invalid_name)?;
    match to_field(value)? {
        Field::Timestamp(_) | Field::List(_) | Field::Table(_) => Err(Error::invalid(format!(
            "cannot select by '{name}', because a timestamp, list or map is not compared exactly; use a number or text"
        ))),
        field => {
            wanted.value(name, &field);
            Ok(())
        }
    }
}

/// Returns the annotations of an outcome as headers.
pub fn of_outcome(message_annotations: Items<'_>) -> Result<Table, Error> {
    Ok(of_message(&Sections { message_annotations, ..Sections::default() })?.unwrap_or_default())
}

fn is_time(name: &str) -> bool {
    DELAYS.contains(&name) || DUE_TIMES.contains(&name) || [X_DELAY, WORKING_TIME].contains(&name)
}

/// Converts a header's value. One that is a time keeps its milliseconds.
fn to_header(name: &str, value: Value<'_>) -> Result<Field, Error> {
    match value {
        Value::Timestamp(ms) if is_time(name) => Ok(Field::Integer(ms)),
        Value::Described(_) if is_time(name) => Err(Error::invalid(format!(
            "invalid header '{name}': must be a number or a timestamp, without a descriptor"
        ))),
        value => Ok(to_field(value)?),
    }
}

/// Visits the annotations that are headers, and then the application properties.
fn for_each_header<'a>(
    sections: &Sections<'a>,
    mut visit: impl FnMut(&'a str, Value<'a>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut visit_all = |map: Items<'a>, is_header: fn(&str) -> bool| {
        map.entries().try_for_each(|entry| {
            let (key, value) = entry?;
            let name = key.as_text().filter(|name| is_header(name));
            name.map_or(Ok(()), |name| visit(name, value))
        })
    };

    // The annotations of JMS only describe the types of the message and its destination.
    let is_header = |name: &str| !is_of_delivery(name) && !name.starts_with("x-opt-jms-");
    visit_all(sections.message_annotations, is_header)?;
    visit_all(sections.delivery_annotations, is_header)?;
    visit_all(sections.application_properties, |_| true)
}
