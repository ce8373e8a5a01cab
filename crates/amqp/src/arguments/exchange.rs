//! Exchange types and their arguments: `alternate-exchange`, `x-delayed-type`, `hash-header` and `hash-property`.

use dwell_client::{ExchangeKind, ExchangeSettings, HashProperty};
use dwell_proto::api::reserved_names::standard_exchange;

use super::reader::{Arguments, text_argument};
use crate::codec::Table;
use crate::error::Failure;

/// The exchange type that routes a message only when its delay has elapsed.
pub const DELAYED_MESSAGE: &str = "x-delayed-message";

/// The flags of `exchange.declare`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExchangeFlags {
    /// Whether the exchange must survive a restart. In Dwell, all exchanges are durable regardless of this flag.
    pub durable: bool,
    /// Whether the exchange is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// Whether clients are forbidden to publish directly to the exchange.
    pub internal: bool,
}

/// Returns the settings of a standard `amq.*` exchange, or `None` for any other name. The gateway creates these
/// exchanges on first use.
pub fn predeclared(exchange: &str) -> Option<ExchangeSettings> {
    standard_exchange(exchange).map(|standard| ExchangeSettings::new(standard.kind()).internal(standard.internal))
}

/// Converts an exchange declaration to exchange settings.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` if the type is unknown or an argument is invalid.
pub fn exchange_settings(
    exchange: &str,
    kind: &str,
    flags: ExchangeFlags,
    arguments: &Table,
) -> Result<ExchangeSettings, Failure> {
    let reader = Arguments { subject: format!("exchange '{exchange}'"), table: arguments };
    reader.check_extensions(&[])?;
    let settings = match exchange_kind(kind, arguments)? {
        ExchangeKind::ConsistentHash => consistent_hash_settings(&reader)?,
        other => ExchangeSettings::new(other),
    };
    let settings = settings.alternate(alternate_exchange(exchange, arguments)?);
    Ok(settings.auto_delete(flags.auto_delete).internal(flags.internal).routes_when_due(kind == DELAYED_MESSAGE))
}

fn consistent_hash_settings(arguments: &Arguments<'_>) -> Result<ExchangeSettings, Failure> {
    let header = arguments.text("hash-header")?;
    let property = arguments.text("hash-property")?;
    let property = match property.as_deref() {
        None => HashProperty::Unspecified,
        Some(_) if header.is_some() => {
            return Err(Failure::precondition("hash-header and hash-property are mutually exclusive"));
        }
        Some("message_id") => HashProperty::MessageId,
        Some("correlation_id") => HashProperty::CorrelationId,
        Some("timestamp") => HashProperty::Timestamp,
        Some(other) => {
            let expected = "expected message_id, correlation_id or timestamp";
            return Err(Failure::precondition(format!("Unsupported property: {other}; {expected}")));
        }
    };
    Ok(ExchangeSettings::consistent_hash().hash_header(header.unwrap_or_default()).hash_property(property))
}

/// Parses an AMQP exchange type. For `x-delayed-message`, returns the type given in `x-delayed-type`.
pub fn exchange_kind(kind: &str, arguments: &Table) -> Result<ExchangeKind, Failure> {
    match kind {
        "direct" => Ok(ExchangeKind::Direct),
        "topic" => Ok(ExchangeKind::Topic),
        "fanout" => Ok(ExchangeKind::Fanout),
        "headers" => Ok(ExchangeKind::Headers),
        "x-consistent-hash" => Ok(ExchangeKind::ConsistentHash),
        DELAYED_MESSAGE => match text_argument(arguments, "x-delayed-type").as_deref() {
            Some(DELAYED_MESSAGE) | None => {
                Err(Failure::precondition("invalid argument, 'x-delayed-type' must be an existing exchange type"))
            }
            Some(delayed) => exchange_kind(delayed, &Table::default()),
        },
        "x-jms-topic" => Err(Failure::precondition(
            "unknown exchange type 'x-jms-topic': JMS topic selectors are not supported; filter in the consumer",
        )),
        _ => Err(Failure::precondition(format!("unknown exchange type '{kind}'"))),
    }
}

/// Returns the name of the alternate exchange, which receives unroutable messages. The name is empty if none is set.
pub fn alternate_exchange(exchange: &str, arguments: &Table) -> Result<String, Failure> {
    let arguments = Arguments { subject: format!("exchange '{exchange}'"), table: arguments };
    Ok(arguments.text("alternate-exchange")?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    #[test]
    fn consistent_hash_exchange_hashes_one_header_or_property() {
        let settings = |kind: &str, arguments: &[(&str, &str)]| {
            let mut table = TableWriter::default();
            for &(name, value) in arguments {
                table.text(name, value);
            }
            exchange_settings("e", kind, ExchangeFlags::default(), &table.finish()).ok()
        };
        let kind = "x-consistent-hash";
        let header = ("hash-header", "user");
        let property = ("hash-property", "timestamp");
        let plain = ExchangeSettings::consistent_hash;
        assert_eq!(settings(kind, &[property]), Some(plain().hash_property(HashProperty::Timestamp)));
        let delayed = settings(DELAYED_MESSAGE, &[("x-delayed-type", kind), header]);
        assert_eq!(delayed, Some(plain().hash_header("user").routes_when_due(true)));
        assert_eq!([settings(kind, &[header, property]), settings(kind, &[("hash-property", "type")])], [None, None]);
        assert_eq!(settings("direct", &[header, property]), Some(ExchangeSettings::direct()));
    }

    #[test]
    fn delayed_exchange_routes_by_its_delayed_type() {
        let delayed = |kind: &str| {
            let mut table = TableWriter::default();
            table.text("x-delayed-type", kind);
            exchange_kind("x-delayed-message", &table.finish()).ok()
        };
        assert_eq!(delayed("topic"), Some(ExchangeKind::Topic));
        assert_eq!([delayed("x-delayed-message"), delayed("nothing")], [None, None]);
        assert!(exchange_kind("x-delayed-message", &Table::default()).is_err());
    }
}
