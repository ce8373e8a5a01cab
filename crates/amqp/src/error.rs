//! AMQP reply codes, and the conversion of broker errors to AMQP errors.

use dwell_client::Error;

use crate::codec::{Closed, Malformed, MethodId};

/// An AMQP reply code for an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "documented in the AMQP specification")]
pub enum Code {
    AccessRefused = 403,
    NotFound = 404,
    ResourceLocked = 405,
    PreconditionFailed = 406,
    ConnectionForced = 320,
    FrameError = 501,
    SyntaxError = 502,
    CommandInvalid = 503,
    ChannelError = 504,
    UnexpectedFrame = 505,
    ResourceError = 506,
    NotAllowed = 530,
    NotImplemented = 540,
    InternalError = 541,
}

impl Code {
    /// Returns true if this code closes the whole connection instead of one channel.
    pub fn closes_connection(self) -> bool {
        !matches!(self, Code::AccessRefused | Code::NotFound | Code::ResourceLocked | Code::PreconditionFailed)
    }

    /// Returns the code's name as it appears in reply texts, such as `NOT_FOUND`.
    pub fn name(self) -> &'static str {
        match self {
            Code::AccessRefused => "ACCESS_REFUSED",
            Code::NotFound => "NOT_FOUND",
            Code::ResourceLocked => "RESOURCE_LOCKED",
            Code::PreconditionFailed => "PRECONDITION_FAILED",
            Code::ConnectionForced => "CONNECTION_FORCED",
            Code::FrameError => "FRAME_ERROR",
            Code::SyntaxError => "SYNTAX_ERROR",
            Code::CommandInvalid => "COMMAND_INVALID",
            Code::ChannelError => "CHANNEL_ERROR",
            Code::UnexpectedFrame => "UNEXPECTED_FRAME",
            Code::ResourceError => "RESOURCE_ERROR",
            Code::NotAllowed => "NOT_ALLOWED",
            Code::NotImplemented => "NOT_IMPLEMENTED",
            Code::InternalError => "INTERNAL_ERROR",
        }
    }
}

/// An error that closes a channel or connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The reply code.
    pub code: Code,
    /// The human-readable reason, without the name of the reply code.
    pub reason: String,
    /// The method that caused the failure. The class ID and method ID are 0 if no method was responsible.
    pub cause: MethodId,
    /// The byte offset in `reason` at which [`Failure::in_vhost`] names the virtual host.
    vhost_at: Option<usize>,
}

impl Failure {
    /// Creates a failure that is not associated with a specific AMQP method.
    pub fn new(code: Code, reason: impl Into<String>) -> Failure {
        Failure { code, reason: reason.into(), cause: MethodId::default(), vhost_at: None }
    }

    /// Creates a failure whose reason is `subject`, which ends with the name of a resource, followed by `rest`.
    pub(crate) fn about(code: Code, subject: &str, rest: &str) -> Failure {
        Failure { vhost_at: Some(subject.len()), ..Failure::new(code, [subject, rest].concat()) }
    }

    /// Creates a `PRECONDITION_FAILED` failure.
    pub(crate) fn precondition(reason: impl Into<String>) -> Failure {
        Failure::new(Code::PreconditionFailed, reason)
    }

    /// Creates an `ACCESS_REFUSED` failure.
    pub(crate) fn access_refused(reason: impl Into<String>) -> Failure {
        Failure::new(Code::AccessRefused, reason)
    }

    /// Sets the method that caused the failure.
    pub fn caused_by(self, cause: MethodId) -> Failure {
        Failure { cause, ..self }
    }

    /// Names the virtual host after the resource that the failure is about, if there is one, as RabbitMQ does.
    pub fn in_vhost(mut self, vhost: &str) -> Failure {
        if let Some((subject, rest)) = self.vhost_at.take().and_then(|at| self.reason.split_at_checked(at)) {
            self.reason = format!("{subject} in vhost '{vhost}'{rest}");
        }
        self
    }

    /// Returns the fields of the `channel.close` or `connection.close` that reports this failure to the client.
    pub fn closed(&self) -> Closed {
        let text = format!("{} - {}", self.code.name(), self.reason);
        Closed { code: self.code as u16, text, cause: self.cause }
    }
}

/// Returns the error for a queue that is exclusive to another connection.
pub fn locked(queue: &str) -> Failure {
    let rest = ". It could be originally declared on another connection or the exclusive property value does not \
                match that of the original declaration.";
    Failure::about(Code::ResourceLocked, &format!("cannot obtain exclusive access to locked queue '{queue}'"), rest)
}

impl From<Malformed> for Failure {
    fn from(error: Malformed) -> Failure {
        Failure::new(Code::FrameError, error.to_string())
    }
}

impl From<Error> for Failure {
    /// Maps an API error to an AMQP reply code. The server's error message is preserved, because it identifies the
    /// invalid field and the limit that applies.
    fn from(error: Error) -> Failure {
        let code = match &error {
            _ if error.is_namespace_not_found() => Code::ConnectionForced,
            Error::NotFound(_) => Code::NotFound,
            Error::PermissionDenied(_) => Code::AccessRefused,
            Error::Unauthenticated(_) => Code::ConnectionForced,
            Error::InvalidArgument(_)
            | Error::AlreadyExists(_)
            | Error::FailedPrecondition(_)
            | Error::ResourceExhausted(_)
            | Error::Unroutable(_)
            | Error::Rejected { .. }
            | Error::NotAllStored { .. }
            | Error::LeaseLost => Code::PreconditionFailed,
            _ => Code::InternalError,
        };
        Failure::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn naming_the_vhost_leaves_resource_names_intact() {
        let failure = Failure::about(Code::NotFound, "queue 'a in vhost '/''", " in use").in_vhost("shop");
        assert_eq!(failure.reason, "queue 'a in vhost '/'' in vhost 'shop' in use");
        assert_eq!(Failure::precondition("a in vhost '/'").in_vhost("shop").reason, "a in vhost '/'");
    }
}
