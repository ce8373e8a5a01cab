//! Consumer tests against a scripted node.

use std::time::Duration;

use crate::fake::consume::{ack, attached, deliver, ended, lease, nack, next, respond_to, settled, start};
use crate::fake::{ConsumeSession, FakeNode, delivery, long_timeouts};
use dwell_client::{Client, ConsumeOptions, Consumer, Delivery, Error};
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::FutureExt;
use futures::future::join_all;
use tonic::{Code, Status};

#[tokio::test]
async fn reattach_reports_held_leases_and_skips_duplicates() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start(&mut node).await;
    deliver(&session, (1..=4).map(|sequence| delivery(sequence, sequence)).collect()).await;
    let taken = next(&mut consumer).await;
    assert_eq!((taken.handle.sequence, &taken.message.body[..]), (1, &b"1"[..]));
    drop(next(&mut consumer).await);
    session.fail(Status::unavailable("the leader is gone")).await;

    let (mut session, attach) = node.consume_session().await;
    assert_eq!(attach.consumer_id, "c");
    assert_eq!(attach.holding, [lease(1, 1), lease(2, 2), lease(3, 3), lease(4, 4)]);
    attached(&session, vec![lease(4, 4)]).await;
    // The dropped delivery is nacked, even if a nack was already sent on the old stream.
    let nack = nack(session.request().await);
    assert_eq!(nack.leases, [lease(2, 2)]);
    settled(&session, nack.request_id, vec![]).await;
    // Message 3 is resent under a lease that the consumer already holds. Message 2 is redelivered after the nack, and
    // message 1 is redelivered after a lease timeout.
    deliver(&session, vec![delivery(3, 3), delivery(2, 8), delivery(1, 9)]).await;
    // This round trip guarantees that the deliveries above have arrived.
    let answering = async {
        match session.request().await.request {
            Some(Request::Extend(extend)) => settled(&session, extend.request_id, extend.leases).await,
            other => panic!("{other:?}"),
        }
    };
    let (extended, ()) = tokio::join!(taken.extend(Duration::ZERO), answering);
    assert!(matches!(extended, Err(Error::LeaseLost)));
    let mut deliveries = Vec::new();
    for _ in 0..3 {
        deliveries.push(next(&mut consumer).await);
    }
    let leases: Vec<_> = deliveries.iter().map(|delivery| (delivery.handle.sequence, delivery.token)).collect();
    assert_eq!(leases, [(3, 3), (2, 8), (1, 9)]);
    assert!(consumer.next().now_or_never().is_none(), "the lost lease 4 should not be yielded");
}

#[tokio::test]
async fn pending_acknowledgements_are_batched() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, (1..=10).map(|sequence| delivery(sequence, 7)).collect()).await;
    let mut deliveries = Vec::new();
    for _ in 0..10 {
        deliveries.push(next(&mut consumer).await);
    }
    let acking = join_all(deliveries.iter().map(Delivery::ack));
    let answering = async {
        let mut count = 0;
        let mut requests = 0;
        while count < 10 {
            let ack = ack(session.request().await);
            count += ack.leases.len();
            requests += 1;
            let lost = ack.leases.iter().filter(|lease| lease.sequence == 5).copied().collect();
            settled(&session, ack.request_id, lost).await;
        }
        requests
    };
    let (results, requests) = tokio::join!(acking, answering);
    assert!(requests <= 2, "{requests} requests");
    for (index, result) in results.into_iter().enumerate() {
        assert_eq!(matches!(result, Err(Error::LeaseLost)), index == 4);
        assert_eq!(result.is_ok(), index != 4);
    }
}

#[tokio::test]
async fn an_acknowledgement_is_sent_even_if_its_task_has_no_cooperative_budget() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let first = next(&mut consumer).await;
    let second = next(&mut consumer).await;
    for _ in 0..=u8::MAX {
        let _ = tokio::task::coop::consume_budget().now_or_never();
    }
    let mut acking = Box::pin(first.ack());
    assert!(acking.as_mut().now_or_never().is_none());
    // The second ack would arrive first if the first one needed another poll.
    tokio::spawn(async move { second.ack().await });
    assert_eq!(ack(session.request().await).leases[0], lease(1, 1));
}

