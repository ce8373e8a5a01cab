//! Converts the errors of libraries, whose detail is often in their sources.

use std::error::Error;

use dwell_server::{Problem, SignOnError};

/// Returns the text of an error and of its sources.
pub fn describe(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {}", describe(source)))
}

pub fn unavailable(action: &str, error: &dyn Error) -> SignOnError {
    SignOnError::Unavailable(format!("failed to {action}: {}", describe(error)))
}

pub fn invalid_setting(setting: &str, error: &dyn Error) -> Problem {
    Problem { field: setting.to_owned(), problem: format!("cannot be used: {}", describe(error)) }
}
