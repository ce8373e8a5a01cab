//! Typed access to an argument table, with the error messages that RabbitMQ uses.

use std::time::Duration;

pub use dwell_proto::api::reserved_headers::is_extension;

use crate::codec::{Table, Value};
use crate::error::{Code, Failure};

/// The maximum duration in milliseconds (ten years, ignoring leap days).
pub const DURATION_MS_MAX: i64 = 315_360_000_000;

/// The time that a message with a TTL of 0 waits for a subscribed consumer to make room for it.
pub const ZERO_TTL: Duration = Duration::from_millis(100);

/// Returns the string argument `name`, or `None` if it is missing or has another type.
pub fn text_argument(arguments: &Table, name: &str) -> Option<String> {
    value_to_text(arguments.get(name))
}

/// The argument table of one declaration.
pub struct Arguments<'a> {
    /// A description of the object being declared, for use in error messages.
    pub subject: String,
    pub table: &'a Table,
}

impl Arguments<'_> {
    pub fn text(&self, name: &str) -> Result<Option<String>, Failure> {
        match self.table.get(name) {
            None => Ok(None),
            value @ Some(Value::Text(_)) => Ok(value_to_text(value)),
            Some(other) => Err(self.type_error(name, "longstr", &other)),
        }
    }

    /// Reads a string argument that must be one of `choices`, and returns the corresponding value.
    pub fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, Failure> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let chosen = choices.iter().find(|(choice, _)| *choice == text);
        chosen.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let valid = choices.iter().map(|(choice, _)| *choice).collect::<Vec<_>>().join(", ");
            self.invalid(name, format!("must be one of {valid} (got '{text}')"))
        })
    }

    pub fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.table.get(name) {
            None => Ok(false),
            Some(Value::Bool(value)) => Ok(value),
            Some(other) => Err(self.type_error(name, "bool", &other)),
        }
    }

    pub fn integer(&self, name: &str, min: i64, max: i64) -> Result<Option<i64>, Failure> {
        match self.table.get(name) {
            None => Ok(None),
            Some(Value::Integer(value)) if (min..=max).contains(&value) => Ok(Some(value)),
            Some(Value::Integer(value)) => {
                Err(self.invalid(name, format!("must be between {min} and {max} (got {value})")))
            }
            Some(other) => Err(self.type_error(name, "integer", &other)),
        }
    }

    /// Reads a duration argument, given in milliseconds.
    pub fn time(&self, name: &str, min_ms: i64) -> Result<Option<Duration>, Failure> {
        let time_ms = self.integer(name, min_ms, DURATION_MS_MAX)?;
        Ok(time_ms.map(|time_ms| Duration::from_millis(time_ms.cast_unsigned())))
    }

    /// Rejects any `x-dwell-` argument that is not in `known`, including variants with uppercase or underscores.
    ///
    /// Do not apply this check to message headers or binding arguments. A client must be able to republish or match
    /// any header that it receives.
    pub fn check_extensions(&self, known: &[&str]) -> Result<(), Failure> {
        for entry in self.table.entries() {
            let name = String::from_utf8_lossy(&entry.name);
            if is_extension(&name) && !known.contains(&&*name) {
                return Err(self.invalid(&name, "unknown argument; see \"Job extensions\" in Dwell's AMQP reference"));
            }
        }
        Ok(())
    }

    /// Returns the error for an invalid argument.
    pub fn invalid(&self, name: &str, problem: impl std::fmt::Display) -> Failure {
        let subject = format!("invalid arg '{name}' for {}", self.subject);
        Failure::about(Code::PreconditionFailed, &subject, &format!(": {problem}"))
    }

    fn type_error(&self, name: &str, expected: &str, got: &Value) -> Failure {
        self.invalid(name, format!("\"expected {expected}, got {}\"", got.type_name()))
    }
}

fn value_to_text(value: Option<Value>) -> Option<String> {
    match value? {
        Value::Text(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}
