//! The batching of concurrent recalls, tested against a scripted node.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use dwell_client::{
    Client, Error, ErrorReason, Mutation, PublishMessage, PublisherOptions, Selection, Target, Transaction,
};
use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::batched_result::Outcome;
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;

use crate::fake::{BatchCall, FakeNode, long_timeouts};

const RETRY_DEADLINE: Duration = Duration::from_secs(20);

async fn start() -> (FakeNode, Client, mpsc::Receiver<BatchCall>) {
    let node = FakeNode::start().await;
    let (sender, batches) = mpsc::channel(1);
    node.script.lock().batches = Some(sender);
    let client = Client::connect_with([&node.address], long_timeouts().retry_deadline(RETRY_DEADLINE)).unwrap();
    (node, client, batches)
}

/// Starts `count` recalls. The first finds the client idle, and is sent alone.
fn start_recalls(client: &Client, count: usize) -> Vec<JoinHandle<Result<Mutation, Error>>> {
    let start = |id: usize| {
        let client = client.clone();
        tokio::spawn(async move { client.recall(Target::message_id("q", id.to_string())).await })
    };
    (0..count).map(start).collect()
}

fn recalls_of(batch: v1::MutateBatchRequest) -> Vec<v1::RecallRequest> {
    let recall = |mutation: v1::BatchedMutation| match mutation.request {
        Some(Request::Recall(recall)) => recall,
        other => panic!("expected a recall: {other:?}"),
    };
    batch.mutations.into_iter().map(recall).collect()
}

/// Returns a response with a result for each element, which is the reason for its error.
fn response(reasons: &[Option<ErrorReason>]) -> v1::MutateBatchResponse {
    let result = |reason: &Option<ErrorReason>| {
        let refused = reason.map(|reason| Outcome::Refused(v1::Failure::new(reason, "refused")));
        v1::BatchedResult { outcome: refused.or(Some(Outcome::Response(v1::MutationResponse::default()))) }
    };
    v1::MutateBatchResponse { results: reasons.iter().map(result).collect() }
}

/// Checks that `batch` withdraws `numbers`. Returns the response for a user who may do that.
fn withdrawal_response(batch: v1::MutateBatchRequest, numbers: &[v1::ProducerSequence]) -> v1::MutateBatchResponse {
    let withdrawn = |number: &v1::ProducerSequence| v1::RecallRequest { target: None, producer: Some(number.clone()) };
    assert_eq!(recalls_of(batch), numbers.iter().map(withdrawn).collect::<Vec<_>>());
    response(&vec![Some(ErrorReason::InvalidField); numbers.len()])
}

/// Returns the next batch, and fails if `publish` ends first.
async fn batch_before<T: Debug>(
    publish: impl Future<Output = T>,
    batches: &mut mpsc::Receiver<BatchCall>,
) -> BatchCall {
    tokio::select! {
        result = publish => panic!("the publish did not wait: {result:?}"),
        batch = batches.recv() => batch.unwrap(),
    }
}

async fn pass_deadline() {
    tokio::time::pause();
    tokio::time::advance(RETRY_DEADLINE).await;
    tokio::time::resume();
}

#[tokio::test]
async fn concurrent_recalls_fill_batches_and_a_lone_one_is_sent_directly() {
    let (node, client, mut batches) = start().await;
    let recalls = start_recalls(&client, 1 + BATCHED_MUTATIONS_MAX + 10);

    let mut sizes = Vec::new();
    for _ in 0..2 {
        let (batch, answer) = batches.recv().await.unwrap();
        sizes.push(batch.mutations.len());
        answer.send(Ok(response(&vec![None; batch.mutations.len()]))).unwrap();
    }
    sizes.sort_unstable();
    assert_eq!(sizes, [10, BATCHED_MUTATIONS_MAX]);
    assert!(join_all(recalls).await.into_iter().all(|result| result.unwrap().is_ok()));

    client.recall(Target::message_id("q", "lone")).await.unwrap();
    assert_eq!(node.script.lock().recalls.len(), 2);
}

