//! The error, stack trace and worker name of a failed attempt.

use std::error::Error;
use std::fmt::Display;
use std::sync::LazyLock;

use dwell_proto::failure_limits::{ERROR_BYTES_MAX, STACK_TRACE_BYTES_MAX, WORKER_BYTES_MAX};

static DEFAULT_WORKER: LazyLock<String> =
    LazyLock::new(|| format!("{}:{}", hostname::get().unwrap_or_default().to_string_lossy(), std::process::id()));

/// The error of a failed attempt, which appears in the message's history and in its dead letter.
///
/// Create one from a `&str` or with [`FailureReport::from_error`]. The error is truncated to 1,024 bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureReport {
    pub(crate) error: String,
    pub(crate) stack_trace: String,
    pub(crate) worker: String,
    pub(crate) may_be_running: bool,
}

impl FailureReport {
    /// Describes `error` and its chain of [sources](Error::source), separated by colons.
    pub fn from_error(error: &dyn Error) -> FailureReport {
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source.filter(|_| text.len() < ERROR_BYTES_MAX) {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        text.as_str().into()
    }

    /// Sets the stack trace, such as a [`Backtrace`](std::backtrace::Backtrace). It is truncated to 8,192 bytes.
    pub fn stack_trace(self, stack_trace: impl Display) -> FailureReport {
        FailureReport { stack_trace: truncated(&stack_trace.to_string(), STACK_TRACE_BYTES_MAX), ..self }
    }

    /// Sets the worker's name, which defaults to `host:pid`. It is truncated to 255 bytes.
    pub fn worker(self, name: &str) -> FailureReport {
        FailureReport { worker: worker_name(Some(name)), ..self }
    }

    /// Sets whether the work may still be running, as after a request that timed out. If so, a later recall of the
    /// message reports [`Revoked`](crate::MutationOutcome::Revoked).
    pub fn may_be_running(self, may_be_running: bool) -> FailureReport {
        FailureReport { may_be_running, ..self }
    }
}

impl From<&str> for FailureReport {
    fn from(error: &str) -> FailureReport {
        let error = truncated(error, ERROR_BYTES_MAX);
        FailureReport { error, stack_trace: String::new(), worker: worker_name(None), may_be_running: false }
    }
}

/// Returns a worker's name, which defaults to `host:pid`, within the server's size limit.
pub(crate) fn worker_name(name: Option<&str>) -> String {
    truncated(name.unwrap_or(&DEFAULT_WORKER), WORKER_BYTES_MAX)
}

fn truncated(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}
