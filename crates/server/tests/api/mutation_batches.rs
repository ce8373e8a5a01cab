//! Tests of batches of recalls and reschedules.

use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use dwell_proto::v1::MutationOutcome::{Done, Recalled, Unknown};
use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::batched_result::Outcome;
use dwell_proto::v1::{self, ErrorReason, MutationOutcome};
use prost::Message as _;
use tonic::Code;

use crate::api::access::{Caller, add_user_with, nodes_with};
use crate::api::cluster::{Client, batch_of, client_with_queue, delayed};

const HOUR_MS: i64 = 60 * 60 * 1000;

fn order(id: &str) -> v1::PublishMessage {
    let message = Some(v1::Message { message_id: id.into(), ..Default::default() });
    v1::PublishMessage { message, ..delayed("q", HOUR_MS) }
}

fn numbered(sequence: u64) -> v1::ProducerSequence {
    v1::ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() }
}

fn target(queue: &str, id: &str) -> Option<v1::Target> {
    Some(v1::Target { queue: queue.into(), by: Some(v1::target::By::MessageId(id.into())), ..Default::default() })
}

fn recall(queue: &str, id: &str, producer: v1::ProducerSequence) -> Request {
    Request::Recall(v1::RecallRequest { target: target(queue, id), producer: Some(producer) })
}

/// Returns the first outcome of each request, or the reason for its error.
fn outcomes(response: v1::MutateBatchResponse) -> Vec<Result<MutationOutcome, ErrorReason>> {
    let outcome = |result: v1::BatchedResult| match result.outcome.unwrap() {
        Outcome::Response(response) => Ok(response.mutated[0].outcome()),
        Outcome::Refused(failure) => Err(failure.reason()),
    };
    response.results.into_iter().map(outcome).collect()
}