#[tokio::test]
async fn a_retried_batch_keeps_its_numbers_and_withdraws_cancelled_calls() {
    let (_node, client, mut batches) = start().await;
    let mut recalls = start_recalls(&client, 5);
    let (first, answer) = batches.recv().await.unwrap();
    let cancelled = recalls.remove(1);
    cancelled.abort();
    cancelled.await.unwrap_err();
    answer.send(Err(Status::unavailable("the leader changed"))).unwrap();

    let (second, answer) = batches.recv().await.unwrap();
    let mut expected = recalls_of(first);
    expected[0].target = None;
    assert_eq!(recalls_of(second), expected);
    let reasons =
        [Some(ErrorReason::InvalidField), None, Some(ErrorReason::QueueNotFound), Some(ErrorReason::SequenceGap)];
    answer.send(Ok(response(&reasons))).unwrap();

    let results: Vec<_> = join_all(recalls).await.into_iter().map(Result::unwrap).collect();
    assert!(matches!(results[..], [Ok(_), Ok(_), Err(Error::NotFound(_)), Err(Error::Unknown(_))]), "{results:?}");
}

#[tokio::test]
async fn calls_are_sent_again_if_the_server_has_lost_their_producer() {
    let (node, client, mut batches) = start().await;
    let recalls = start_recalls(&client, 3);
    let (_, answer) = batches.recv().await.unwrap();
    answer.send(Ok(response(&[Some(ErrorReason::SequenceGap); 2]))).unwrap();

    assert!(join_all(recalls).await.into_iter().all(|result| result.unwrap().is_ok()));
    assert_eq!(node.script.lock().recalls.len(), 3);
}

#[tokio::test]
async fn publishes_wait_until_the_batch_of_a_cancelled_call_is_answered() {
    let (_node, client, mut batches) = start().await;
    let publisher = client.publisher(PublisherOptions::default());
    let message = || PublishMessage::new("q", "body");
    let mut recalls = start_recalls(&client, 3);
    let (_, answer) = batches.recv().await.unwrap();
    client.transact(Transaction::new().publish(message())).await.unwrap();

    let cancelled = recalls.remove(1);
    cancelled.abort();
    cancelled.await.unwrap_err();
    // This attempt can still take effect after it has failed.
    answer.send(Err(Status::unavailable("the connection between nodes failed"))).unwrap();
    let (_, answer) = batches.recv().await.unwrap();

    let mut submission = pin!(publisher.submit_one(message()));
    assert!(submission.as_mut().now_or_never().is_none());
    answer.send(Ok(response(&[None; 2]))).unwrap();
    drop(submission.await.unwrap());
}

#[tokio::test]
async fn a_cancelled_call_of_its_own_is_withdrawn_before_later_publishes_and_mutations() {
    let (node, client, mut batches) = start().await;
    let transact = || client.transact(Transaction::new().publish(PublishMessage::new("q", "body")));
    let recall = || client.recall(Target::message_id("q", "a"));
    recall().await.unwrap();
    assert!(recall().now_or_never().is_none());

    let mut transaction = pin!(transact());
    let (batch, answer) = batch_before(&mut transaction, &mut batches).await;
    let first = node.script.lock().recalls[0].producer.clone().unwrap();
    let withdrawn = withdrawal_response(batch, &[v1::ProducerSequence { sequence: 2, ..first }]);

    // The bulk call takes a round trip, in which unfenced calls would be sent.
    let mut mutation = pin!(recall());
    tokio::select! {
        biased;
        result = &mut transaction => panic!("the transaction did not wait: {result:?}"),
        result = &mut mutation => panic!("the recall did not wait: {result:?}"),
        result = client.recall_matching(Selection::all("q")) => drop(result.unwrap()),
    }
    assert!(node.script.lock().transactions.is_empty());
    answer.send(Ok(withdrawn)).unwrap();
    transaction.await.unwrap();
    mutation.await.unwrap();
}

#[tokio::test]
async fn a_batch_that_has_timed_out_is_withdrawn_once_for_all_later_publishes() {
    let (node, client, mut batches) = start().await;
    let transact = || client.transact(Transaction::new().publish(PublishMessage::new("q", "body")));
    let mut recalls = start_recalls(&client, 3);
    let (batch, answer) = batches.recv().await.unwrap();
    recalls.remove(0).await.unwrap().unwrap();
    pass_deadline().await;
    answer.send(Err(Status::unavailable("the connection between nodes failed"))).unwrap();
    for result in join_all(recalls).await.into_iter().map(Result::unwrap) {
        assert!(matches!(result, Err(Error::Timeout { .. })), "{result:?}");
    }

    let numbers: Vec<_> = recalls_of(batch).into_iter().flat_map(|recall| recall.producer).collect();
    let mut transactions = pin!(try_join_all([transact(), transact()]));
    let (batch, answer) = batch_before(&mut transactions, &mut batches).await;
    assert!(node.script.lock().transactions.is_empty());
    answer.send(Ok(withdrawal_response(batch, &numbers))).unwrap();
    tokio::select! {
        result = transactions => drop(result.unwrap()),
        batch = batches.recv() => panic!("a second withdrawal: {batch:?}"),
    }
}

