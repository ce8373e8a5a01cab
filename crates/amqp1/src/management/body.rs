//! The bodies of management requests and responses.

use bytes::BytesMut;
use dwell_amqp::Failure;
use dwell_amqp::codec::Table;

use crate::codec::descriptor::AMQP_VALUE;
use crate::codec::encoder::Encoder;
use crate::codec::value::{Items, Value};
use crate::error::Error;
use crate::message::Body;
use crate::message::fields::to_table;

/// The map in a request.
#[derive(Debug, Clone, Copy)]
pub struct Arguments<'a>(Items<'a>);

impl<'a> Arguments<'a> {
    pub fn read(body: &Body<'a>) -> Result<Arguments<'a>, Error> {
        match body {
            Body::Empty => Ok(Arguments(Items::default())),
            Body::Encoded(encoded)
                if let Value::Described(section) = Value::read(&mut { *encoded })?
                    && section.descriptor == AMQP_VALUE =>
            {
                Ok(Arguments(section.value()?.map()?))
            }
            _ => Err(Error::invalid("the body of a management request must be a map")),
        }
    }

    pub fn flag(self, name: &str) -> Result<Option<bool>, Error> {
        match self.0.get(name)? {
            Value::Null => Ok(None),
            Value::Bool(flag) => Ok(Some(flag)),
            _ => Err(Error::invalid(format!("`{name}` must be a boolean"))),
        }
    }

    pub fn text(self, name: &str) -> Result<Option<&'a str>, Error> {
        match self.0.get(name)? {
            Value::Null => Ok(None),
            value => value.as_text().map(Some).ok_or_else(|| Error::invalid(format!("`{name}` must be a string"))),
        }
    }

    pub fn table(self, name: &str) -> Result<Table, Error> {
        Ok(to_table(self.0.get(name)?.map()?)?)
    }
}

/// An HTTP status and an encoded value.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: BytesMut,
}

impl Response {
    /// Creates a response with the one value that `write` appends.
    pub fn new(status: u16, write: impl FnOnce(&mut Encoder<'_>)) -> Response {
        let mut body = BytesMut::new();
        write(&mut Encoder::new(&mut body));
        Response { status, body }
    }

    pub fn no_content() -> Response {
        Response::new(204, |body| _ = body.null())
    }

    pub fn error(status: u16, error: &Error) -> Response {
        Response::new(status, |body| _ = body.string(&error.failure.reason))
    }

    /// Creates the response to a declaration that differs from the existing object.
    pub fn conflict(failure: Failure) -> Response {
        Response::error(409, &failure.into())
    }
}