#[tokio::test]
async fn nacks_and_extensions_carry_their_durations() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let first = next(&mut consumer).await;
    let second = next(&mut consumer).await;
    let answering = async {
        match session.request().await.request {
            Some(Request::Extend(extend)) => {
                assert_eq!((extend.lease_timeout_ms, extend.leases), (2000, vec![lease(1, 1)]));
                settled(&session, extend.request_id, vec![]).await;
            }
            other => panic!("{other:?}"),
        }
        match session.request().await.request {
            Some(Request::Nack(nack)) => {
                assert_eq!((nack.delay_ms, nack.leases), (Some(1500), vec![lease(2, 2)]));
                settled(&session, nack.request_id, vec![]).await;
            }
            other => panic!("{other:?}"),
        }
        session
    };
    let settling = async {
        first.extend(Duration::from_secs(2)).await.unwrap();
        second.nack(Some(Duration::from_millis(1500))).await.unwrap();
    };
    let (_, session) = tokio::join!(settling, answering);
    session.fail(Status::unavailable("broken")).await;
    let (_session, attach) = node.consume_session().await;
    assert_eq!(attach.holding, [lease(1, 1)], "an extended lease is held, a returned one is not");
}

#[tokio::test]
async fn an_acknowledgement_in_flight_when_the_stream_broke_is_sent_again() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1)]).await;
    let taken = next(&mut consumer).await;
    let answering = async {
        assert_eq!(ack(session.request().await).leases, [lease(1, 1)]);
        session.fail(Status::unavailable("broken")).await;
        let (mut session, attach) = node.consume_session().await;
        assert_eq!(attach.holding, [lease(1, 1)]);
        attached(&session, vec![]).await;
        let again = ack(session.request().await);
        assert_eq!(again.leases, [lease(1, 1)]);
        settled(&session, again.request_id, vec![]).await;
        session
    };
    let (result, _session) = tokio::join!(taken.ack(), answering);
    result.unwrap();
}

#[tokio::test]
async fn a_lease_that_is_gone_after_its_acknowledgement_was_lost_is_in_doubt() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let sent = next(&mut consumer).await;
    let unsent = next(&mut consumer).await;
    let answering = async {
        ack(session.request().await);
        session.fail(Status::unavailable("broken")).await;
        let (session, attach) = node.consume_session().await;
        attached(&session, attach.holding).await;
        session
    };
    let (result, mut session) = tokio::join!(sent.ack(), answering);
    assert!(matches!(result, Err(Error::Unknown(_))));
    let answering = async {
        let ack = ack(session.request().await);
        settled(&session, ack.request_id, ack.leases).await;
    };
    let (result, ()) = tokio::join!(unsent.ack(), answering);
    assert!(matches!(result, Err(Error::LeaseLost)));
}

#[tokio::test]
async fn displaced_consumer_yields_an_error_and_ends() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1)]).await;
    let running = next(&mut consumer).await;
    ended(&session, Some((Code::Aborted, "another stream attached"))).await;
    running.cancelled().await;
    assert!(matches!(consumer.next().await, Some(Err(Error::Displaced))));
    assert!(consumer.next().await.is_none());
}

#[tokio::test]
async fn every_attach_request_has_a_higher_epoch_even_if_the_last_was_not_answered() {
    let mut node = FakeNode::start().await;
    let (_consumer, session) = start(&mut node).await;
    session.fail(Status::unavailable("the leader is gone")).await;
    let (session, unanswered) = node.consume_session().await;
    session.fail(Status::unavailable("the leader is gone")).await;
    let (_session, retry) = node.consume_session().await;
    assert_eq!((unanswered.epoch, retry.epoch, retry.instance_id), (2, 3, unanswered.instance_id));
}

#[tokio::test]
async fn opening_a_consumer_reports_an_unknown_queue() {
    let mut node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let refusing = async {
        let (session, _) = node.consume_session().await;
        ended(&session, Some((Code::NotFound, "queue `q` does not exist"))).await;
        session
    };
    let (result, _session) = tokio::join!(client.consume("q", ConsumeOptions::default()), refusing);
    assert!(matches!(result, Err(Error::NotFound(_))));
}

