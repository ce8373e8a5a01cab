//! Summaries of the cluster, its virtual hosts and the user. Totals cover only the queues that the user may list.

use dwell_amqp::vhost_of;
use dwell_proto::v1;
use futures::TryStreamExt as _;
use serde::Serialize;
use serde_json::{Value, json};

use super::error::is_absent;
use super::queue::Counts;
use super::scope::{Scope, in_each_vhost, in_vhost};
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::problem::Result;

/// The version of RabbitMQ whose responses and queue semantics Dwell follows.
const RABBITMQ_VERSION: &str = "3.13.0";

#[derive(Default, Serialize)]
struct ObjectTotals {
    queues: u64,
    consumers: u64,
}

#[derive(Serialize)]
pub struct Vhost {
    name: String,
    #[serde(flatten)]
    counts: Counts,
}

pub async fn get(caller: Caller) -> Result<Json<Value>> {
    let status = caller.call(v1::GetClusterStatusRequest {}).await?;
    let (counts, objects) = totals(Scope::All(in_each_vhost(&caller).await?)).await?;
    Ok(Json(json!({
        "product_name": "Dwell",
        "product_version": status.version,
        "rabbitmq_version": RABBITMQ_VERSION,
        "disable_stats": false,
        "cluster_name": status.cluster_id,
        "node": status.node_id.to_string(),
        "queue_totals": counts,
        "object_totals": objects,
    })))
}

/// Lists the flags that clients check. Although Dwell has no streams, `stream_queue` is enabled: in RabbitMQ, it also
/// stands for at-least-once dead-lettering, and NServiceBus does not start without it.
pub async fn feature_flags() -> Json<Value> {
    Json(json!([{ "name": "quorum_queue", "state": "enabled" }, { "name": "stream_queue", "state": "enabled" }]))
}

pub async fn list_vhosts(caller: Caller) -> Result<Json<Vec<Vhost>>> {
    let mut vhosts = Vec::new();
    for caller in in_each_vhost(&caller).await? {
        match describe_vhost(caller).await {
            Err(problem) if is_absent(&problem) => {}
            vhost => vhosts.push(vhost?),
        }
    }
    Ok(Json(vhosts))
}

pub async fn get_vhost(caller: Caller, Path(vhost): Path<String>) -> Result<Json<Vhost>> {
    describe_vhost(in_vhost(&caller, &vhost)?).await.map(Json)
}

pub async fn whoami(caller: Caller) -> Json<Value> {
    let tags = caller.account.is_administrator().then_some("administrator");
    Json(json!({ "name": caller.account.user().unwrap_or_default(), "tags": tags.as_slice() }))
}

async fn describe_vhost(caller: Caller) -> Result<Vhost> {
    let name = vhost_of(caller.namespace()).to_owned();
    let (counts, _) = totals(Scope::One(caller)).await?;
    Ok(Vhost { name, counts })
}

async fn totals(scope: Scope) -> Result<(Counts, ObjectTotals)> {
    let mut counts = Counts::default();
    let mut objects = ObjectTotals::default();
    let mut entries = scope.queues();
    while let Some(entry) = entries.try_next().await? {
        counts = counts.including(&entry.queue);
        objects.queues += 1;
        objects.consumers += u64::from(entry.queue.consumers);
    }
    Ok((counts, objects))
}
