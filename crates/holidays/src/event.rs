//! Splits a file into events.
//!
//! `icalendar` parses each property, but not the whole file: its parser recurses once per nested component, accepts
//! only one calendar per file, and unfolds text, although a fold may split a character.

use icalendar::parser;

use crate::error::{Error, Problem};
use crate::limits::{FILE_BYTES_MAX, NAME_BYTES_MAX};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A `VEVENT`, without the components inside it.
#[derive(Debug)]
pub struct Event {
    line: usize,
    properties: Vec<Property>,
}

#[derive(Debug)]
struct Property {
    name: String,
    value: String,
    has_range: bool,
}

impl Event {
    /// Returns the values of the properties with an uppercase name. An empty property counts as absent.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.properties.iter().filter(move |property| property.name == name);
        named.map(|property| property.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns the first of [`Event::values`].
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// Returns whether a property has a keyword as its value.
    pub fn has(&self, name: &str, keyword: &str) -> bool {
        self.values(name).any(|value| value.eq_ignore_ascii_case(keyword))
    }

    /// Returns whether the event overrides more than one occurrence of another.
    pub fn overrides_range(&self) -> bool {
        self.properties.iter().any(|property| property.name == "RECURRENCE-ID" && property.has_range)
    }

    /// Returns the summary on one line.
    pub fn name(&self) -> String {
        let summary = self.value("SUMMARY").unwrap_or_default();
        summary[..summary.floor_char_boundary(NAME_BYTES_MAX)].replace(char::is_control, " ")
    }

    /// Returns an error that names this event.
    pub fn error(&self, problem: Problem) -> Error {
        Error::Event { name: self.name(), line: self.line, problem }
    }
}

/// Returns the events of a file, of which there is at least one.
pub fn parse(file: &[u8]) -> Result<Vec<Event>, Error> {
    if file.len() > FILE_BYTES_MAX {
        return Err(Error::TooLarge);
    }

    let lines = unfold(file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(file));
    if !lines.first().is_some_and(|(_, bytes)| bytes.trim_ascii().eq_ignore_ascii_case(b"BEGIN:VCALENDAR")) {
        return Err(Error::NotICalendar);
    }

    let mut events: Vec<Event> = Vec::new();
    let mut open: Vec<String> = Vec::new();
    for (line, bytes) in lines {
        let text = String::from_utf8_lossy(bytes.trim_ascii());
        let (key, value) = text.split_once(':').ok_or(Error::Syntax { line })?;
        let is_in_event = open.last().is_some_and(|component| component == "VEVENT");

        if key.eq_ignore_ascii_case("BEGIN") {
            let component = value.to_ascii_uppercase();
            if component == "VEVENT" {
                events.push(Event { line, properties: Vec::new() });
            }
            open.push(component);
        } else if key.eq_ignore_ascii_case("END") {
            open.pop().filter(|component| component.eq_ignore_ascii_case(value)).ok_or(Error::Syntax { line })?;
        } else if is_in_event && let Some(event) = events.last_mut() {
            event.properties.push(property(&text).ok_or(Error::Syntax { line })?);
        }
    }

    if !open.is_empty() {
        return Err(Error::Truncated);
    }
    if events.is_empty() {
        return Err(Error::NoEvents);
    }
    Ok(events)
}

/// Joins folded lines and drops blank ones. Returns each line with its number in the file.
fn unfold(file: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let mut lines: Vec<(usize, Vec<u8>)> = Vec::new();
    for (index, line) in file.split(|byte| *byte == b'\n').enumerate() {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if let [b' ' | b'\t', rest @ ..] = line
            && let Some((_, previous)) = lines.last_mut()
        {
            previous.extend_from_slice(rest);
        } else if !line.trim_ascii().is_empty() {
            lines.push((index + 1, line.to_vec()));
        }
    }
    lines
}

fn property(line: &str) -> Option<Property> {
    let parsed = parser::Property::try_from(line).ok()?;
    Some(Property {
        name: parsed.name.as_str().to_ascii_uppercase(),
        value: parsed.val.as_str().trim().to_owned(),
        has_range: parsed.params.iter().any(|parameter| parameter.key.as_str().eq_ignore_ascii_case("RANGE")),
    })
}
