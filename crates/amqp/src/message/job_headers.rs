//! The headers that set a message's group and replace messages by ID.
//!
//! The gateway validates these headers itself, so that an error names the header and an invalid message never joins a
//! batch with other channels' messages.

use std::time::Duration;

use dwell_client::{ConflictAction, PublishMessage};
use dwell_proto::api::reserved_headers::{GROUP, MAX_WAIT, ON_CONFLICT};

use super::delay::{Delay, rounded_up};
use crate::arguments::reader::DURATION_MS_MAX;
use crate::codec::{Properties, TableWriter, Value};
use crate::error::Failure;
use crate::headers::invalid_header;

const GROUP_BYTES_MAX: usize = 255;

const ACTIONS: [(&str, ConflictAction); 4] = [
    ("keep", ConflictAction::Keep),
    ("replace", ConflictAction::Replace),
    ("replace-body", ConflictAction::ReplaceBody),
    ("replace-due-time", ConflictAction::ReplaceDueTime),
];

/// The values of `x-dwell-group`, `x-dwell-on-conflict` and `x-dwell-max-wait`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JobHeaders {
    group: String,
    action: Option<ConflictAction>,
    max_wait: Option<Duration>,
}

impl JobHeaders {
    /// Reads the headers of a message that has the given delay.
    ///
    /// Removes `x-dwell-on-conflict` and `x-dwell-max-wait` from `properties`. Otherwise, a consumer that retries by
    /// republishing a message with its headers would overwrite a newer message with the old body.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` with the name of the invalid header.
    pub fn take(properties: &mut Properties, delay: Option<Delay>) -> Result<JobHeaders, Failure> {
        let Some(headers) = &properties.headers else { return Ok(JobHeaders::default()) };
        // Each lookup parses the table, so spend only one on the messages that have none of these headers.
        if !headers.entries().any(|entry| entry.name == GROUP || entry.name == ON_CONFLICT || entry.name == MAX_WAIT) {
            return Ok(JobHeaders::default());
        }
        let group = headers.get(GROUP).as_ref().map(group).transpose()?.unwrap_or_default();
        let action = headers.get(ON_CONFLICT).map(|value| action(&value, properties)).transpose()?;
        let max_wait = headers.get(MAX_WAIT).map(|value| max_wait(&value, action, delay)).transpose()?;
        if action.is_some() {
            let mut table = TableWriter::default();
            let kept = headers.entries().filter(|entry| entry.name != ON_CONFLICT && entry.name != MAX_WAIT);
            kept.for_each(|entry| table.entry(&entry));
            properties.headers = Some(table.finish());
        }
        Ok(JobHeaders { group, action, max_wait })
    }

    /// Sets the group and the conflict options on a message.
    pub fn apply_to(self, mut message: PublishMessage) -> PublishMessage {
        if let Some(action) = self.action {
            message = message.on_conflict(action);
        }
        if let Some(max_wait) = self.max_wait {
            message = message.max_wait(max_wait);
        }
        message.group(self.group)
    }
}

fn group(value: &Value) -> Result<String, Failure> {
    let group = match value {
        Value::Integer(number) => number.to_string(),
        value => text(GROUP, value)?.to_owned(),
    };
    if group.len() > GROUP_BYTES_MAX {
        return Err(invalid_header(
            GROUP,
            &format!("must be at most {GROUP_BYTES_MAX} bytes long (got {})", group.len()),
        ));
    }
    Ok(group)
}

fn action(value: &Value, properties: &Properties) -> Result<ConflictAction, Failure> {
    let text = text(ON_CONFLICT, value)?;
    let Some((_, action)) = ACTIONS.into_iter().find(|(name, _)| *name == text) else {
        let valid = ACTIONS.map(|(name, _)| name).join(", ");
        return Err(invalid_header(ON_CONFLICT, &format!("must be one of {valid} (got '{text}')")));
    };
    if properties.message_id.as_deref().is_none_or(|id| id.is_empty() || std::str::from_utf8(id).is_err()) {
        return Err(invalid_header(ON_CONFLICT, "requires a message_id property in UTF-8"));
    }
    Ok(action)
}

