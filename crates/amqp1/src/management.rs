//! RabbitMQ's management node, through which its clients declare queues, exchanges and bindings.
//!
//! A request has an HTTP method as its subject, a path as its destination, and a map as its value.

mod body;
pub mod queues;
mod bindings;

use bytes::Bytes;
use dwell_amqp::{Code, ExchangeFlags};

use self::body::{Arguments, Response};
use crate::address::decode;
use crate::context::Context;
use crate::error::Error;
use crate::message::outbound::management_reply;
use crate::message::{Body, Sections, inbound};

/// Runs a request, and returns the reply.
///
/// # Errors
///
/// Fails only if the request cannot be decoded, or if the client must connect again.
pub async fn run(context: &Context, request: &[u8]) -> Result<Bytes, Error> {
    let sections = Sections::read(request)?;
    let reply_id = inbound::reply_id(&sections)?;
    let response = match respond(context, &sections).await {
        Ok(response) => response,
        Err(error) if error.ends_connection() => return Err(error),
        Err(error) => Response::error(status_of(&error), &error),
    };
    Ok(management_reply(reply_id, response.status, &response.body))
}

async fn respond(context: &Context, request: &Sections<'_>) -> Result<Response, Error> {
    let topology = &context.topology;
    let method = request.properties.subject.unwrap_or_default();
    let target = request.properties.to.unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let arguments = || Arguments::read(&request.body);

    let segments: Vec<&str> = path.splitn(5, '/').collect();
    match (method, &segments[..]) {
        ("GET", ["", "queues", queue]) => queues::get(topology, decode(queue)?).await,
        ("PUT", ["", "queues", queue]) => queues::declare(topology, decode(queue)?, arguments()?).await,
        ("DELETE", ["", "queues", queue]) => queues::delete(topology, decode(queue)?).await,
        ("DELETE", ["", "queues", queue, "messages"]) => queues::purge(topology, decode(queue)?).await,
        ("PUT", ["", "exchanges", exchange]) => declare_exchange(context, decode(exchange)?, arguments()?).await,
        ("DELETE", ["", "exchanges", exchange]) => {
            topology.delete_exchange(&decode(exchange)?, false).await?;
            Ok(Response::no_content())
        }
        ("GET", ["", "bindings"]) => bindings::list(topology, query).await,
        ("POST", ["", "bindings"]) => bindings::bind(topology, arguments()?).await,
        ("DELETE", ["", "bindings", binding]) => bindings::unbind(topology, binding).await,
        ("PUT", ["", "auth", "tokens"]) if let Body::Data(token) = &request.body => {
            context.peer.renew(&context.account, &token.concat()).await?;
            Ok(Response::no_content())
        }
        _ => Err(Error::invalid(format!("unknown management request {method:.10} {path:.100}"))),
    }
}

async fn declare_exchange(context: &Context, exchange: String, request: Arguments<'_>) -> Result<Response, Error> {
    let flags = ExchangeFlags {
        durable: request.flag("durable")?.unwrap_or(true),
        auto_delete: request.flag("auto_delete")?.unwrap_or(false),
        internal: request.flag("internal")?.unwrap_or(false),
    };
    let kind = request.text("type")?.unwrap_or("direct");

    let topology = &context.topology;
    match topology.declare_exchange(exchange.clone(), kind, flags, &request.table("arguments")?).await {
        Ok(()) => Ok(Response::no_content()),
        Err(failure)
            if failure.code == Code::PreconditionFailed && topology.require_exchange(&exchange).await.is_ok() =>
        {
            Ok(Response::conflict(failure))
        }
        Err(failure) => Err(failure.into()),
    }
}

fn status_of(error: &Error) -> u16 {
    match error.failure.code {
        Code::AccessRefused => 403,
        Code::NotFound => 404,
        Code::InternalError => 503,
        _ => 400,
    }
}
