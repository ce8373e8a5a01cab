//! The health, consumers and recent statistics of queues.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::Paging;
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::Result;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(list_consumers))
        .routes(routes!(list_delay_queues))
        .routes(routes!(get_queue_samples))
}

proto_enum! {
    /// The status of a queue, from the most to the least harmful.
    QueueStatus
}

proto_enum! {
    /// The reason that a queue's work is not done.
    WaitCause
}

proto_enum! {
    /// The state of a consumer.
    ConsumerState
}

/// The server's assessment of a queue.
#[derive(Serialize, ToSchema)]
pub struct QueueHealth {
    status: Option<QueueStatus>,
    /// The main reason for the status. Null if there is nothing to report.
    cause: Option<WaitCause>,
    /// The status, its cause and the remedy, in sentences. The wording can change.
    explanation: String,
    /// The sequence number of the message that a blocked group waits for.
    blocking_sequence: Option<u64>,
    /// The number of delivery attempts that ended in about the last 5 minutes.
    recent_attempts: u64,
    /// The number of those attempts that failed, even if their messages were then retried or dead-lettered.
    recent_failures: u64,
    /// The time at which delivery resumes, if the queue's calendar is closed or its pause has an end.
    opens_at: Option<Timestamp>,
}

impl From<v1::QueueHealth> for QueueHealth {
    fn from(health: v1::QueueHealth) -> QueueHealth {
        QueueHealth {
            status: QueueStatus::from_proto(health.status),
            cause: WaitCause::from_proto(health.cause),
            explanation: health.explanation,
            blocking_sequence: present(health.blocking_sequence),
            recent_attempts: health.recent_attempts,
            recent_failures: health.recent_failures,
            opens_at: Timestamp::nonzero(health.opens_at_ms),
        }
    }
}

/// The average number of events per second.
#[derive(Serialize, ToSchema)]
pub struct Rates {
    published: f64,
    delivered: f64,
    acknowledged: f64,
    /// Failed attempts, including rejections.
    failed: f64,
}

impl From<v1::QueueRates> for Rates {
    fn from(v1::QueueRates { published, delivered, acknowledged, failed }: v1::QueueRates) -> Rates {
        Rates { published, delivered, acknowledged, failed }
    }
}

/// A streaming consumer of a queue.
#[derive(Serialize, ToSchema)]
pub struct QueueConsumer {
    consumer_id: String,
    /// The name that the client reported, such as `host:pid` or an AMQP consumer tag.
    worker: Option<String>,
    /// The client's IP address and port. Behind a separate gateway, this has the form `CLIENT via GATEWAY`.
    address: Option<String>,
    user: Option<String>,
    state: Option<ConsumerState>,
    /// The number of messages that the consumer holds.
    leases: u64,
    /// The maximum number of messages that the consumer accepts.
    credit: u32,
}

impl From<v1::QueueConsumer> for QueueConsumer {
    fn from(consumer: v1::QueueConsumer) -> QueueConsumer {
        QueueConsumer {
            consumer_id: consumer.consumer_id,
            worker: present(consumer.worker),
            address: present(consumer.address),
            user: present(consumer.user),
            state: ConsumerState::from_proto(consumer.state),
            leases: consumer.leases,
            credit: consumer.credit,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct ConsumerPage {
    consumers: Vec<QueueConsumer>,
    next_page_token: Option<String>,
}

/// List a queue's consumers
///
/// Returns the gRPC and AMQP consumers, oldest first. Clients that poll have no session and are not listed.
#[utoipa::path(
    get, path = "/queues/{queue}/consumers", tag = "Queues", params(Paging),
    responses((status = 200, body = ConsumerPage))
)]
async fn list_consumers(
    caller: Caller,
    Path(queue): Path<String>,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<ConsumerPage>> {
    let page = caller.read(v1::ListConsumersRequest { queue, page_size, page_token }).await?;
    let consumers = page.consumers.into_iter().map(Into::into).collect();
    Ok(Json(ConsumerPage { consumers, next_page_token: present(page.next_page_token) }))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct DelayQueuesQuery {
    /// The queue that the delay queues feed. By default, all delay queues are listed.
    queue: Option<String>,
}

/// A queue in which messages wait until they expire and are dead-lettered.
#[derive(Serialize, ToSchema)]
struct DelayQueue {
    name: String,
    /// The number of messages that wait in it, for any destination. It is 0 if the user has no permission on this
    /// queue, and learns its name only through the recall permission on the queue that it feeds.
    messages: u64,
}

#[derive(Serialize, ToSchema)]
struct DelayQueues {
    /// The first 100 delay queues, in name order.
    delay_queues: Vec<DelayQueue>,
    /// True if there are more.
    truncated: bool,
}

/// List delay queues
///
/// Returns the AMQP queues that have never had workers, and whose messages wait to expire to a dead-letter target. No
/// request to that target covers these messages.
#[utoipa::path(
    get, path = "/delay-queues", tag = "Queues", params(DelayQueuesQuery),
    responses((status = 200, body = DelayQueues))
)]
async fn list_delay_queues(caller: Caller, Query(query): Query<DelayQueuesQuery>) -> Result<Json<DelayQueues>> {
    let found = caller.read(v1::ListDelayQueuesRequest { queue: query.queue.unwrap_or_default() }).await?;
    let delay_queues = found.delay_queues.into_iter().map(|it| DelayQueue { name: it.name, messages: it.messages });
    Ok(Json(DelayQueues { delay_queues: delay_queues.collect(), truncated: found.truncated }))
}

/// The statistics of a queue at one time.
#[derive(Serialize, ToSchema)]
pub struct QueueSample {
    at: Timestamp,
    scheduled: u64,
    ready: u64,
    leased: u64,
    /// The time for which the oldest ready message had been waiting, in milliseconds.
    lateness_ms: i64,
    /// The rates since the previous sample. Null in the first sample.
    rates: Option<Rates>,
}

impl From<v1::QueueSample> for QueueSample {
    fn from(v1::QueueSample { at_ms, scheduled, ready, leased, lateness_ms, rates }: v1::QueueSample) -> QueueSample {
        QueueSample { at: Timestamp(at_ms), scheduled, ready, leased, lateness_ms, rates: rates.map(Into::into) }
    }
}

#[derive(Serialize, ToSchema)]
struct QueueSamples {
    /// The samples, oldest first. The last one is the current state.
    samples: Vec<QueueSample>,
}

/// Get a queue's statistics for the last hour
///
/// Samples are about 15 seconds apart, or more while the queue is unchanged or the node has hundreds of busy queues.
/// They start no earlier than the last restart of the namespace's leader.
#[utoipa::path(get, path = "/queues/{queue}/samples", tag = "Queues", responses((status = 200, body = QueueSamples)))]
async fn get_queue_samples(caller: Caller, Path(queue): Path<String>) -> Result<Json<QueueSamples>> {
    let found = caller.read(v1::GetQueueSamplesRequest { queue }).await?;
    Ok(Json(QueueSamples { samples: found.samples.into_iter().map(Into::into).collect() }))
}
