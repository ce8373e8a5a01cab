//! Syntax errors in cron expressions.

use super::field::Field;

/// The maximum number of input characters to quote in an error.
const SHOWN_CHARACTERS_MAX: usize = 40;

/// A syntax error in a cron expression. The message identifies the invalid part and suggests a fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// An item in one of the fields is invalid.
    #[error("{field}: `{item}` {problem}")]
    Item {
        /// The name of the field.
        field: String,
        /// The item as written, truncated if it is long.
        item: String,
        /// A description of the problem, with a suggested fix.
        problem: String,
    },
    /// The expression has too few or too many fields.
    #[error(
        "expected 5 fields (minute, hour, day of month, month, day of week), or 6 with a leading seconds field, \
         but found {fields}"
    )]
    Fields {
        /// The number of fields found.
        fields: usize,
    },
    /// The expression ends with an extra field, probably a year.
    #[error(
        "unexpected last field `{item}`: a year field is not supported; set a start and end time instead (`--start`, \
         `--end`)"
    )]
    Year {
        /// The text of the extra field.
        item: String,
    },
    /// The expression starts with a time zone prefix, such as `CRON_TZ=UTC`.
    #[error(
        "the time zone prefix `{prefix}` is not supported: remove it and set `time_zone` instead (`--time-zone {zone}`)"
    )]
    Zone {
        /// The prefix as it appears in the expression.
        prefix: String,
        /// The time zone named in the prefix.
        zone: String,
    },
    /// An `@` shorthand is unsupported or is followed by other text.
    #[error("`{name}` {remedy}")]
    Nickname {
        /// The shorthand as written.
        name: String,
        /// A description of the problem, with a suggested fix.
        remedy: &'static str,
    },
}

impl CronError {
    pub(super) fn item(field: Field, item: &str, problem: impl Into<String>) -> CronError {
        CronError::Item { field: field.to_string(), item: shown(item), problem: problem.into() }
    }
}

/// Truncates text for quoting in an error message.
pub fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