fn max_wait(value: &Value, action: Option<ConflictAction>, delay: Option<Delay>) -> Result<Duration, Failure> {
    let wait_ms = rounded_up(MAX_WAIT, value)?;
    if !(1..=DURATION_MS_MAX).contains(&wait_ms) {
        return Err(invalid_header(MAX_WAIT, &format!("must be between 1 and {DURATION_MS_MAX} ms (got {wait_ms})")));
    }
    if !matches!(action, Some(ConflictAction::Replace | ConflictAction::ReplaceDueTime)) {
        return Err(invalid_header(MAX_WAIT, &format!("requires '{ON_CONFLICT}' to be replace or replace-due-time")));
    }
    match delay {
        Some(Delay::Until(_)) => Err(invalid_header(MAX_WAIT, "cannot be combined with a due time; use a delay")),
        Some(Delay::After(delay_ms) | Delay::AtDelayedExchange(delay_ms)) if wait_ms < delay_ms => {
            Err(invalid_header(MAX_WAIT, &format!("must be at least the delay of {delay_ms} ms (got {wait_ms})")))
        }
        _ => Ok(Duration::from_millis(wait_ms.cast_unsigned())),
    }
}

pub(super) fn text<'a>(name: &str, value: &'a Value) -> Result<&'a str, Failure> {
    match value {
        Value::Text(text) | Value::Bytes(text) => {
            std::str::from_utf8(text).map_err(|_| invalid_header(name, "must be UTF-8"))
        }
        other => Err(invalid_header(name, &format!("must be a string (got {})", other.type_name()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(headers: &[(&str, &str)]) -> Properties {
        let mut table = TableWriter::default();
        headers.iter().for_each(|(name, value)| table.text(name, value));
        Properties { headers: Some(table.finish()), message_id: Some("m".into()), ..Properties::default() }
    }

    #[test]
    fn a_republished_message_keeps_its_group_and_replaces_nothing() {
        let mut sent = properties(&[(GROUP, "g"), (ON_CONFLICT, "replace"), (MAX_WAIT, "5000"), ("kind", "order")]);
        let action = Some(ConflictAction::Replace);
        let max_wait = Some(Duration::from_secs(5));
        let taken = JobHeaders::take(&mut sent, Some(Delay::After(5000))).unwrap();
        assert_eq!(taken, JobHeaders { group: "g".into(), action, max_wait });
        assert_eq!(sent, properties(&[(GROUP, "g"), ("kind", "order")]));
    }

    #[test]
    fn a_group_is_a_string_or_an_integer() {
        assert_eq!(group(&Value::Integer(17)).unwrap(), "17");
        assert!(group(&Value::Bool(true)).is_err());
        assert!(group(&Value::Text(vec![0xff_u8].into())).is_err());
    }

    #[test]
    fn errors_name_the_header() {
        let debounce = |action, wait| properties(&[(ON_CONFLICT, action), (MAX_WAIT, wait)]);
        for (name, mut sent, delay) in [
            (GROUP, properties(&[(GROUP, "g".repeat(256).as_str())]), None),
            (ON_CONFLICT, properties(&[(ON_CONFLICT, "merge")]), None),
            (ON_CONFLICT, Properties { message_id: None, ..debounce("replace", "5") }, None),
            (MAX_WAIT, properties(&[(MAX_WAIT, "5")]), None),
            (MAX_WAIT, debounce("keep", "5"), None),
            (MAX_WAIT, debounce("replace-body", "5"), None),
            (MAX_WAIT, debounce("replace", "soon"), None),
            (MAX_WAIT, debounce("replace", "0"), None),
            (MAX_WAIT, debounce("replace", "315360000001"), None),
            (MAX_WAIT, debounce("replace", "5"), Some(Delay::After(6))),
            (MAX_WAIT, debounce("replace", "5"), Some(Delay::AtDelayedExchange(6))),
            (MAX_WAIT, debounce("replace", "5"), Some(Delay::Until(1))),
        ] {
            let reason = JobHeaders::take(&mut sent, delay).unwrap_err().reason;
            assert!(reason.starts_with(&format!("invalid header '{name}'")), "{reason}");
        }
    }
}
