//! Queues.

use std::collections::BTreeMap;

use dwell_proto::v1;
use http::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::Paging;
use super::queue_health::{QueueHealth, Rates};
use super::queue_settings::QueueSettings;
use crate::caller::Caller;
use crate::extract::{Json, JsonBody, Path, Query};
use crate::json::{Timestamp, present};
use crate::problem::{Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_queues)).routes(routes!(
        get_queue,
        declare_queue,
        update_queue,
        delete_queue
    ))
}

/// A queue with its effective settings and statistics.
#[derive(Serialize, ToSchema)]
pub struct Queue {
    name: String,
    health: QueueHealth,
    counts: QueueCounts,
    /// The number of ready messages that additional workers could start, given the queue's limits and groups.
    deliverable: u64,
    /// The size of the message history.
    history_bytes: u64,
    totals: QueueTotals,
    /// The rates during the last 5 to 10 seconds. Null in the first seconds after the leader has started.
    rates: Option<Rates>,
    /// The due time of the oldest ready message, or the queue's last opening or resume if that is later. Its age is the
    /// queue's current lateness. Null while the queue is paused or closed.
    oldest_due_at: Option<Timestamp>,
    /// The number of streaming consumers.
    consumers: u32,
    /// True if a message that may have crashed a consumer waits for an idle consumer.
    has_suspect: bool,
    settings: QueueSettings,
    /// True if the queue has a secret that signs push requests.
    push_signed: bool,
    /// The user who set the push URL. Messages are pushed only while this user may read the queue.
    push_owner: Option<String>,
    /// The highest version that the queue was declared with.
    version: u32,
    /// The policy that contributes to `settings`.
    policy: Option<String>,
    /// The operator policy that limits `settings`.
    operator_policy: Option<String>,
    /// Configuration problems that can cause messages to be lost or retained.
    warnings: Vec<String>,
    /// The user who declared the queue.
    owner: Option<String>,
    created_at: Timestamp,
}

impl From<v1::Queue> for Queue {
    fn from(queue: v1::Queue) -> Queue {
        Queue {
            health: queue.health.unwrap_or_default().into(),
            rates: queue.rates.map(Into::into),
            name: queue.name,
            counts: queue.counts.into(),
            deliverable: queue.deliverable,
            history_bytes: queue.history_bytes,
            totals: queue.totals.unwrap_or_default().into(),
            oldest_due_at: Timestamp::nonzero(queue.oldest_due_at_ms),
            consumers: queue.consumers,
            has_suspect: queue.has_suspect,
            push_signed: queue.push_signed,
            push_owner: present(queue.push_owner),
            settings: queue.settings.unwrap_or_default().into(),
            version: queue.version,
            policy: present(queue.policy),
            operator_policy: present(queue.operator_policy),
            warnings: queue.warnings,
            owner: present(queue.owner),
            created_at: Timestamp(queue.created_at_ms),
        }
    }
}

/// The current number of messages in each state.
#[derive(Serialize, ToSchema)]
pub struct QueueCounts {
    scheduled: u64,
    ready: u64,
    leased: u64,
    retained: u64,
    failed: u64,
    /// The total size of bodies, headers and failure details.
    bytes: u64,
}

impl From<Option<v1::QueueCounts>> for QueueCounts {
    fn from(counts: Option<v1::QueueCounts>) -> QueueCounts {
        let v1::QueueCounts { scheduled, ready, leased, retained, failed, bytes } = counts.unwrap_or_default();
        QueueCounts { scheduled, ready, leased, retained, failed, bytes }
    }
}

