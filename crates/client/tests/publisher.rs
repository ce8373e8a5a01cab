//! Publisher tests against a scripted node.

use std::time::Duration;

use crate::fake::{FakeNode, PublishSession, dead_address, long_timeouts, stored};
use dwell_client::{Client, Confirm, Error, PublishMessage, PublishOutcome, Publisher, PublisherOptions};
use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::{self, ErrorReason};
use futures::FutureExt;
use futures::future::join_all;
use tonic::{Code, Status};

const WINDOW: usize = 256;

fn publisher(node: &FakeNode) -> Publisher {
    Client::connect_with([&node.address], long_timeouts()).unwrap().publisher(PublisherOptions::default())
}

async fn submit(publisher: &Publisher, body: usize) -> Confirm {
    publisher.publish(vec![PublishMessage::new("q", body.to_string())]).await.unwrap()
}

fn sequence(request: &v1::PublishStreamRequest) -> u64 {
    request.publish.as_ref().unwrap().producer.as_ref().unwrap().sequence
}

fn producer(request: &v1::PublishStreamRequest) -> String {
    request.publish.as_ref().unwrap().producer.clone().unwrap().producer_id
}

fn bodies(request: &v1::PublishStreamRequest) -> Vec<String> {
    let body = |message: &v1::PublishMessage| message.message.as_ref().unwrap().body.clone();
    let messages = &request.publish.as_ref().unwrap().messages;
    messages.iter().map(|message| String::from_utf8(body(message).to_vec()).unwrap()).collect()
}

async fn confirm(session: &PublishSession, request: &v1::PublishStreamRequest) {
    let results = request.publish.as_ref().unwrap().messages.iter().map(|_| stored(1, false)).collect();
    confirm_with(session, request, results).await;
}

async fn confirm_with(session: &PublishSession, request: &v1::PublishStreamRequest, results: Vec<v1::PublishResult>) {
    let outcome = Some(Outcome::Confirmed(v1::PublishResponse { results }));
    session.respond(v1::PublishStreamResponse { request_id: request.request_id, outcome }).await;
}

async fn refuse(session: &PublishSession, request: &v1::PublishStreamRequest, code: Code) {
    let outcome = Some(Outcome::Refused(v1::Failure { code: code.into(), ..Default::default() }));
    session.respond(v1::PublishStreamResponse { request_id: request.request_id, outcome }).await;
}

async fn refuse_because(session: &PublishSession, request: &v1::PublishStreamRequest, reason: ErrorReason) {
    let outcome = Some(Outcome::Refused(v1::Failure::new(reason, "no")));
    session.respond(v1::PublishStreamResponse { request_id: request.request_id, outcome }).await;
}

#[tokio::test]
async fn after_a_broken_stream_everything_unconfirmed_is_sent_again_in_order_before_anything_new() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = Vec::new();
    for body in 0..5 {
        confirms.push(submit(&publisher, body).await);
    }
    let mut session = node.publish_session().await;
    let mut first = Vec::new();
    for _ in 0..5 {
        first.push(session.request().await);
    }
    confirm(&session, &first[0]).await;
    confirms.remove(0).await.unwrap();
    session.fail(Status::unavailable("the leader is gone")).await;
    confirms.push(submit(&publisher, 5).await);

    let mut session = node.publish_session().await;
    let mut second = Vec::new();
    for _ in 0..5 {
        second.push(session.request().await);
    }
    assert_eq!(second[..4], first[1..], "resent requests should keep their sequence numbers");
    assert_eq!((sequence(&second[4]), bodies(&second[4])), (6, vec!["5".to_owned()]));
    for request in &second {
        confirm(&session, request).await;
    }
    for confirm in confirms {
        confirm.await.unwrap();
    }
}

#[tokio::test]
async fn unconfirmed_requests_fail_over_when_a_node_is_killed() {
    let mut first = FakeNode::start().await;
    let mut second = FakeNode::start().await;
    let client = Client::connect_with([&first.address, &second.address], long_timeouts()).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let answer = submit(&publisher, 0).await;
    // Kill whichever node the client chose.
    let (mut killed, mut other, mut session) = tokio::select! {
        session = first.publish_session() => (first, second, session),
        session = second.publish_session() => (second, first, session),
    };
    let request = session.request().await;
    killed.kill();
    let mut session = other.publish_session().await;
    assert_eq!(session.request().await, request);
    confirm(&session, &request).await;
    answer.await.unwrap();
}

