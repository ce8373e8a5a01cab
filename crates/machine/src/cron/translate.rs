//! Translation of a user's cron expression to the stored grammar.
//!
//! Translation happens before a schedule is proposed, so it can change without affecting replicated state.

mod native;
mod foreign_field;
mod foreign;

use super::dialect::{CronDialect, CronTranslation};
use super::error::{CronError, shown};
use super::recurrence_error::EXPRESSION_BYTES_MAX;

/// Translates an expression to one in Dwell's syntax that selects the same local times.
///
/// With [`CronDialect::Dwell`], shorthands such as `0/15` are expanded and other valid expressions are unchanged.
/// Daylight saving transitions follow Dwell's rules in every dialect, with a warning if the dialect's rules differ.
///
/// # Errors
/// Fails if the expression exceeds 1,024 bytes, is invalid in `dialect`, or has no exact equivalent.
pub fn translate_cron(expression: &str, dialect: CronDialect) -> Result<CronTranslation, CronError> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return Err(CronError::Long { bytes: expression.len(), bytes_max: EXPRESSION_BYTES_MAX });
    }
    let text = expression.trim();
    if let Some(every) = text.strip_prefix("@every ").or_else(|| text.strip_prefix("rate(")?.strip_suffix(')')) {
        return Err(CronError::Interval { text: shown(text), every: shown(&every.replace(' ', "")) });
    }
    match dialect {
        CronDialect::Dwell => native::translate(expression),
        _ => foreign::translate(text, dialect),
    }
}

#[cfg(test)]
mod tests;