/// Counters since the creation of a queue.
#[derive(Serialize, ToSchema)]
struct QueueTotals {
    published: u64,
    delivered: u64,
    acknowledged: u64,
    /// The number of times that a leased message was returned to the queue.
    returned: u64,
    expired: u64,
    recalled: u64,
    dead_lettered: u64,
    /// The number of messages that used up their attempts.
    exhausted: u64,
    /// The number of messages that consumers rejected.
    rejected: u64,
    /// The number of messages evicted because the queue was full.
    overflowed: u64,
    /// The number of publishes rejected because the queue was full.
    refused: u64,
    /// The number of dead letters that were dropped because they had no destination.
    dead_letters_lost: u64,
    /// The number of failed messages that were dropped because of their age or size limit.
    failed_dropped: u64,
    /// The number of messages of a delayed exchange that matched no queue when they became due.
    unroutable: u64,
    /// The number of messages of a delayed exchange that matched a queue when they became due.
    routed: u64,
    /// The number of messages that were not stored because of their `dedupe_id`.
    deduplicated: u64,
    /// The number of messages replaced by a newer message with the same ID.
    replaced: u64,
    /// The number of times that a message was returned without using up an attempt. Included in `returned`.
    requeued: u64,
    /// The number of times that a consumer postponed a message without using up an attempt.
    snoozed: u64,
    /// The number of leases ended by a recall, reschedule or expiry with `revoke`.
    revoked: u64,
    /// The number of messages that were moved to other queues, including dead letters that were retried.
    moved: u64,
    /// The number of messages whose AMQP `x-delay` header was ignored.
    delays_ignored: u64,
}

impl From<v1::QueueTotals> for QueueTotals {
    fn from(totals: v1::QueueTotals) -> QueueTotals {
        QueueTotals {
            published: totals.published,
            delivered: totals.delivered,
            acknowledged: totals.acknowledged,
            returned: totals.returned,
            expired: totals.expired,
            recalled: totals.recalled,
            dead_lettered: totals.dead_lettered,
            exhausted: totals.exhausted,
            rejected: totals.rejected,
            overflowed: totals.overflowed,
            refused: totals.refused,
            dead_letters_lost: totals.dead_letters_lost,
            failed_dropped: totals.failed_dropped,
            unroutable: totals.unroutable,
            routed: totals.routed,
            deduplicated: totals.deduplicated,
            replaced: totals.replaced,
            requeued: totals.requeued,
            snoozed: totals.snoozed,
            revoked: totals.revoked,
            moved: totals.moved,
            delays_ignored: totals.delays_ignored,
        }
    }
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct QueueSearch {
    /// Text that the names must contain.
    name_contains: String,
    /// If true, late queues come first, then failing and paused ones.
    unhealthy_first: bool,
}

#[derive(Serialize, ToSchema)]
struct QueuePage {
    queues: Vec<Queue>,
    next_page_token: Option<String>,
}

/// List queues
///
/// Returns the queues on which the user has a permission, ordered by name.
#[utoipa::path(
    get, path = "/queues", tag = "Queues", params(QueueSearch, Paging),
    responses((status = 200, body = QueuePage))
)]
async fn list_queues(
    caller: Caller,
    Query(QueueSearch { name_contains, unhealthy_first }): Query<QueueSearch>,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<QueuePage>> {
    let request = v1::ListQueuesRequest { name_contains, unhealthy_first, page_size, page_token, ..Default::default() };
    let page = caller.read(request).await?;
    let queues = page.queues.into_iter().map(Queue::from).collect();
    Ok(Json(QueuePage { queues, next_page_token: present(page.next_page_token) }))
}

/// Get a queue
#[utoipa::path(get, path = "/queues/{queue}", tag = "Queues", responses((status = 200, body = Queue)))]
async fn get_queue(caller: Caller, Path(queue): Path<String>) -> Result<Json<Queue>> {
    let found = caller.read(v1::DescribeQueueRequest { queue, ..Default::default() }).await?;
    Ok(Json(Queue::from(found.queue.unwrap_or_default())))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct Declaration {
    /// The version of the declaration. Increase it whenever you change a setting.
    version: u32,
}

/// The result of declaring a queue.
#[derive(Serialize, ToSchema)]
struct QueueDeclared {
    /// False if the queue already existed.
    created: bool,
    /// True if the declaration raised the queue's version.
    updated: bool,
    /// True if the declaration had no effect, because the queue has a higher version.
    superseded: bool,
    /// Configuration problems, and the settings in which the queue differs from the declaration.
    warnings: Vec<String>,
    /// The push signing secret, if this request generated one. It is never returned again.
    #[serde(skip_serializing_if = "Option::is_none")]
    push_secret: Option<String>,
}

/// The result of updating a queue.
#[derive(Serialize, ToSchema)]
struct QueueUpdated {
    /// Configuration problems that can cause messages to be lost or retained.
    warnings: Vec<String>,
    /// The push signing secret, if this request generated one. It is never returned again.
    #[serde(skip_serializing_if = "Option::is_none")]
    push_secret: Option<String>,
}

/// Declare a queue
///
/// Creates the queue. If it exists, a higher `version` applies the settings that differ from the previous declaration,
/// and a lower one changes nothing. The same version fails with `already_exists` if the settings differ.
#[utoipa::path(
    put, path = "/queues/{queue}", tag = "Queues", params(Declaration), request_body = QueueSettings,
    responses((status = 201, body = QueueDeclared), (status = 200, body = QueueDeclared))
)]
async fn declare_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Query(Declaration { version }): Query<Declaration>,
    Json(body): Json<QueueSettings>,
) -> Result<(StatusCode, Json<QueueDeclared>)> {
    let request = v1::DeclareQueueRequest { queue, settings: Some(body.into()), version, ..Default::default() };
    let v1::DeclareQueueResponse { created, updated, superseded, warnings, push_secret } =
        caller.write_idempotent(request).await?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(QueueDeclared { created, updated, superseded, warnings, push_secret: present(push_secret) })))
}

