//! The failure of one attempt to reach a node.

use std::error::Error;
use std::io;

use dwell_proto::v1::Failure;
use tonic::Status;

use crate::types::error::{is_broken_connection, root_cause};

/// The failure of one attempt. The last one is reported when the retry deadline expires.
#[derive(Debug, Clone, Default, thiserror::Error)]
#[error("{failure}")]
pub(crate) struct AttemptError {
    pub(crate) failure: Failure,
    /// Whether the TLS settings of the client and the node do not match. If so, the node has not seen the request.
    pub(crate) is_tls: bool,
    /// Whether the connection failed, so that there is no response from the node.
    is_disconnect: bool,
}

impl AttemptError {
    /// Describes a failed call to the node at `address`.
    pub(crate) fn of_call(address: &str, status: &Status) -> AttemptError {
        if is_broken_connection(status) {
            return AttemptError::of_connection(address, status);
        }
        let message = format!("{address}: {}: {}", status.code(), status.message());
        Failure { message, ..Failure::from(status) }.into()
    }

    /// Describes a failed connection to the node at `address`.
    pub(crate) fn of_connection(address: &str, error: &(dyn Error + 'static)) -> AttemptError {
        let causes = || std::iter::successors(Some(error), |error| cause(*error));
        let mut codes = causes().filter_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
        let (problem, is_tls) = match codes.any(|code| code == h2::Reason::INADEQUATE_SECURITY) {
            true => ("the node requires TLS, but the client connected without it".to_owned(), true),
            false => (root_cause(error), causes().any(dwell_transport::is_tls_mismatch)),
        };
        AttemptError { failure: format!("{address}: {problem}").into(), is_tls, is_disconnect: true }
    }

    /// Combines the failures of two routes to a node.
    pub(crate) fn and(self, other: AttemptError) -> AttemptError {
        AttemptError {
            failure: format!("{self}; {other}").into(),
            is_tls: self.is_tls || other.is_tls,
            is_disconnect: self.is_disconnect && other.is_disconnect,
        }
    }

    /// Replaces this failure with that of the next attempt, unless this one explains it.
    ///
    /// A node reports a TLS mismatch to one call on a connection. The other calls see only that the connection closed.
    pub(crate) fn update(&mut self, next: AttemptError) {
        if !self.is_tls || next.is_tls || !next.is_disconnect {
            *self = next;
        }
    }
}

impl<T: Into<Failure>> From<T> for AttemptError {
    fn from(failure: T) -> AttemptError {
        AttemptError { failure: failure.into(), is_tls: false, is_disconnect: false }
    }
}

/// Returns the error that `error` wraps. `io::Error::source` would skip it.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_connection_does_not_hide_a_tls_mismatch() {
        let mut last = AttemptError::of_connection("node", &h2::Error::from(h2::Reason::INADEQUATE_SECURITY));
        last.update(AttemptError::of_connection("node", &io::Error::other("connection closed")));
        assert!(last.is_tls);

        last.update(AttemptError::of_call("node", &Status::unavailable("no leader")));
        assert!(!last.is_tls);
    }
}
