//! Parsing and validation of cron expressions.

mod field;
pub(crate) mod error;
mod item;
pub(crate) mod expression;
pub(crate) mod recurrence_error;
mod parse;

#[cfg(test)]
pub(crate) mod oracle;

pub(crate) use expression::{GRAMMAR, Times};
pub(crate) use parse::{parse_expression, parse_times};
pub(crate) use recurrence_error::RecurrenceError;