#[tokio::test]
async fn at_most_256_requests_are_unconfirmed() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = Vec::new();
    for body in 0..WINDOW {
        confirms.push(submit(&publisher, body).await);
    }
    let mut next = Box::pin(submit(&publisher, WINDOW));
    assert!((&mut next).now_or_never().is_none(), "the window should be full");
    let mut session = node.publish_session().await;
    let first = session.request().await;
    for _ in 1..WINDOW {
        session.request().await;
    }
    assert!((&mut next).now_or_never().is_none(), "only a confirm should free a slot");
    confirm(&session, &first).await;
    confirms.remove(0).await.unwrap();
    let _confirm = next.await;
    assert_eq!(sequence(&session.request().await), WINDOW as u64 + 1);
}

/// Publishes 16 requests and leaves them unconfirmed, so that the publisher batches any further messages.
async fn occupy(publisher: &Publisher, session: &mut PublishSession) -> Vec<v1::PublishStreamRequest> {
    let mut requests = Vec::new();
    for body in 0..16 {
        drop(submit(publisher, body).await);
        requests.push(session.request().await);
    }
    requests
}

#[tokio::test]
async fn unknown_queue_in_a_merged_batch_fails_only_its_own_messages() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    drop(submit(&publisher, 100).await);
    let mut session = node.publish_session().await;
    let opening = session.request().await;
    confirm(&session, &opening).await;
    let occupied = occupy(&publisher, &mut session).await;

    let submit = |queue: &'static str| publisher.submit_one(PublishMessage::new(queue, queue));
    let mut good = Vec::new();
    let mut bad = Vec::new();
    for _ in 0..100 {
        good.push(submit("good").await.unwrap());
        bad.push(submit("bad").await.unwrap());
    }
    for request in &occupied {
        confirm(&session, request).await;
    }
    let together = session.request().await;
    assert_eq!(bodies(&together).len(), 200);
    assert!(together.publish.as_ref().unwrap().producer.as_ref().unwrap().close_on_error, "nothing may overtake them");
    refuse(&session, &together, Code::NotFound).await;
    for _ in 0..200 {
        let request = session.request().await;
        assert_ne!(producer(&request), producer(&together));
        match bodies(&request).concat().as_str() {
            "good" => confirm(&session, &request).await,
            "bad" => refuse(&session, &request, Code::NotFound).await,
            several => panic!("expected one message per request, got {several}"),
        }
    }
    for answer in join_all(good).await {
        assert_eq!(answer.unwrap().len(), 1);
    }
    for answer in join_all(bad).await {
        assert!(matches!(answer, Err(Error::NotFound(_))));
    }
}

#[tokio::test]
async fn possibly_stored_batch_is_not_split_after_permission_is_revoked() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let opening = submit(&publisher, 0).await;
    let mut session = node.publish_session().await;
    let first = session.request().await;
    confirm(&session, &first).await;
    opening.await.unwrap();
    let mut confirms = Vec::new();
    for queue in ["allowed", "forbidden"] {
        confirms.push(publisher.submit_one(PublishMessage::new(queue, queue)).await.unwrap());
    }
    assert_eq!(bodies(&session.request().await), ["allowed", "forbidden"]);
    session.fail(Status::unavailable("the user's rights have changed")).await;
    let mut session = node.publish_session().await;
    let again = session.request().await;
    refuse(&session, &again, Code::PermissionDenied).await;
    let _next = submit(&publisher, 7).await;
    assert_eq!(bodies(&session.request().await), ["7"]);
    for answer in join_all(confirms).await {
        assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    }
}

#[tokio::test]
async fn unused_sequences_are_reassigned_after_a_rejection() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = Vec::new();
    for body in 0..3 {
        confirms.push(submit(&publisher, body).await);
    }
    let mut session = node.publish_session().await;
    let first = [session.request().await, session.request().await, session.request().await];
    refuse(&session, &first[0], Code::InvalidArgument).await;
    refuse(&session, &first[1], Code::FailedPrecondition).await;
    refuse(&session, &first[2], Code::FailedPrecondition).await;
    let second = [session.request().await, session.request().await];
    assert_eq!(second.each_ref().map(sequence), [1, 2]);
    assert_eq!(second.each_ref().map(producer), [producer(&first[0]), producer(&first[0])]);
    assert_eq!(second.each_ref().map(bodies), [["1"], ["2"]]);
    confirm(&session, &second[0]).await;
    confirm(&session, &second[1]).await;
    let answers = join_all(confirms).await;
    assert!(matches!(answers[0], Err(Error::InvalidArgument(_))));
    assert!(answers[1].is_ok() && answers[2].is_ok());
}

