//! Why a channel, or the whole connection, is closed: the one place where errors of the API become codes of AMQP.

use dwell_client::Error;

use crate::codec::{Closed, Malformed, MethodId};

/// Reply codes, by the names that stand in the texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "names and meanings are those of the specification")]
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
    /// True if the connection is closed, and not the channel alone.
    pub fn closes_connection(self) -> bool {
        !matches!(self, Code::AccessRefused | Code::NotFound | Code::ResourceLocked | Code::PreconditionFailed)
    }

    /// Its name.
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

/// Why something is closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What kind of failure it is.
    pub code: Code,
    /// For people, without the code's name.
    pub reason: String,
    /// The method that was the cause; 0.0: none.
    pub cause: MethodId,
}

impl Failure {
    /// A failure without a cause.
    pub fn new(code: Code, reason: impl Into<String>) -> Failure {
        Failure { code, reason: reason.into(), cause: MethodId::default() }
    }

    /// The same, with the method that was the cause.
    pub fn caused_by(self, cause: MethodId) -> Failure {
        Failure { cause, ..self }
    }

    /// The same in this virtual host.
    pub fn in_vhost(self, vhost: &str) -> Failure {
        Failure { reason: in_vhost(&self.reason, vhost), ..self }
    }

    /// As the client is told of it.
    pub fn closed(&self) -> Closed {
        let text = format!("{} - {}", self.code.name(), self.reason);
        Closed { code: self.code as u16, text, cause: self.cause }
    }
}

/// A reason as it reads in this virtual host. Those who find a failure do not know where they are, and write `/`.
pub fn in_vhost(reason: &str, vhost: &str) -> String {
    reason.replace(" in vhost '/'", &format!(" in vhost '{vhost}'"))
}

impl From<Malformed> for Failure {
    fn from(error: Malformed) -> Failure {
        Failure::new(Code::FrameError, error.to_string())
    }
}

impl From<Error> for Failure {
    /// What a call of the API comes to. The texts of refusals are the server's, and name the field and its limit.
    fn from(error: Error) -> Failure {
        let code = match &error {
            _ if error.is_no_namespace() => Code::ConnectionForced,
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
