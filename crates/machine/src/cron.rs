//! Parsing, translation and description of cron expressions.

mod field;
pub(crate) mod dialect;
pub(crate) mod error;
mod item;
pub(crate) mod expression;
pub(crate) mod recurrence_error;
mod parse;
mod selection;
mod describe;
pub(crate) mod translate;

#[cfg(test)]
pub(crate) mod oracle;

pub use describe::describe_cron;
pub(crate) use expression::{GRAMMAR, Times};
pub(crate) use parse::{parse_expression, parse_times};
pub(crate) use recurrence_error::RecurrenceError;
