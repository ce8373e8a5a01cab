//! The AMQP 0-9-1 wire format, with RabbitMQ's errata and extensions.

mod reader;
mod table;
mod properties;
mod frame;
mod method;
mod reply;

pub use frame::{Frame, FrameKind, HEARTBEAT, OVERHEAD_BYTES, read_frame, write_content};
pub use method::{Method, MethodError, MethodId};
pub use properties::Properties;
pub use reader::Malformed;
pub use reply::{Closed, Delivered, Reply};
pub use table::{Entry, Table, TableWriter, Value};

/// The protocol name and version that a client sends at the start of a connection.
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";
