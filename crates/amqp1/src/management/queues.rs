//! The management requests for queues.

use dwell_amqp::common::{DeclaredQueue, Topology, ready};
use dwell_amqp::{Code, QueueDeclaration, QueueFlags, vhost_of};
use dwell_client::Queue;
use serde_json::Value as Json;

use super::body::{Arguments, Response};
use crate::codec::encoder::Encoder;
use crate::error::Error;

/// The name that stands for the cluster where RabbitMQ names a node.
pub const NODE: &str = "dwell";

pub async fn get(topology: &Topology, queue: String) -> Result<Response, Error> {
    Ok(describe(topology, 200, &topology.declare_queue_passive(queue).await?))
}

pub async fn declare(topology: &Topology, name: String, request: Arguments<'_>) -> Result<Response, Error> {
    let exclusive = request.flag("exclusive")?.unwrap_or(false);
    let durable = request.flag("durable")?.unwrap_or(true) && !exclusive;
    let flags = QueueFlags { durable, exclusive, auto_delete: request.flag("auto_delete")?.unwrap_or(false) };

    match topology.declare_queue(name.clone(), flags, &request.table("arguments")?).await {
        Ok(DeclaredQueue { queue, created: false }) => Ok(describe(topology, 200, &queue)),
        Ok(DeclaredQueue { queue, created: true }) => {
            Ok(describe(topology, 201, &topology.describe(&queue.name).await?.unwrap_or(queue)))
        }
        Err(failure) if failure.code == Code::PreconditionFailed && exists(topology, &name).await => {
            Ok(Response::conflict(failure))
        }
        Err(failure) => Err(failure.into()),
    }
}

pub async fn delete(topology: &Topology, queue: String) -> Result<Response, Error> {
    Ok(count(topology.delete_queue(queue, false, false).await?))
}

pub async fn purge(topology: &Topology, queue: String) -> Result<Response, Error> {
    Ok(count(topology.purge(queue).await?))
}

async fn exists(topology: &Topology, queue: &str) -> bool {
    matches!(topology.describe(queue).await, Ok(Some(_)))
}

fn count(messages: u64) -> Response {
    Response::new(200, |body| _ = body.map(|map| _ = map.string("message_count").ulong(messages)))
}

/// Describes a queue. Clients cast each value to the type that RabbitMQ gives it.
fn describe(topology: &Topology, status: u16, queue: &Queue) -> Response {
    let declaration = serde_json::json!(QueueDeclaration::from(queue));
    let entries = |map: &mut Encoder<'_>| {
        map.string("name").string(&queue.name);
        map.string("vhost").string(vhost_of(topology.client().namespace()));
        for name in ["type", "durable", "auto_delete", "exclusive", "arguments"] {
            write_json(map.string(name), &declaration[name]);
        }
        map.string("leader").string(NODE);
        map.string("replicas").strings(&[NODE]);
        map.string("message_count").ulong(ready(queue));
        map.string("consumer_count").uint(queue.consumers);
    };
    Response::new(status, |body| _ = body.map(entries))
}

fn write_json(encoder: &mut Encoder<'_>, value: &Json) {
    match value {
        Json::Bool(flag) => encoder.boolean(*flag),
        Json::String(text) => encoder.string(text),
        Json::Object(entries) => {
            encoder.map(|map| entries.iter().for_each(|(name, value)| write_json(map.string(name), value)))
        }
        _ if let Some(number) = value.as_i64() => encoder.long(number),
        other => encoder.string(&other.to_string()),
    };
}
