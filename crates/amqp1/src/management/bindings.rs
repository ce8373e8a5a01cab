//! The management requests for bindings.

use dwell_amqp::codec::{Table, TableWriter, Value as Field};
use dwell_amqp::common::{Topology, binding_signature, to_field_value};
use dwell_client::{Binding, Destination, Error as ClientError};

use super::body::{Arguments, Response};
use crate::address::{decode, encode};
use crate::codec::encoder::Encoder;
use crate::error::Error;
use crate::message::fields::write_field;

pub async fn bind(topology: &Topology, request: Arguments<'_>) -> Result<Response, Error> {
    let source = request.text("source")?.unwrap_or_default();
    let binding = match (request.text("destination_queue")?, request.text("destination_exchange")?) {
        (Some(queue), None) => Binding::to_queue(source, queue),
        (None, Some(exchange)) => Binding::to_exchange(source, exchange),
        _ => return Err(Error::invalid("set exactly one of `destination_queue` and `destination_exchange`")),
    };

    let binding = binding.routing_key(request.text("binding_key")?.unwrap_or_default());
    topology.bind(binding, &request.table("arguments")?).await?;
    Ok(Response::no_content())
}

/// Removes the binding at a location such as `src=X;dstq=Q;key=K;args=`.
pub async fn unbind(topology: &Topology, location: &str) -> Result<Response, Error> {
    let wanted = parse(location.split(';'), decode)?;
    if wanted.declared_with.is_empty() {
        topology.unbind(wanted, &Table::default()).await?;
        return Ok(Response::no_content());
    }

    let found = between(topology, &wanted).await?;
    if let Some(binding) = found.into_iter().find(|binding| binding.declared_with == wanted.declared_with) {
        let arguments = arguments_of(&binding)?;
        topology.unbind(binding, &arguments).await?;
    }
    Ok(Response::no_content())
}

/// Lists the bindings for a query such as `src=X&dstq=Q&key=K`. A client needs their locations to remove one that has
/// arguments.
pub async fn list(topology: &Topology, query: &str) -> Result<Response, Error> {
    let wanted = parse(query.split('&'), |value| decode(&value.replace('+', " ")))?;
    let bindings = between(topology, &wanted).await?;
    let arguments: Vec<Table> = bindings.iter().map(arguments_of).collect::<Result<_, _>>()?;

    let items = |list: &mut Encoder<'_>| {
        for (binding, arguments) in bindings.iter().zip(&arguments) {
            // The width of integers is not stored, and RabbitMQ's Java client compares it.
            let has_integers = arguments.entries().any(|entry| matches!(entry.value, Field::Integer(_)));
            list.map(|map| write_binding(map, binding, arguments, false));
            if has_integers {
                list.map(|map| write_binding(map, binding, arguments, true));
            }
        }
    };
    Ok(Response::new(200, |body| _ = body.list(items)))
}

/// Reads a binding from `name=value` pairs. Its signature is the value of `args`.
fn parse<'a>(
    pairs: impl Iterator<Item = &'a str>,
    decode: impl Fn(&str) -> Result<String, Error>,
) -> Result<Binding, Error> {
    let mut binding = Binding::to_queue("", "");
    for pair in pairs {
        match pair.split_once('=') {
            Some(("src", exchange)) => binding.exchange = decode(exchange)?,
            Some(("dstq", queue)) => binding.destination = Destination::Queue(decode(queue)?),
            Some(("dste", exchange)) => binding.destination = Destination::ToExchange(decode(exchange)?),
            Some(("key", key)) => binding.routing_key = decode(key)?,
            Some(("args", signature)) => binding.declared_with = decode(signature)?,
            _ => return Err(Error::invalid(format!("'{pair:.100}' is not a part of a binding"))),
        }
    }
    Ok(binding)
}

/// Returns the bindings with the source, the destination and the key of `wanted`.
async fn between(topology: &Topology, wanted: &Binding) -> Result<Vec<Binding>, Error> {
    let listed = match &wanted.destination {
        Destination::Queue(queue) => topology.client().list_queue_bindings(queue).await,
        Destination::ToExchange(_) => topology.client().list_bindings(&wanted.exchange).await,
    };
    let mut bindings = match listed {
        // Clients list bindings in order to unbind, which succeeds if an end is gone.
        Err(error @ ClientError::NotFound(_)) if !error.is_namespace_not_found() => Vec::new(),
        listed => listed?,
    };
    bindings.retain(|binding| {
        binding.exchange == wanted.exchange
            && binding.destination == wanted.destination
            && binding.routing_key == wanted.routing_key
    });
    Ok(bindings)
}

/// Reconstructs the arguments that a binding was declared with. Only their digest and their effect are stored.
fn arguments_of(binding: &Binding) -> Result<Table, Error> {
    let with_match = |x_match: Option<&str>| {
        let mut table = TableWriter::default();
        x_match.into_iter().for_each(|x_match| table.text("x-match", x_match));
        for (name, text) in &binding.headers {
            table.value(name, &to_field_value(binding.header_types.get(name).copied().unwrap_or_default(), text));
        }
        table.finish()
    };

    let candidates = [None, Some("all"), Some("any"), Some("all-with-x"), Some("any-with-x")].map(with_match);
    let is_declared =
        |arguments: &Table| binding.declared_with.is_empty() || binding_signature(arguments) == binding.declared_with;
    let unknown =
        || Error::invalid("a binding has arguments that cannot be listed; remove it with `dwell exchange unbind`");
    candidates.into_iter().find(is_declared).ok_or_else(unknown)
}

fn write_binding(map: &mut Encoder<'_>, binding: &Binding, arguments: &Table, has_narrow_integers: bool) {
    let (field, parameter, destination) = match &binding.destination {
        Destination::Queue(queue) => ("destination_queue", "dstq", queue),
        Destination::ToExchange(exchange) => ("destination_exchange", "dste", exchange),
    };
    let [source, encoded, key] = [&binding.exchange, destination, &binding.routing_key].map(|name| encode(name));
    let location = format!("/bindings/src={source};{parameter}={encoded};key={key};args={}", binding.declared_with);

    map.string("source").string(&binding.exchange);
    map.string(field).string(destination);
    map.string("binding_key").string(&binding.routing_key);
    map.string("location").string(&location);
    map.string("arguments").map(|map| {
        for entry in arguments.entries() {
            map.string(&String::from_utf8_lossy(&entry.name));
            match entry.value {
                Field::Integer(number) if has_narrow_integers && let Ok(narrow) = number.try_into() => {
                    map.int(narrow);
                }
                value => write_field(map, &value),
            }
        }
    });
}