#[tokio::test]
async fn closing_finishes_acknowledgements_first_and_waits_for_the_server() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let taken = next(&mut consumer).await;
    let mut acking = Box::pin(taken.ack());
    assert!((&mut acking).now_or_never().is_none());
    let mut closing = Box::pin(consumer.close());
    assert!((&mut closing).now_or_never().is_none());
    let ack = ack(session.request().await);
    settled(&session, ack.request_id, vec![]).await;
    acking.await.unwrap();
    assert_eq!(session.request().await.request, Some(Request::Close(v1::CloseConsumer {})));
    assert!((&mut closing).now_or_never().is_none(), "close should wait for the server");
    ended(&session, None).await;
    closing.await.unwrap();
}

#[tokio::test]
async fn a_delivery_can_be_acknowledged_after_its_consumer_is_dropped() {
    let mut node = FakeNode::start().await;
    let (mut consumer, session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1)]).await;
    let taken = next(&mut consumer).await;
    drop(consumer);
    taken.ack().await.unwrap();
    assert_eq!(node.script.lock().acknowledged, [vec![lease(1, 1)]]);
}

#[tokio::test]
async fn dropping_the_last_consumer_detaches_and_closes_the_stream() {
    let mut node = FakeNode::start().await;
    let (consumer, mut session) = start(&mut node).await;
    drop(consumer);
    assert_eq!(session.request().await.request, Some(Request::Detach(v1::DetachConsumer {})));
    assert!(session.requests.message().await.unwrap().is_none());
}

#[tokio::test]
async fn a_delivery_that_is_dropped_unsettled_is_requeued_and_a_settled_one_is_not() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2), delivery(3, 3)]).await;
    let first = next(&mut consumer).await;
    let second = next(&mut consumer).await;
    let answering = async {
        let ack = ack(session.request().await);
        settled(&session, ack.request_id, vec![]).await;
    };
    let (result, ()) = tokio::join!(first.ack(), answering);
    result.unwrap();
    drop(first);
    drop(second);
    let returned = nack(session.request().await);
    assert_eq!((returned.leases, returned.delay_ms, returned.reject), (vec![lease(2, 2)], None, false));
}

#[tokio::test]
async fn panicking_task_nacks_before_detaching() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1), delivery(2, 2)]).await;
    let task = tokio::spawn(async move {
        let delivery = next(&mut consumer).await;
        panic!("poisoned by {}", delivery.handle.sequence);
    });
    assert!(task.await.unwrap_err().is_panic());
    // The consumer's background task may have sent the same nack, so allow duplicates.
    let mut returned = nack(session.request().await);
    loop {
        assert_eq!(returned.leases, [lease(1, 1)]);
        let next = session.request().await;
        if next.request == Some(Request::Detach(v1::DetachConsumer {})) {
            break;
        }
        returned = nack(next);
    }
}

#[tokio::test]
async fn each_request_reports_started_deliveries() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(8, 21), delivery(9, 22), delivery(10, 23)]).await;
    let first = next(&mut consumer).await;
    let _second = next(&mut consumer).await;
    let answering = async {
        let request = session.request().await;
        assert_eq!(request.started, Some(22), "buffered deliveries should not count as started");
        settled(&session, ack(request).request_id, vec![]).await;
    };
    let (result, ()) = tokio::join!(first.ack(), answering);
    result.unwrap();
}

#[tokio::test]
async fn a_credit_decrease_precedes_later_acks() {
    let mut node = FakeNode::start().await;
    let (mut consumer, mut session) = start(&mut node).await;
    deliver(&session, vec![delivery(1, 1)]).await;
    let taken = next(&mut consumer).await;
    assert!(matches!(consumer.set_credit(11).await, Err(Error::InvalidArgument(_))), "the credit limit is 10");
    consumer.set_credit(0).await.unwrap();
    let answering = async {
        let credit = v1::SetCredit { credit: 1, pause: true, cancel: false, extra_credit: 0 };
        assert_eq!(session.request().await.request, Some(Request::Credit(credit)));
        let request_id = ack(session.request().await).request_id;
        settled(&session, request_id, vec![]).await;
    };
    let (result, ()) = tokio::join!(taken.ack(), answering);
    result.unwrap();
}