#[tokio::test]
async fn a_call_whose_retry_was_rejected_stays_in_the_fence_until_it_is_withdrawn() {
    let (node, client, mut batches) = start().await;
    let transact = || client.transact(Transaction::new().publish(PublishMessage::new("q", "body")));
    let answers = [Status::unavailable("the leader changed"), ErrorReason::PermissionDenied.status("revoked")];
    node.script.lock().recall_answers.extend(answers.map(Err));
    client.recall(Target::message_id("q", "a")).await.unwrap_err();

    let mut transaction = pin!(transact());
    let (_, answer) = batch_before(&mut transaction, &mut batches).await;
    answer.send(Ok(response(&[Some(ErrorReason::PermissionDenied)]))).unwrap();
    assert!(matches!(transaction.await, Err(Error::PermissionDenied(_))));

    let mut transaction = pin!(transact());
    let _unanswered = batch_before(&mut transaction, &mut batches).await;
    pass_deadline().await;
    assert!(matches!(transaction.await, Err(Error::Unavailable { .. })));

    let mut transaction = pin!(transact());
    let (batch, answer) = batch_before(&mut transaction, &mut batches).await;
    assert!(node.script.lock().transactions.is_empty());
    let number = node.script.lock().recalls[0].producer.clone().unwrap();
    answer.send(Ok(withdrawal_response(batch, &[number]))).unwrap();
    transaction.await.unwrap();
}

#[tokio::test]
async fn a_call_that_was_never_sent_is_not_withdrawn() {
    let (_node, client, mut batches) = start().await;
    // The client is not connected yet.
    assert!(client.recall(Target::message_id("q", "a")).now_or_never().is_none());

    tokio::select! {
        result = client.transact(Transaction::new().publish(PublishMessage::new("q", "body"))) => drop(result.unwrap()),
        batch = batches.recv() => panic!("a withdrawal: {batch:?}"),
    }
}

#[tokio::test]
async fn a_publish_that_times_out_behind_a_cancelled_call_has_no_effect() {
    let (_node, client, mut batches) = start().await;
    let mut recalls = start_recalls(&client, 2);
    let _unanswered = batches.recv().await.unwrap();
    let cancelled = recalls.remove(1);
    cancelled.abort();
    cancelled.await.unwrap_err();

    let mut transaction = pin!(client.transact(Transaction::new().publish(PublishMessage::new("q", "body"))));
    assert!(transaction.as_mut().now_or_never().is_none());
    let publisher = client.publisher(PublisherOptions::default());
    let mut submission = pin!(publisher.submit_one(PublishMessage::new("q", "body")));
    assert!(submission.as_mut().now_or_never().is_none());

    pass_deadline().await;
    assert!(matches!(transaction.await, Err(Error::Unavailable { .. })));
    // The AMQP gateway nacks a failed confirm, but closes its connection after a failed submission.
    let confirm = submission.await.unwrap();
    assert!(matches!(confirm.await, Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn the_outcome_is_unknown_if_a_retry_is_rejected_without_using_its_number() {
    let (node, client, mut batches) = start().await;
    let lost = || Status::unavailable("the leader changed");
    node.script.lock().recall_answers.extend([Err(lost()), Err(ErrorReason::Unauthenticated.status("revoked"))]);
    let recalls = start_recalls(&client, 3);

    for result in [Err(lost()), Ok(response(&[Some(ErrorReason::PermissionDenied); 2]))] {
        let (_, answer) = batches.recv().await.unwrap();
        answer.send(result).unwrap();
    }
    for result in join_all(recalls).await.into_iter().map(Result::unwrap) {
        assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
    }
}

#[tokio::test]
async fn the_outcome_of_a_transaction_is_unknown_if_its_retry_is_denied() {
    let (node, client, _batches) = start().await;
    let answers = [Status::unavailable("the leader changed"), ErrorReason::PermissionDenied.status("revoked")];
    node.script.lock().transact_answers.extend(answers);

    let result = client.transact(Transaction::new().publish(PublishMessage::new("q", "body"))).await;
    assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_response_is_too_large() {
    let (_node, client, mut batches) = start().await;
    let mut recalls = start_recalls(&client, 2);
    let (_, answer) = batches.recv().await.unwrap();
    answer.send(Err(Status::out_of_range("message length too large"))).unwrap();

    assert!(matches!(recalls.remove(1).await.unwrap(), Err(Error::Unknown(_))));
}
