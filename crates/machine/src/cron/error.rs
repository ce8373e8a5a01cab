//! Syntax errors in cron expressions.

use super::dialect::CronDialect;
use super::field::Field;

/// The maximum number of input characters to quote in an error.
const SHOWN_CHARACTERS_MAX: usize = 40;

/// The remedy for syntax whose meaning depends on the scheduler. Any replacement text would be a guess, and could
/// change the firing times.
pub(super) const SET_DIALECT: &str = "set `dialect` (`--dialect`) to the scheduler that it was written for";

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
    #[error("unexpected last field `{item}`: Dwell's syntax has no year field; keep the expression and {SET_DIALECT}")]
    Year {
        /// The text of the extra field.
        item: String,
    },
    /// The expression starts with a time zone prefix, such as `CRON_TZ=UTC`.
    #[error(
        "the time zone prefix `{prefix}` needs the Kubernetes dialect (`--dialect kubernetes`); for an expression from \
         a crontab, remove the prefix and set `time_zone` (`--time-zone {zone}`)"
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
    /// The expression ends with a time zone name.
    #[error("the last field `{zone}` is a time zone: remove it and set `time_zone` instead (`--time-zone {zone}`)")]
    ZoneSuffix {
        /// The time zone name.
        zone: String,
    },
    /// The text is an interval, such as `@every 5m` or `rate(5 minutes)`.
    #[error("`{text}` is an interval: use an interval schedule without a time zone instead (`--every {every}`)")]
    Interval {
        /// The text as written.
        text: String,
        /// The length of the interval.
        every: String,
    },
    /// The expression has EventBridge's layout, but no dialect was given.
    #[error(
        "the expression appears to end with a year, as in EventBridge, but Dwell reads the first of six fields as \
         seconds: keep the expression and set `dialect` (`--dialect eventbridge`)"
    )]
    EventBridge,
    /// The number of fields is wrong for the dialect.
    #[error("{dialect} expects {expected}, but found {fields} fields")]
    DialectFields {
        /// The requested dialect.
        dialect: CronDialect,
        /// A description of the dialect's fields.
        expected: &'static str,
        /// The number of fields found.
        fields: usize,
    },
    /// Both day fields are `?`, or neither is.
    #[error("{dialect} requires `?` in exactly one of the two day fields")]
    QuestionMark {
        /// The requested dialect.
        dialect: CronDialect,
    },
    /// The year field is not `*`.
    #[error(
        "year: `{item}` has no equivalent in Dwell's syntax: declare one schedule for each range of consecutive \
         years, with the year `*` and a start and end time (`--start-at`, `--end-at`)"
    )]
    RestrictedYear {
        /// The text of the year field.
        item: String,
    },
    /// The expression is too long to translate.
    #[error("the expression must be at most {bytes_max} bytes (got {bytes}): replace lists with ranges")]
    Long {
        /// The length of the expression, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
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
