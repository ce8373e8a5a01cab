//! Receiving and settling messages.

use axum::Extension;
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::convert_all;
use super::message::Message;
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::json::Duration;
use crate::problem::Result;
use crate::state::AppState;
use crate::transit::LeasesInTransit;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(receive)).routes(routes!(ack)).routes(routes!(nack)).routes(routes!(extend))
}

/// An opaque value that identifies one delivery of a message.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, pattern = r"^[0-9]{1,20}-[0-9]{1,20}$")]
struct Lease(v1::Lease);

impl TryFrom<String> for Lease {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Lease, Self::Error> {
        let numbers = text.split_once('-').and_then(|(sequence, token)| sequence.parse().ok().zip(token.parse().ok()));
        let (sequence, token) = numbers.ok_or("must be the `lease` of a received message")?;
        Ok(Lease(v1::Lease { sequence, token }))
    }
}

impl From<Lease> for String {
    fn from(Lease(lease): Lease) -> String {
        format!("{}-{}", lease.sequence, lease.token)
    }
}

impl From<Lease> for v1::Lease {
    fn from(lease: Lease) -> v1::Lease {
        lease.0
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Receive {
    /// The maximum number of messages. Defaults to 1. A response ends after 2 MiB of bodies.
    #[schema(minimum = 1, maximum = 1000)]
    messages_max: Option<u32>,
    /// How long to wait for the first message, at most 60 seconds. By default, the request does not wait.
    wait: Option<Duration>,
    /// The time after which unsettled messages are redelivered. Defaults to the queue's `lease_timeout`.
    lease_timeout: Option<Duration>,
}

#[derive(Serialize, ToSchema)]
struct Received {
    messages: Vec<Delivery>,
}

/// A leased message.
#[derive(Serialize, ToSchema)]
struct Delivery {
    lease: Lease,
    #[serde(flatten)]
    message: Message,
}

impl From<v1::Delivery> for Delivery {
    fn from(delivery: v1::Delivery) -> Delivery {
        let sequence = delivery.handle.as_ref().map_or(0, |handle| handle.sequence);
        Delivery { lease: Lease(v1::Lease { sequence, token: delivery.token }), message: delivery.into() }
    }
}

/// Receive messages
///
/// Leases ready messages. Each is redelivered unless it is acknowledged before its lease expires.
#[utoipa::path(
    post, path = "/queues/{queue}/receive", tag = "Messages", request_body = Receive,
    responses((status = 200, body = Received))
)]
async fn receive(
    caller: Caller,
    Path(queue): Path<String>,
    Json(body): Json<Receive>,
) -> Result<(Extension<LeasesInTransit>, Json<Received>)> {
    let lease_timeout_ms = body.lease_timeout.map_or(0, Duration::ms);
    let request = v1::ReceiveRequest {
        queue: queue.clone(),
        messages_max: body.messages_max.unwrap_or(1),
        wait_ms: body.wait.map_or(0, Duration::ms),
        lease_timeout_ms,
    };
    let messages: Vec<Delivery> = convert_all(caller.write(request).await?.deliveries);
    let extend = v1::ExtendRequest { queue, leases: messages.iter().map(|it| it.lease.0).collect(), lease_timeout_ms };
    Ok((Extension(LeasesInTransit { caller, extend }), Json(Received { messages })))
}

#[derive(Serialize, ToSchema)]
struct Settled {
    /// The leases that had already ended. Their messages were not changed, and may be redelivered.
    lost: Vec<Lease>,
}

fn settled(lost: Vec<v1::Lease>) -> Json<Settled> {
    Json(Settled { lost: lost.into_iter().map(Lease).collect() })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Ack {
    #[schema(min_items = 1)]
    leases: Vec<Lease>,
}

/// Acknowledge messages
///
/// Removes leased messages from the queue. Check `lost` even if the request succeeds.
#[utoipa::path(
    post, path = "/queues/{queue}/ack", tag = "Messages", request_body = Ack,
    responses((status = 200, body = Settled))
)]
async fn ack(caller: Caller, Path(queue): Path<String>, Json(body): Json<Ack>) -> Result<Json<Settled>> {
    let request = v1::AckRequest { queue, leases: convert_all(body.leases) };
    Ok(settled(caller.write(request).await?.lost))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Nack {
    #[schema(min_items = 1)]
    leases: Vec<Lease>,
    /// The time until redelivery. Defaults to the queue's backoff.
    delay: Option<Duration>,
    /// If true, the messages are dead-lettered or kept as failed instead of retried.
    #[serde(default)]
    reject: bool,
    /// If true, the delivery does not count as an attempt.
    #[serde(default)]
    skip_attempt_count: bool,
    /// If true, and neither `delay` nor the queue's backoff is set, the delay is 1 second, doubling up to 1 minute.
    #[serde(default)]
    default_backoff: bool,
    /// The lower bound of the backoff. Requires `default_backoff`.
    delay_min: Option<Duration>,
    /// If true, the attempt has failed but its handler may still be running. A later recall reports `revoked`.
    #[serde(default)]
    may_be_running: bool,
    /// The error and its causes, which appear in the history and in dead letters. At most 1,024 bytes.
    #[serde(default)]
    error: String,
    /// The stack trace of the error. At most 8,192 bytes.
    #[serde(default)]
    stack_trace: String,
    /// The name of the worker that made the attempt. At most 255 bytes.
    #[serde(default)]
    worker: String,
}

/// Retry, snooze or reject messages
#[utoipa::path(
    post, path = "/queues/{queue}/nack", tag = "Messages", request_body = Nack,
    responses((status = 200, body = Settled))
)]
async fn nack(caller: Caller, Path(queue): Path<String>, Json(body): Json<Nack>) -> Result<Json<Settled>> {
    let request = v1::NackRequest {
        queue,
        leases: convert_all(body.leases),
        delay_ms: body.delay.map(Duration::ms),
        reject: body.reject,
        default_backoff: body.default_backoff,
        delay_min_ms: body.delay_min.map_or(0, Duration::ms),
        error: body.error,
        stack_trace: body.stack_trace,
        worker: body.worker,
        skip_attempt_count: body.skip_attempt_count,
        may_be_running: body.may_be_running,
        abandoned: 0,
    };
    Ok(settled(caller.write(request).await?.lost))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Extend {
    #[schema(min_items = 1)]
    leases: Vec<Lease>,
    /// The new timeout, measured from now. Defaults to the queue's `lease_timeout`.
    lease_timeout: Option<Duration>,
}

/// Extend leases
#[utoipa::path(
    post, path = "/queues/{queue}/extend", tag = "Messages", request_body = Extend,
    responses((status = 200, body = Settled))
)]
async fn extend(caller: Caller, Path(queue): Path<String>, Json(body): Json<Extend>) -> Result<Json<Settled>> {
    let leases = convert_all(body.leases);
    let lease_timeout_ms = body.lease_timeout.map_or(0, Duration::ms);
    let request = v1::ExtendRequest { queue, leases, lease_timeout_ms };
    Ok(settled(caller.write_idempotent(request).await?.lost))
}