async fn send(client: &mut Client, batch: v1::MutateBatchRequest) -> Vec<Result<MutationOutcome, ErrorReason>> {
    outcomes(client.inventory.mutate_batch(batch).await.unwrap().into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_in_a_batch_has_its_own_result_and_a_retry_changes_nothing() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    client.publish(vec![order("a"), order("b")]).await.unwrap();
    let time = Some(v1::NewTime { visible: Some(v1::new_time::Visible::DelayMs(2 * HOUR_MS)), calendar: None });
    let reschedule = v1::RescheduleRequest { target: target("q", "a"), time, producer: Some(numbered(1)) };
    let forgetting = target("q", "b").map(|target| v1::Target { forget_history: true, ..target });
    let batch = batch_of([
        Request::Reschedule(reschedule),
        recall("q", "", numbered(2)),
        recall("missing", "a", numbered(3)),
        Request::Recall(v1::RecallRequest { target: forgetting, producer: Some(numbered(4)) }),
        recall("q", "a", numbered(5)),
        recall("q", "a", numbered(6)),
        recall("q", "c", numbered(7)),
    ]);
    let invalid = Err(ErrorReason::InvalidField);
    let expected = [Ok(Done), invalid, Err(ErrorReason::QueueNotFound), invalid, Ok(Done), Ok(Recalled), Ok(Unknown)];
    assert_eq!(send(&mut client, batch.clone()).await, expected);

    client.publish(vec![order("a"), order("c")]).await.unwrap();
    assert_eq!(send(&mut client, batch).await, expected);
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 3);

    let closing = v1::ProducerSequence { close_on_error: true, ..numbered(8) };
    let stopped = batch_of([recall("q", "", closing), recall("q", "a", numbered(9))]);
    assert_eq!(send(&mut client, stopped).await, [invalid, Err(ErrorReason::SequenceGap)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_full_batch_completes_the_part_that_was_lost() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    let batch = |count: usize| batch_of((1..=count as u64).map(|id| recall("q", &id.to_string(), numbered(id))));
    client.publish((1..=BATCHED_MUTATIONS_MAX).map(|id| order(&id.to_string())).collect()).await.unwrap();
    for count in [0, BATCHED_MUTATIONS_MAX + 1] {
        assert_eq!(client.inventory.mutate_batch(batch(count)).await.unwrap_err().code(), Code::InvalidArgument);
    }

    assert_eq!(send(&mut client, batch(100)).await, [Ok(Done); 100]);
    client.publish(vec![order("1")]).await.unwrap();
    for _ in 0..2 {
        assert_eq!(send(&mut client, batch(BATCHED_MUTATIONS_MAX)).await, [Ok(Done); BATCHED_MUTATIONS_MAX]);
    }
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_that_arrives_after_its_retry_or_withdrawal_has_no_effect() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    let withdrawn = Request::Recall(v1::RecallRequest { target: None, producer: Some(numbered(2)) });
    let retry = batch_of([recall("q", "a", numbered(1)), withdrawn]);
    assert_eq!(send(&mut client, retry).await, [Ok(Unknown), Err(ErrorReason::InvalidField)]);
    client.publish(vec![order("a"), order("b")]).await.unwrap();

    let delayed = batch_of([recall("q", "a", numbered(1)), recall("q", "b", numbered(2))]);
    assert_eq!(send(&mut client, delayed).await, [Ok(Unknown), Err(ErrorReason::SequenceReused)]);
    let alone = v1::RecallRequest { target: target("q", "b"), producer: Some(numbered(2)) };
    client.inventory.recall(alone).await.unwrap_err();
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 2);

    for (sequence, reason) in [(1, ErrorReason::SequenceReused), (4, ErrorReason::SequenceGap)] {
        let refused = Request::Recall(v1::RecallRequest { target: None, producer: Some(numbered(sequence)) });
        assert_eq!(send(&mut client, batch_of([refused])).await, [Err(reason)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_request_does_not_stop_its_batch_and_creates_no_producer() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes_with(None, directory.path()).await;
    let root = Caller::new(address, "root");
    add_user_with(&root, "team", false, v1::Permission { recall: "q".into(), ..Default::default() }).await;
    let declare = v1::DeclareQueueRequest { queue: "q".into(), ..Default::default() };
    root.call("/dwell.v1.Queues/DeclareQueue", declare.encode_to_vec()).await.unwrap();
    let team = Caller::new(address, "team");
    let path = "/dwell.v1.Inventory/MutateBatch";

    let denied = batch_of([recall("secret", "a", numbered(1)), recall("secret", "b", numbered(2))]);
    assert_eq!(team.call(path, denied.encode_to_vec()).await.unwrap_err().code(), Code::PermissionDenied);
    let request = v1::GetProducerRequest { producer_id: "p".into() };
    let producer = team.call("/dwell.v1.Messages/GetProducer", request.encode_to_vec()).await.unwrap();
    assert_eq!(v1::GetProducerResponse::decode(producer).unwrap().next_sequence, 1);

    let mixed = batch_of([recall("secret", "a", numbered(1)), recall("q", "a", numbered(2))]);
    let response = v1::MutateBatchResponse::decode(team.call(path, mixed.encode_to_vec()).await.unwrap()).unwrap();
    assert_eq!(outcomes(response), [Err(ErrorReason::PermissionDenied), Ok(Unknown)]);

    // Withdrawing a request needs the permission to change something.
    add_user_with(&root, "guest", false, v1::Permission::default()).await;
    let withdrawal = |sequence| {
        let request = v1::RecallRequest { target: None, producer: Some(numbered(sequence)) };
        batch_of([Request::Recall(request)]).encode_to_vec()
    };
    let guest = Caller::new(address, "guest");
    for (user, sequence, code, next) in [(team, 3, Code::InvalidArgument, 4), (guest, 1, Code::PermissionDenied, 1)] {
        assert_eq!(user.call(path, withdrawal(sequence)).await.unwrap_err().code(), code);
        let producer = user.call("/dwell.v1.Messages/GetProducer", request.encode_to_vec()).await.unwrap();
        assert_eq!(v1::GetProducerResponse::decode(producer).unwrap().next_sequence, next);
    }
}
