//! The source and the target of a link.

use super::descriptor::{COORDINATOR, SOURCE, TARGET};
use super::value::{Decoded, Items, Malformed, Value};

/// A source or a target, with the fields that the gateway reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terminus<'a> {
    /// The whole terminus as the client sent it, or nothing if it sent none.
    pub encoded: &'a [u8],
    /// The address of the node.
    pub address: Option<&'a str>,
    /// Whether the client asks for a new, temporary node.
    pub is_dynamic: bool,
    /// Whether this is the target for transaction control.
    pub is_coordinator: bool,
    /// Whether a source should leave its messages in the queue.
    pub is_browsing: bool,
    /// The filters of a source, by name.
    pub filters: Items<'a>,
    /// The capabilities that the client expects of the node.
    pub capabilities: Value<'a>,
}

impl<'a> Terminus<'a> {
    pub(super) fn read(attach: &mut Items<'a>) -> Decoded<Terminus<'a>> {
        let (described, encoded) = match attach.encoded_field()? {
            (Value::Null, _) => return Ok(Terminus::default()),
            (Value::Described(described), encoded) => (described, encoded),
            _ => return Err(Malformed("a source or target has the wrong type")),
        };

        let mut terminus = Terminus { encoded, ..Terminus::default() };
        match described.descriptor {
            COORDINATOR => return Ok(Terminus { is_coordinator: true, ..terminus }),
            SOURCE | TARGET => {}
            _ => return Err(Malformed("a source or target has the wrong type")),
        }

        let mut fields = described.fields()?;
        terminus.address = fields.text()?;
        // durable, expiry-policy and timeout
        fields.skip(3)?;
        terminus.is_dynamic = fields.flag()?;
        // dynamic-node-properties
        fields.skip(1)?;
        if described.descriptor == SOURCE {
            terminus.is_browsing = fields.text()? == Some("copy");
            terminus.filters = fields.field()?.map()?;
            // default-outcome and outcomes
            fields.skip(2)?;
        }
        terminus.capabilities = fields.field()?;
        Ok(terminus)
    }
}
