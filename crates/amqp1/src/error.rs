//! The errors that reject a message, detach a link or close a connection.

use dwell_amqp::{Code, Failure};

use crate::codec::descriptor::ERROR;
use crate::codec::encoder::Encoder;
use crate::codec::value::Malformed;

/// The maximum length of a description, so that it fits in the smallest frame.
const DESCRIPTION_BYTES_MAX: usize = 400;

/// An error with its AMQP 1.0 condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub condition: &'static str,
    /// The reason, and the 0-9-1 reply code that metrics count it under.
    pub failure: Failure,
}

impl Error {
    /// Creates an error with the usual condition for `code`.
    pub fn new(code: Code, reason: impl Into<String>) -> Error {
        Failure::new(code, reason).into()
    }

    /// Creates the error for a feature that Dwell lacks.
    pub fn unsupported(feature: &str, remedy: &str) -> Error {
        Error::new(Code::NotImplemented, format!("{feature} are not supported; {remedy}"))
    }

    /// Creates the error for any use of a transaction.
    pub fn transaction() -> Error {
        Error::unsupported("transactions", "use a session that is not transacted, or AMQP 0-9-1")
    }

    /// Creates the error for a field whose value cannot be used.
    pub fn invalid(reason: impl Into<String>) -> Error {
        Error::new(Code::CommandInvalid, reason)
    }

    /// Creates the error for a frame that is not allowed in the current state.
    pub fn not_allowed(reason: impl Into<String>) -> Error {
        Error::new(Code::NotAllowed, reason)
    }

    /// Creates the error for a message that exceeds a limit.
    pub fn too_large(reason: String) -> Error {
        Error::new(Code::PreconditionFailed, reason).with_condition("amqp:link:message-size-exceeded")
    }

    pub fn with_condition(self, condition: &'static str) -> Error {
        Error { condition, ..self }
    }

    /// Returns whether the client must connect again, as after its credentials have expired.
    pub fn ends_connection(&self) -> bool {
        self.failure.code == Code::ConnectionForced
    }

    /// Appends the error as a field.
    pub fn write(&self, fields: &mut Encoder<'_>) {
        let reason = &self.failure.reason;
        fields.descriptor(ERROR).list(|error| {
            error.symbol(self.condition).string(&reason[..reason.floor_char_boundary(DESCRIPTION_BYTES_MAX)]);
        });
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        let condition = match failure.code {
            Code::AccessRefused => "amqp:unauthorized-access",
            Code::NotFound => "amqp:not-found",
            Code::ResourceLocked => "amqp:resource-locked",
            Code::PreconditionFailed => "amqp:precondition-failed",
            Code::ConnectionForced => "amqp:connection:forced",
            Code::FrameError => "amqp:connection:framing-error",
            Code::SyntaxError => "amqp:decode-error",
            Code::CommandInvalid => "amqp:invalid-field",
            Code::ChannelError | Code::UnexpectedFrame | Code::NotAllowed => "amqp:not-allowed",
            Code::ResourceError => "amqp:resource-limit-exceeded",
            Code::NotImplemented => "amqp:not-implemented",
            Code::InternalError => "amqp:internal-error",
        };
        Error { condition, failure }
    }
}

impl From<dwell_client::Error> for Error {
    fn from(error: dwell_client::Error) -> Error {
        Failure::from(error).into()
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Error {
        Error::new(Code::SyntaxError, error.to_string())
    }
}