/// Update, pause or resume a queue
///
/// Replaces only the settings that appear in the body. Null restores a setting's default.
#[utoipa::path(
    patch, path = "/queues/{queue}", tag = "Queues", request_body = QueueSettings,
    responses((status = 200, body = QueueUpdated))
)]
async fn update_queue(caller: Caller, Path(queue): Path<String>, body: JsonBody) -> Result<Json<QueueUpdated>> {
    let settings = body.parse::<QueueSettings>()?.into();
    let mut names: BTreeMap<String, IgnoredAny> = body.parse()?;
    if names.is_empty() {
        return Err(Problem::invalid("the body must contain at least one setting"));
    }
    omit_unchanged_immutables(&caller, &queue, &settings, &mut names).await?;
    let fields = names.into_keys().map(super::queue_settings::proto_field).collect();
    let request = v1::UpdateQueueRequest { queue, settings: Some(settings), fields };
    let v1::UpdateQueueResponse { warnings, push_secret } = caller.write_idempotent(request).await?;
    Ok(Json(QueueUpdated { warnings, push_secret: present(push_secret) }))
}

/// Lets a client send back the settings that it has read. The broker rejects any update that names an immutable one.
async fn omit_unchanged_immutables(
    caller: &Caller,
    queue: &str,
    new: &v1::QueueSettings,
    names: &mut BTreeMap<String, IgnoredAny>,
) -> Result<()> {
    const PRIORITY_MAX: &str = "priority_max";
    const SINGLE_ACTIVE_CONSUMER: &str = "single_active_consumer";
    let immutables =
        names.keys().filter(|name| [PRIORITY_MAX, SINGLE_ACTIVE_CONSUMER].contains(&name.as_str())).count();
    if immutables == 0 || immutables == names.len() {
        return Ok(());
    }
    let found = caller.read(v1::DescribeQueueRequest { queue: queue.to_owned(), ..Default::default() }).await?;
    let old = found.queue.and_then(|queue| queue.settings).unwrap_or_default();
    names.retain(|name, _| match name.as_str() {
        PRIORITY_MAX => new.priority_max != old.priority_max,
        SINGLE_ACTIVE_CONSUMER => new.single_active_consumer != old.single_active_consumer,
        _ => true,
    });
    Ok(())
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct DeleteConditions {
    /// If true, the request fails if the queue has messages.
    if_empty: bool,
    /// If true, the request fails if the queue has consumers.
    if_unused: bool,
}

#[derive(Serialize, ToSchema)]
struct QueueDeleted {
    /// The number of messages that were deleted.
    messages: u64,
}

/// Delete a queue and its messages
#[utoipa::path(
    delete, path = "/queues/{queue}", tag = "Queues", params(DeleteConditions),
    responses((status = 200, body = QueueDeleted))
)]
async fn delete_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Query(DeleteConditions { if_empty, if_unused }): Query<DeleteConditions>,
) -> Result<Json<QueueDeleted>> {
    let deleted = caller.write(v1::DeleteQueueRequest { queue, if_empty, if_unused, ..Default::default() }).await?;
    Ok(Json(QueueDeleted { messages: deleted.messages }))
}
