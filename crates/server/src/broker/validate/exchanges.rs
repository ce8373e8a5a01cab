//! Validates exchange and binding requests.

use dwell_machine as machine;
use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;

use super::enums::{known, required};
use super::{Checked, declared_with, header_types, headers, invalid, name, optional_name, text, under};

/// Validates an exchange declaration.
pub fn declare_exchange(request: v1::DeclareExchangeRequest) -> Checked<machine::DeclareExchange> {
    name("exchange", &request.exchange)?;
    optional_name("alternate", &request.alternate)?;
    declared_with(&request.declared_with)?;
    let bytes = request.exchange.len();
    let bytes_max = NAME_BYTES_MAX - machine::HOLDING_QUEUE_SUFFIX.len();
    if request.routes_when_due && bytes > bytes_max {
        return invalid(
            "exchange",
            format!("must be at most {bytes_max} bytes when `routes_when_due` is set (got {bytes} bytes)"),
        );
    }
    let kind = required::<machine::ExchangeKind>("kind", request.kind)?.into();
    hash_key(&request)?;
    Ok(machine::DeclareExchange {
        exchange: request.exchange,
        kind,
        alternate: request.alternate,
        auto_delete: request.auto_delete,
        internal: request.internal,
        routes_when_due: request.routes_when_due,
        declared_with: request.declared_with,
        hash_header: request.hash_header,
        hash_property: request.hash_property,
        ..Default::default()
    })
}

/// Checks the fields that select what a consistent-hash exchange hashes.
fn hash_key(request: &v1::DeclareExchangeRequest) -> Checked<()> {
    text("hash_header", &request.hash_header)?;
    let property: v1::HashProperty = known("hash_property", request.hash_property)?;
    let field = match (!request.hash_header.is_empty(), property != v1::HashProperty::Unspecified) {
        (false, false) => return Ok(()),
        (true, true) => return invalid("hash_header", "cannot be combined with `hash_property`"),
        (true, false) => "hash_header",
        (false, true) => "hash_property",
    };
    match request.kind() {
        v1::ExchangeKind::ConsistentHash => Ok(()),
        _ => invalid(field, "requires a consistent-hash exchange"),
    }
}

/// Validates a binding.
pub fn binding(binding: Option<v1::Binding>) -> Checked<machine::Binding> {
    under("binding", checked_binding(binding.unwrap_or_default()))
}