#[tokio::test]
async fn in_flight_sequences_are_never_reused() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = vec![submit(&publisher, 0).await, submit(&publisher, 1).await];
    let mut session = node.publish_session().await;
    let old = session.request().await;
    session.request().await;
    session.fail(Status::unavailable("broken")).await;
    let mut session = node.publish_session().await;
    let requests = [session.request().await, session.request().await];
    refuse(&session, &requests[0], Code::InvalidArgument).await;
    refuse(&session, &requests[1], Code::FailedPrecondition).await;
    let again = session.request().await;
    assert_eq!((sequence(&again), bodies(&again)), (1, vec!["1".to_owned()]));
    assert_ne!(producer(&again), producer(&old), "a copy of request 2 may still arrive with the old ID");
    confirm(&session, &again).await;
    confirms.remove(1).await.unwrap();
}

#[tokio::test]
async fn a_status_that_ends_the_stream_for_one_request_fails_that_request_only() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = Vec::new();
    for body in 0..3 {
        confirms.push(submit(&publisher, body).await);
    }
    let mut session = node.publish_session().await;
    for _ in 0..3 {
        session.request().await;
    }
    session.fail(Status::out_of_range("message too large")).await;
    let mut session = node.publish_session().await;
    let alone = session.request().await;
    confirm(&session, &alone).await;
    let culprit = session.request().await;
    assert_eq!(bodies(&culprit), ["1"]);
    session.fail(Status::out_of_range("message too large")).await;
    let mut session = node.publish_session().await;
    let last = session.request().await;
    refuse(&session, &last, Code::FailedPrecondition).await;
    let last = session.request().await;
    assert_eq!(bodies(&last), ["2"]);
    confirm(&session, &last).await;
    let answers = join_all(confirms).await;
    assert!(answers[0].is_ok() && answers[2].is_ok());
    assert!(matches!(answers[1], Err(Error::Server { code: Code::OutOfRange, .. })));
}

/// Responds like a leader during a rolling upgrade, which rejects the body `new` without using its sequence number.
async fn serve_during_upgrade(mut session: PublishSession, accepted: &mut Vec<String>) {
    let mut last_sequences = std::collections::HashMap::<String, u64>::new();
    while let Ok(Some(request)) = session.requests.message().await {
        let last = last_sequences.entry(producer(&request)).or_default();
        if bodies(&request).iter().any(|body| body == "new") {
            refuse_because(&session, &request, ErrorReason::UpgradeRequired).await;
        } else if sequence(&request) == *last + 1 {
            *last += 1;
            accepted.extend(bodies(&request));
            confirm(&session, &request).await;
        } else {
            refuse(&session, &request, Code::FailedPrecondition).await;
        }
    }
}

#[tokio::test]
async fn a_message_that_needs_an_upgrade_fails_alone() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mut confirms = Vec::new();
    for body in ["1", "new", "2", "new", "3"] {
        confirms.push(publisher.submit_one(PublishMessage::new("q", body)).await.unwrap());
    }
    confirms.push(submit(&publisher, 4).await);
    let session = node.publish_session().await;
    let mut accepted = Vec::new();
    let answers = tokio::select! {
        answers = join_all(confirms) => answers,
        () = serve_during_upgrade(session, &mut accepted) => panic!("the stream ended"),
    };
    assert_eq!(answers.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true, false, true, true]);
    assert!(matches!(answers[1], Err(Error::FailedPrecondition(_))));
    assert_eq!(accepted, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn an_upgrade_error_after_an_unanswered_attempt_has_an_unknown_outcome() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let answer = submit(&publisher, 0).await;
    let mut session = node.publish_session().await;
    session.request().await;
    session.fail(Status::unavailable("the leader is gone")).await;
    let mut session = node.publish_session().await;
    let request = session.request().await;
    refuse_because(&session, &request, ErrorReason::UpgradeRequired).await;
    assert!(matches!(answer.await, Err(Error::Unknown(_))));
}

#[tokio::test]
async fn errors_distinguish_sent_from_unsent_messages() {
    let options = long_timeouts().retry_deadline(Duration::from_secs(6));
    let nowhere = Client::connect_with([dead_address()], options.clone()).unwrap();
    let unsent = tokio::spawn(async move { nowhere.publish_one(PublishMessage::new("q", "body")).await });

    let mut node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], options).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let answer = submit(&publisher, 0).await;
    let mut session = node.publish_session().await;
    let given_up = session.request().await;
    assert!(matches!(answer.await, Err(Error::Timeout { .. })));
    assert!(matches!(unsent.await.unwrap(), Err(Error::Unavailable { .. })));

    // The sequence number may or may not have been consumed, so the publisher switches to a new producer ID.
    let answer = submit(&publisher, 1).await;
    let mut session = node.publish_session().await;
    let request = session.request().await;
    assert_eq!((sequence(&request), bodies(&request)), (1, vec!["1".to_owned()]));
    assert_ne!(producer(&request), producer(&given_up));
    confirm(&session, &request).await;
    answer.await.unwrap();
}

