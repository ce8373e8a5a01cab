//! The typed broker interface.
//!
//! A [`Broker`] can execute every [`Operation`] of the client API. Requests and responses are the generated `dwell.v1`
//! structs. Credentials and the namespace are passed in the request's [metadata](crate::metadata). The broker is
//! responsible for authentication, authorization, validation and admission control. The caller, `dwell-client`, is
//! responsible for retries.
//!
//! A node implements this interface for protocol front ends that run in the same process. [`over_grpc`] returns an
//! implementation that calls a remote node.

pub mod reserved_headers;
pub mod reserved_names;

pub mod delay_headers;

mod payload;

mod operation;

mod grpc;

pub use self::grpc::{MESSAGE_BYTES_MAX, Transport, over_grpc};
pub use self::operation::{Broker, Operation, ResponseFuture, Serve};
pub use self::payload::{MessageStream, Payload};