fn checked_binding(binding: v1::Binding) -> Checked<machine::Binding> {
    name("exchange", &binding.exchange)?;
    let (destination_kind, destination) = match binding.destination {
        Some(Destination::Queue(queue)) => {
            name("queue", &queue)?;
            (machine::DestinationKind::Queue, queue)
        }
        Some(Destination::ToExchange(exchange)) => {
            name("to_exchange", &exchange)?;
            (machine::DestinationKind::Exchange, exchange)
        }
        None => return invalid("destination", "must specify either `queue` or `to_exchange`"),
    };
    text("routing_key", &binding.routing_key)?;
    headers("headers", &binding.headers)?;
    header_types("header_types", &binding.header_types, &binding.headers)?;
    declared_with(&binding.declared_with)?;
    Ok(machine::Binding {
        exchange: binding.exchange,
        destination_kind: destination_kind.into(),
        destination,
        routing_key: binding.routing_key,
        headers: binding.headers,
        match_any: binding.match_any,
        header_types: binding.header_types,
        declared_with: binding.declared_with,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_queue() -> v1::Binding {
        v1::Binding { exchange: "e".into(), destination: Some(Destination::Queue("q".into())), ..Default::default() }
    }

    fn problem(wrong: v1::Binding) -> String {
        binding(Some(wrong)).unwrap_err().to_string()
    }

    #[test]
    fn an_exchange_has_a_name_and_a_kind() {
        let declare = |exchange: &str, kind| {
            let request = v1::DeclareExchangeRequest { exchange: exchange.into(), kind, ..Default::default() };
            declare_exchange(request).map(|declare| declare.kind()).map_err(|error| error.to_string())
        };
        assert_eq!(declare("e", 2), Ok(machine::ExchangeKind::Topic));
        assert_eq!(
            declare("e", 0).unwrap_err(),
            "`kind` must be one of direct, topic, fanout, headers, consistent_hash (got 0)"
        );
        assert_eq!(
            declare("e", 6).unwrap_err(),
            "`kind` must be one of direct, topic, fanout, headers, consistent_hash (got 6)"
        );
        assert_eq!(declare("", 1).unwrap_err(), "`exchange` must not be empty");
    }

    #[test]
    fn only_a_consistent_hash_exchange_hashes_a_header_or_a_property() {
        let declare = |kind, header: &str, hash_property| {
            let request = v1::DeclareExchangeRequest { exchange: "e".into(), kind, ..Default::default() };
            declare_exchange(v1::DeclareExchangeRequest { hash_header: header.into(), hash_property, ..request })
        };
        for number in 0..=3 {
            let names = (v1::HashProperty::try_from(number).unwrap(), declare(5, "", number).unwrap().hash_property());
            assert_eq!(format!("{:?}", names.0), format!("{:?}", names.1));
        }
        assert!(declare(5, "user", 0).is_ok());
        for (kind, header, property) in [(5, "user", 1), (5, "", 4), (1, "user", 0), (1, "", 1)] {
            assert!(declare(kind, header, property).is_err());
        }
    }

    #[test]
    fn a_binding_leads_from_an_exchange_to_a_queue_or_an_exchange() {
        let bound = binding(Some(to_queue())).unwrap();
        assert_eq!((bound.destination_kind(), &*bound.destination), (machine::DestinationKind::Queue, "q"));
        let to_exchange = v1::Binding { destination: Some(Destination::ToExchange("f".into())), ..to_queue() };
        let bound = binding(Some(to_exchange)).unwrap();
        assert_eq!((bound.destination_kind(), &*bound.destination), (machine::DestinationKind::Exchange, "f"));
        assert_eq!(
            problem(v1::Binding { destination: None, ..to_queue() }),
            "`binding.destination` must specify either `queue` or `to_exchange`"
        );
        assert_eq!(problem(v1::Binding::default()), "`binding.exchange` must not be empty");
    }

    #[test]
    fn header_types_refer_to_existing_headers_and_match_the_state_machine() {
        let typed = |text: &str, name: &str, kind: i32| v1::Binding {
            headers: [("size".to_owned(), text.to_owned())].into(),
            header_types: [(name.to_owned(), kind)].into(),
            ..to_queue()
        };
        assert_eq!(
            problem(typed("5", "colour", 2)),
            "`binding.header_types` must only contain keys that are in `headers`"
        );
        assert!(problem(typed("5", "size", 11)).ends_with("between 0 and 10 for `size` (got 11)"));
        assert!(problem(typed("5", "size", v1::HeaderType::Void.into())).ends_with("but the header has a value"));
        for kind in 0..=10 {
            assert!(binding(Some(typed("", "size", kind))).is_ok());
            let names = (v1::HeaderType::try_from(kind).unwrap(), machine::HeaderType::try_from(kind).unwrap());
            assert_eq!(format!("{:?}", names.0), format!("{:?}", names.1));
        }
    }

    #[test]
    fn an_exchange_name_leaves_room_for_the_holding_queue_suffix() {
        let declare = |bytes| {
            let exchange = "e".repeat(bytes);
            let routes_when_due = true;
            declare_exchange(v1::DeclareExchangeRequest { exchange, kind: 1, routes_when_due, ..Default::default() })
        };
        assert!(declare(247).is_ok());
        let refused = declare(248).unwrap_err().to_string();
        assert_eq!(refused, "`exchange` must be at most 247 bytes when `routes_when_due` is set (got 248 bytes)");
    }

    #[test]
    fn binding_keys_and_headers_are_limited() {
        assert_eq!(
            problem(v1::Binding { routing_key: "k".repeat(256), ..to_queue() }),
            "`binding.routing_key` must be at most 255 bytes (got 256 bytes)"
        );
        let headers = (0..257).map(|number| (number.to_string(), String::new())).collect();
        assert_eq!(
            problem(v1::Binding { headers, ..to_queue() }),
            "`binding.headers` must have at most 256 entries (got 257)"
        );
    }
}