/// Starts two consumers on the same client, and returns them with the server side of their shared stream.
async fn start_two(node: &mut FakeNode) -> (Consumer, Consumer, ConsumeSession) {
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let mut consumers = Vec::new();
    let (first, mut session) = {
        let accepting = async {
            let (session, _) = node.consume_session().await;
            attached(&session, vec![]).await;
            session
        };
        tokio::join!(client.consume("q", ConsumeOptions::default()), accepting)
    };
    consumers.push(first.unwrap());
    let accepting = async {
        let (number, attach) = session.attach().await;
        assert_eq!((number, attach.queue.as_str()), (2, "r"));
        let attached = v1::Attached { consumer_id: attach.consumer_id, ..Default::default() };
        respond_to(&session, 2, Response::Attached(attached)).await;
    };
    let (second, ()) = tokio::join!(client.consume("r", ConsumeOptions::default()), accepting);
    (consumers.remove(0), second.unwrap(), session)
}

#[tokio::test]
async fn shared_stream_routes_deliveries_to_each_consumer() {
    let mut node = FakeNode::start().await;
    let (mut first, mut second, mut session) = start_two(&mut node).await;
    let deliveries = v1::Deliveries { deliveries: vec![delivery(7, 1)] };
    respond_to(&session, 2, Response::Deliveries(deliveries)).await;
    deliver(&session, vec![delivery(8, 1)]).await;
    // Keep the delivery, because dropping it would send a nack on the same stream.
    let kept = next(&mut second).await;
    assert_eq!(kept.handle.sequence, 7);
    let taken = next(&mut first).await;
    assert_eq!(taken.handle.sequence, 8);
    let answering = async {
        let request = session.request().await;
        assert_eq!(request.consumer, 1);
        settled(&session, ack(request).request_id, vec![]).await;
    };
    let (acked, ()) = tokio::join!(taken.ack(), answering);
    acked.unwrap();
}

#[tokio::test]
async fn the_end_of_one_consumer_leaves_the_others_on_the_stream() {
    let mut node = FakeNode::start().await;
    let (mut first, mut second, mut session) = start_two(&mut node).await;
    ended(&session, Some((Code::NotFound, "queue `q` was deleted"))).await;
    assert!(matches!(first.next().await, Some(Err(Error::NotFound(_)))));
    let deliveries = v1::Deliveries { deliveries: vec![delivery(7, 1)] };
    respond_to(&session, 2, Response::Deliveries(deliveries)).await;
    let taken = next(&mut second).await;
    drop(taken);
    drop(second);
    // The client detaches explicitly, because other consumers could keep the stream open.
    while let Ok(Some(request)) = session.requests.message().await {
        assert_eq!(request.consumer, 2, "the first consumer has ended");
    }
}

#[tokio::test]
async fn after_a_broken_stream_all_its_consumers_attach_to_another_one() {
    let mut node = FakeNode::start().await;
    let (mut first, mut second, session) = start_two(&mut node).await;
    session.fail(Status::unavailable("the leader is gone")).await;
    let (mut session, one) = node.consume_session().await;
    let (_, other) = session.attach().await;
    let mut queues = [one.queue, other.queue];
    for (number, queue) in (1..).zip(&queues) {
        let sequence = if queue == "q" { 1 } else { 2 };
        respond_to(&session, number, Response::Attached(v1::Attached::default())).await;
        let deliveries = v1::Deliveries { deliveries: vec![delivery(sequence, 1)] };
        respond_to(&session, number, Response::Deliveries(deliveries)).await;
    }
    queues.sort();
    assert_eq!(queues, ["q", "r"]);
    assert_eq!(next(&mut first).await.handle.sequence, 1);
    assert_eq!(next(&mut second).await.handle.sequence, 2);
}

#[tokio::test]
async fn consumer_reattaches_when_another_consumers_failure_ends_the_stream() {
    let mut node = FakeNode::start().await;
    let (mut first, mut second, session) = start_two(&mut node).await;
    let reason = "queue `q` was deleted";
    ended(&session, Some((Code::NotFound, reason))).await;
    session.fail(Status::not_found(reason)).await;
    assert!(matches!(first.next().await, Some(Err(Error::NotFound(_)))));
    let (session, attach) = node.consume_session().await;
    assert_eq!(attach.queue, "r", "the second consumer should reattach");
    attached(&session, vec![]).await;
    deliver(&session, vec![delivery(7, 1)]).await;
    assert_eq!(next(&mut second).await.handle.sequence, 7);
}
