//! Tests invalid input to the queue operations: declare, delete, list, describe and count.

use dwell_proto::v1::{
    Attach, DeclareQueueRequest, DeleteQueueRequest, DescribeQueueRequest, GetQueueCountsRequest, ListQueuesRequest,
    QueueSettings,
};
use dwell_test_support::raw::{RawClient, message};
use tonic::Code;

use super::checks::{Checks, wrong_names};
use super::queue_names::{UNKNOWN, UNTOUCHED};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

pub async fn check(checks: &mut Checks, client: &mut RawClient) {
    names(checks, client).await;
    unknown_queue(checks, client).await;
    settings(checks, client).await;
    conditions(checks, client).await;
    let request = ListQueuesRequest { page_size: 1001, ..Default::default() };
    checks.refused("list, page of 1001", client.queues.list_queues(request).await, Code::InvalidArgument, "page_size");
}

async fn names(checks: &mut Checks, client: &mut RawClient) {
    let code = Code::InvalidArgument;
    for (wrong, queue) in wrong_names() {
        let request = DeclareQueueRequest { queue: queue.clone(), ..Default::default() };
        checks.refused(&format!("declare, {wrong}"), client.queues.declare_queue(request).await, code, "queue");
        let request = DeleteQueueRequest { queue: queue.clone(), ..Default::default() };
        checks.refused(&format!("delete, {wrong}"), client.queues.delete_queue(request).await, code, "queue");
        let request = DescribeQueueRequest { queue: queue.clone(), ..Default::default() };
        checks.refused(&format!("describe, {wrong}"), client.queues.describe_queue(request).await, code, "queue");
        let request = GetQueueCountsRequest { queue };
        checks.refused(&format!("counts, {wrong}"), client.messages.get_queue_counts(request).await, code, "queue");
    }
}

async fn unknown_queue(checks: &mut Checks, client: &mut RawClient) {
    let code = Code::NotFound;
    let queue = UNKNOWN.to_owned();
    let request = DeleteQueueRequest { queue: queue.clone(), ..Default::default() };
    checks.refused("delete, unknown queue", client.queues.delete_queue(request).await, code, UNKNOWN);
    let request = DescribeQueueRequest { queue: queue.clone(), ..Default::default() };
    checks.refused("describe, unknown queue", client.queues.describe_queue(request).await, code, UNKNOWN);
    let request = GetQueueCountsRequest { queue };
    checks.refused("counts, unknown queue", client.messages.get_queue_counts(request).await, code, UNKNOWN);
}

async fn settings(checks: &mut Checks, client: &mut RawClient) {
    for lease_timeout_ms in [-1, 99, DAY_MS + 1, i64::MIN, i64::MAX] {
        let result = client.declare("never-made", QueueSettings { lease_timeout_ms, ..Default::default() }).await;
        let what = format!("declare, lease timeout of {lease_timeout_ms} ms");
        checks.refused(&what, result, Code::InvalidArgument, "lease_timeout_ms");
    }
    for attempts_max in [2_147_483_649, u32::MAX] {
        let result = client.declare("never-made", QueueSettings { attempts_max, ..Default::default() }).await;
        let what = format!("declare, {attempts_max} attempts");
        checks.refused(&what, result, Code::InvalidArgument, "attempts_max");
    }
    let request = DescribeQueueRequest { queue: "never-made".to_owned(), ..Default::default() };
    let described = client.queues.describe_queue(request).await;
    checks.refused("describe, queue whose declaration was rejected", described, Code::NotFound, "never-made");
    for (field, settings) in [
        ("lease_timeout", QueueSettings { lease_timeout_ms: 12_345, ..Default::default() }),
        ("attempts_max", QueueSettings { attempts_max: 7, ..Default::default() }),
    ] {
        let result = client.declare(UNTOUCHED, settings).await;
        checks.refused("declare, conflicting settings", result, Code::AlreadyExists, field);
    }
}

async fn conditions(checks: &mut Checks, client: &mut RawClient) {
    let request = DeleteQueueRequest { queue: UNTOUCHED.to_owned(), if_empty: true, ..Default::default() };
    let result = client.queues.delete_queue(request).await;
    checks.refused("delete with if_empty, queue has messages", result, Code::FailedPrecondition, "if_empty");

    client.declare("in-use", QueueSettings::default()).await.unwrap();
    client.publish(vec![message("in-use", "one", Some(3_600_000))]).await.unwrap();
    let attach = Attach { queue: "in-use".to_owned(), credit: 1, ..Default::default() };
    let mut consumer = client.attach(attach).await.unwrap();
    let delete = DeleteQueueRequest { queue: "in-use".to_owned(), if_unused: true, ..Default::default() };
    let result = client.queues.delete_queue(delete.clone()).await;
    checks.refused("delete with if_unused, queue has a consumer", result, Code::FailedPrecondition, "if_unused");
    let delete = DeleteQueueRequest { if_unused: false, ..delete };
    let deleted = client.queues.delete_queue(delete).await.unwrap().into_inner();
    checks.equal("unconditional delete", deleted.messages, 1);
    checks.refused("the stream of a deleted queue", consumer.next().await, Code::NotFound, "in-use");
}
