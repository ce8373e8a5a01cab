//! On-demand delivery, revocation and retries, tested against a scripted node.

use std::time::Duration;

use crate::fake::consume::{attached, deliver, ended, lease, nack, next, respond, start};
use crate::fake::{ConsumeSession, FakeNode, delivery, long_timeouts};
use dwell_client::{Client, ConsumeOptions, Consumer, Error};
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::FutureExt;
use tonic::{Code, Status};

async fn accept_on_demand(node: &mut FakeNode) -> ConsumeSession {
    let (session, attach) = node.consume_session().await;
    assert!(attach.supports_demand);
    respond(&session, Response::Attached(v1::Attached { on_demand: true, ..Default::default() })).await;
    session
}

/// Attaches an on-demand consumer with a retry deadline of zero, which every outage exceeds.
async fn start_on_demand(node: &mut FakeNode, options: ConsumeOptions) -> (Consumer, ConsumeSession) {
    let client = Client::connect_with([&node.address], long_timeouts().retry_deadline(Duration::ZERO)).unwrap();
    let (consumer, session) = tokio::join!(client.consume("q", options), accept_on_demand(node));
    (consumer.unwrap(), session)
}

async fn expect_demand(session: &mut ConsumeSession) {
    assert_eq!(session.request().await.request, Some(Request::Demand(v1::Demand { count: 1 })));
}

async fn revoke(session: &ConsumeSession, leases: Vec<v1::Lease>) {
    respond(session, Response::Revoked(v1::Revoked { leases, ..Default::default() })).await;
}

#[tokio::test]
async fn a_delivery_whose_caller_stopped_waiting_is_returned_without_an_attempt() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start_on_demand(&mut node, ConsumeOptions::default()).await;
    assert!(consumer.next().now_or_never().is_none());
    expect_demand(&mut session).await;
    assert!(consumer.next().now_or_never().is_none());
    deliver(&session, vec![delivery(1, 1)]).await;
    let returned = nack(session.request().await);
    assert_eq!((returned.leases, returned.skip_attempt_count), (vec![lease(1, 1)], true));
    drop(consumer);
    assert_eq!(session.request().await.request, Some(Request::Detach(v1::DetachConsumer {})));
}

#[tokio::test]
async fn a_consumer_outlasts_the_retry_deadline_and_renews_its_demand() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start_on_demand(&mut node, ConsumeOptions::default()).await;
    let serving = async {
        expect_demand(&mut session).await;
        node.script.lock().unavailable = 1;
        session.fail(Status::unavailable("the leader is gone")).await;
        let mut session = accept_on_demand(&mut node).await;
        expect_demand(&mut session).await;
        deliver(&session, vec![delivery(2, 2)]).await;
        session
    };
    let (taken, _session) = tokio::join!(next(&mut consumer), serving);
    assert_eq!(taken.handle.sequence, 2);
}

#[tokio::test]
async fn a_lease_that_is_revoked_before_its_delivery_uses_no_demand() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start_on_demand(&mut node, ConsumeOptions::default()).await;
    let serving = async {
        expect_demand(&mut session).await;
        deliver(&session, vec![delivery(1, 1)]).await;
    };
    let (running, ()) = tokio::join!(next(&mut consumer), serving);
    assert!(consumer.next().now_or_never().is_none());
    expect_demand(&mut session).await;
    revoke(&session, vec![lease(1, 1), lease(2, 2)]).await;
    running.cancelled().await;
    assert!(consumer.next().now_or_never().is_none());
    // A repeated demand would precede the return of this delivery.
    deliver(&session, vec![delivery(3, 3)]).await;
    assert_eq!(nack(session.request().await).leases, [lease(3, 3)]);
}

#[tokio::test]
async fn a_consumer_can_opt_out_of_reconnecting_forever() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start_on_demand(&mut node, ConsumeOptions::default().reconnect_forever(false)).await;
    node.script.lock().unavailable = usize::MAX;
    session.fail(Status::unavailable("the leader is gone")).await;
    assert!(matches!(consumer.next().await, Some(Err(Error::Timeout { .. } | Error::Unavailable { .. }))));
}

#[tokio::test]
async fn entering_on_demand_mode_returns_only_the_buffer() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let running = next(&mut consumer).await;
    respond(&session, Response::FlowChanged(v1::FlowChanged { on_demand: true })).await;
    let returned = nack(session.request().await);
    assert_eq!((returned.leases, returned.skip_attempt_count), (vec![lease(2, 2)], true));
    assert!(!running.is_cancelled());
}

#[tokio::test]
async fn revocation_and_queue_deletion_cancel_handlers_and_discard_buffered_deliveries() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start(&mut node).await;
    deliver(&session, (1..=4).map(|sequence| delivery(sequence, sequence)).collect()).await;
    let first = next(&mut consumer).await;
    revoke(&session, vec![lease(1, 1), lease(2, 2), lease(3, 99)]).await;
    first.cancelled().await;
    let third = next(&mut consumer).await;
    assert_eq!((third.handle.sequence, third.is_cancelled()), (3, false));
    ended(&session, Some((Code::NotFound, "queue `q` was deleted"))).await;
    third.cancelled().await;
    assert!(matches!(consumer.next().await, Some(Err(Error::NotFound(_)))));
}

#[tokio::test]
async fn buffered_deliveries_are_withheld_until_the_session_is_resumed() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start(&mut node).await;
    deliver(&session, (1..=3).map(|sequence| delivery(sequence, sequence)).collect()).await;
    let running = next(&mut consumer).await;
    session.fail(Status::unavailable("the leader is gone")).await;
    let (session, _) = node.consume_session().await;
    assert!(consumer.next().now_or_never().is_none());
    attached(&session, vec![lease(1, 1), lease(2, 2)]).await;
    assert_eq!(next(&mut consumer).await.handle.sequence, 3);
    assert!(running.is_cancelled());
}

#[tokio::test]
async fn a_suspended_process_confirms_its_leases_before_it_starts_a_buffered_delivery() {
    let mut node = FakeNode::start().await;
    let (mut consumer, stale) = start(&mut node).await;
    deliver(&stale, vec![delivery(1, 1), delivery(2, 2)]).await;
    let running = next(&mut consumer).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    assert!(consumer.next().now_or_never().is_none());
    let (session, attach) = node.consume_session().await;
    assert_eq!(attach.holding, [lease(1, 1), lease(2, 2)]);
    assert!(consumer.next().now_or_never().is_none());
    attached(&session, vec![lease(1, 1), lease(2, 2)]).await;
    deliver(&session, vec![delivery(3, 3)]).await;
    assert_eq!(next(&mut consumer).await.handle.sequence, 3);
    assert!(running.is_cancelled());
}

#[tokio::test]
async fn a_retry_reports_the_causes_the_stack_trace_and_the_worker() {
    #[derive(Debug, thiserror::Error)]
    #[error("cannot send")]
    struct Unsent(#[source] std::io::Error);

    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let taken = client.receive("q", 1, Duration::ZERO).await.unwrap().remove(0);
    let report = dwell_client::FailureReport::from_error(&Unsent(std::io::Error::other("refused")));
    taken.retry(report.stack_trace("€".repeat(3000))).await.unwrap();
    let request = node.script.lock().returned.remove(0);
    assert_eq!((request.delay_ms, request.default_backoff), (None, true));
    assert_eq!((&*request.error, request.stack_trace.len()), ("cannot send: refused", 8190));
    assert!(request.worker.ends_with(&format!(":{}", std::process::id())));
}