#[tokio::test]
async fn submitted_messages_are_sent_after_drop() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let answer = submit(&publisher, 0).await;
    drop(publisher);
    let mut session = node.publish_session().await;
    let request = session.request().await;
    confirm(&session, &request).await;
    answer.await.unwrap();
    assert!(session.requests.message().await.unwrap().is_none(), "the stream should end cleanly");
}

fn not_stored(outcome: v1::PublishOutcome, queue: &str) -> v1::PublishResult {
    v1::PublishResult { outcome: outcome.into(), rejected_by: queue.into(), ..Default::default() }
}

#[tokio::test]
async fn a_message_that_is_not_stored_is_an_error_unless_the_outcomes_are_asked_for() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let batch = || vec![PublishMessage::new("q", "0"), PublishMessage::new("full", "1")];
    let single = |queue: &'static str| publisher.publish(vec![PublishMessage::new(queue, queue)]);
    let rejected = single("full").await.unwrap();
    let unroutable = single("nowhere").await.unwrap();
    let partly = publisher.publish(batch()).await.unwrap();
    let mut told = publisher.publish(batch()).await.unwrap();
    let mut session = node.publish_session().await;
    let full = || not_stored(v1::PublishOutcome::Rejected, "full");
    let answers = [
        vec![full()],
        vec![not_stored(v1::PublishOutcome::Unroutable, "")],
        vec![stored(7, true), full()],
        vec![stored(7, true), full()],
    ];
    for results in answers {
        let request = session.request().await;
        confirm_with(&session, &request, results).await;
    }
    assert!(matches!(rejected.await, Err(Error::Rejected { queue, .. }) if queue == "full"));
    assert!(matches!(unroutable.await, Err(Error::Unroutable(_))));
    assert!(matches!(partly.await, Err(Error::NotAllStored { outcomes }) if outcomes[0].is_stored()));
    let outcomes = told.outcomes().await.unwrap();
    let PublishOutcome::Stored(published) = &outcomes[0] else { panic!("{outcomes:?}") };
    assert_eq!((published.handle.sequence, published.duplicate), (7, true));
    assert_eq!(outcomes[1], PublishOutcome::Rejected { queue: "full".into(), explanation: String::new() });
}

#[tokio::test]
async fn unroutable_mandatory_message_consumes_its_sequence_number() {
    let mut node = FakeNode::start().await;
    let publisher = publisher(&node);
    let mandatory = PublishMessage::new("key", "0").exchange("x").mandatory();
    let refused = publisher.publish(vec![mandatory]).await.unwrap();
    let behind = submit(&publisher, 1).await;
    let mut session = node.publish_session().await;
    let first = session.request().await;
    refuse_because(&session, &first, ErrorReason::Unroutable).await;
    let second = session.request().await;
    assert_eq!((sequence(&second), producer(&second)), (2, producer(&first)));
    confirm(&session, &second).await;
    assert!(matches!(refused.await, Err(Error::Unroutable(_))));
    behind.await.unwrap();
    let _next = submit(&publisher, 2).await;
    let third = session.request().await;
    assert_eq!((sequence(&third), producer(&third)), (3, producer(&first)));
}

#[tokio::test]
async fn only_wait_for_capacity_outlasts_the_deadline() {
    const DEADLINE: Duration = Duration::from_secs(2);
    let outcome = async |waits| {
        let mut node = FakeNode::start().await;
        let client = Client::connect_with([&node.address], long_timeouts().retry_deadline(DEADLINE)).unwrap();
        let publisher = client.publisher(PublisherOptions::default().wait_for_capacity(waits));
        let mut submitted = submit(&publisher, 0).await;
        let capacity_at = tokio::time::Instant::now() + 2 * DEADLINE;
        loop {
            let answering = async {
                let mut session = node.publish_session().await;
                let request = session.request().await;
                match tokio::time::Instant::now() < capacity_at {
                    true => refuse_because(&session, &request, ErrorReason::OutOfSpace).await,
                    false => confirm(&session, &request).await,
                }
            };
            tokio::select! {
                biased;
                outcome = &mut submitted => return outcome,
                () = answering => {}
            }
        }
    };
    let (waited, given_up) = tokio::join!(outcome(true), outcome(false));
    waited.unwrap();
    given_up.unwrap_err();
}
