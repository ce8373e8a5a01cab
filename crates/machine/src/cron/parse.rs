//! Parses a schedule's cron expression, and checks its length and grammar version.

use super::expression::{Expression, GRAMMAR, Times};
use super::recurrence_error::{EXPRESSION_BYTES_MAX, RecurrenceError};

/// Parses a cron expression and returns the times that it matches.
pub fn parse_times(grammar: u32, expression: &str) -> Result<Times, RecurrenceError> {
    match grammar {
        GRAMMAR => Ok(parse_expression(expression)?.times()),
        grammar => Err(RecurrenceError::Grammar { grammar }),
    }
}

/// Parses an expression. Both the text and its canonical form must be within the length limit.
pub fn parse_expression(text: &str) -> Result<Expression, RecurrenceError> {
    let too_long = |text: &str| match text.len() {
        bytes if bytes > EXPRESSION_BYTES_MAX => Err(RecurrenceError::ExpressionLong { bytes }),
        _ => Ok(()),
    };
    too_long(text)?;
    let expression = Expression::parse(text)?;
    // The expression is stored in canonical form, which may be longer than the input, so check that length too.
    too_long(&expression.text())?;
    Ok(expression)
}
