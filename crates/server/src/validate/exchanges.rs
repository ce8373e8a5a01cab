//! Exchanges and bindings.

use dwell_machine as machine;
use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;

use super::{Checked, declared_with, header_types, headers, invalid, name, optional_name, text, under};

/// A declaration of an exchange.
pub fn declare_exchange(request: v1::DeclareExchangeRequest) -> Checked<machine::DeclareExchange> {
    name("exchange", &request.exchange)?;
    optional_name("alternate", &request.alternate)?;
    declared_with(&request.declared_with)?;
    let (bytes, bytes_max) = (request.exchange.len(), NAME_BYTES_MAX - machine::HOLDING_QUEUE_SUFFIX.len());
    if request.routes_when_due && bytes > bytes_max {
        return invalid("exchange", format!("must have at most {bytes_max} bytes with `routes_when_due`, not {bytes}"));
    }
    let kind = kind(request.kind)?.into();
    Ok(machine::DeclareExchange {
        exchange: request.exchange,
        kind,
        alternate: request.alternate,
        auto_delete: request.auto_delete,
        internal: request.internal,
        routes_when_due: request.routes_when_due,
        declared_with: request.declared_with,
        ..Default::default()
    })
}

fn kind(kind: i32) -> Checked<machine::ExchangeKind> {
    match v1::ExchangeKind::try_from(kind) {
        Ok(v1::ExchangeKind::Direct) => Ok(machine::ExchangeKind::Direct),
        Ok(v1::ExchangeKind::Topic) => Ok(machine::ExchangeKind::Topic),
        Ok(v1::ExchangeKind::Fanout) => Ok(machine::ExchangeKind::Fanout),
        Ok(v1::ExchangeKind::Headers) => Ok(machine::ExchangeKind::Headers),
        Ok(v1::ExchangeKind::Unspecified) | Err(_) => {
            invalid("kind", format!("must be one of the kinds, 1 to 4, not {kind}"))
        }
    }
}

/// A binding.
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
        None => return invalid("destination", "must be set: `queue` or `to_exchange`"),
    };
    text("routing_key", &binding.routing_key)?;
    headers("headers", &binding.headers)?;
    header_types("header_types", &binding.header_types, &binding.headers)?;
    Ok(machine::Binding {
        exchange: binding.exchange,
        destination_kind: destination_kind.into(),
        destination,
        routing_key: binding.routing_key,
        headers: binding.headers,
        match_any: binding.match_any,
        header_types: binding.header_types,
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
        assert_eq!(declare("e", 0).unwrap_err(), "`kind` must be one of the kinds, 1 to 4, not 0");
        assert_eq!(declare("e", 5).unwrap_err(), "`kind` must be one of the kinds, 1 to 4, not 5");
        assert_eq!(declare("", 1).unwrap_err(), "`exchange` must have 1 to 255 bytes, not 0");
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
            "`binding.destination` must be set: `queue` or `to_exchange`"
        );
        assert_eq!(problem(v1::Binding::default()), "`binding.exchange` must have 1 to 255 bytes, not 0");
    }

    #[test]
    fn a_type_is_of_a_header_that_is_there_and_means_the_same_in_the_machine() {
        let typed = |text: &str, name: &str, kind: i32| v1::Binding {
            headers: [("size".to_owned(), text.to_owned())].into(),
            header_types: [(name.to_owned(), kind)].into(),
            ..to_queue()
        };
        assert_eq!(problem(typed("5", "colour", 2)), "`binding.header_types` must have only keys that `headers` has");
        assert!(problem(typed("5", "size", 11)).ends_with("0 to 10, not 11"));
        assert!(problem(typed("5", "size", v1::HeaderType::Void.into())).ends_with("has no value, and it has one"));
        for kind in 0..=10 {
            assert!(binding(Some(typed("", "size", kind))).is_ok());
            let names = (v1::HeaderType::try_from(kind).unwrap(), machine::HeaderType::try_from(kind).unwrap());
            assert_eq!(format!("{:?}", names.0), format!("{:?}", names.1));
        }
    }

    #[test]
    fn the_name_of_an_exchange_leaves_room_for_that_of_its_holding_queue() {
        let declare = |bytes| {
            let (exchange, routes_when_due) = ("e".repeat(bytes), true);
            declare_exchange(v1::DeclareExchangeRequest { exchange, kind: 1, routes_when_due, ..Default::default() })
        };
        assert!(declare(247).is_ok());
        let refused = declare(248).unwrap_err().to_string();
        assert_eq!(refused, "`exchange` must have at most 247 bytes with `routes_when_due`, not 248");
    }

    #[test]
    fn a_binding_has_a_short_key_and_few_headers() {
        assert_eq!(
            problem(v1::Binding { routing_key: "k".repeat(256), ..to_queue() }),
            "`binding.routing_key` must have at most 255 bytes, not 256"
        );
        let headers = (0..257).map(|number| (number.to_string(), String::new())).collect();
        assert_eq!(problem(v1::Binding { headers, ..to_queue() }), "`binding.headers` must be at most 256, not 257");
    }
}
