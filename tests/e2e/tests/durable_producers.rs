//! Tests requests that the application numbers, and `dwell cluster producer`.

use std::time::Duration;

use dwell_client::SequencedOutcome::{Mutated, Published, Refused};
use dwell_client::SequencedRequest::{Publish, Recall, Reschedule, Skip, Transact};
use dwell_client::{ErrorReason, MutationOutcome, NewTime, ProducerSequence, PublishMessage, QueueSettings, Target};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};

use crate::command_line::Shell;

fn numbered(sequence: u64) -> ProducerSequence {
    let position = sequence.to_string().into();
    ProducerSequence { producer_id: "relay".into(), sequence, position, ..Default::default() }
}

fn messages(count: usize) -> Vec<PublishMessage> {
    vec![PublishMessage::new("q", "body").message_id("a"); count]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_requests_apply_once_and_in_order_through_a_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue("q", QueueSettings::default()).await.unwrap();
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    let target = Target::message_id("q", "a");
    let later = NewTime::delay(Duration::from_secs(3600));
    let requests = [Publish(messages(1)), Reschedule(target.clone(), later), Recall(target)];
    let mut pipeline = client.pipeline();
    for (sequence, request) in (1..=90).zip(requests.into_iter().cycle()) {
        pipeline.push(numbered(sequence), request);
        if sequence == 45 {
            assert!(matches!(pipeline.next().await, Some(Ok(Published(_)))));
            leader.kill().await.unwrap();
        }
    }
    while let Some(result) = pipeline.next().await {
        match result.unwrap() {
            Published(outcomes) => assert!(outcomes[0].is_stored()),
            Mutated(it) => assert_eq!((it.mutated.len(), it.outcome()), (1, MutationOutcome::Done)),
            Refused(error) => panic!("{error}"),
        }
    }
    assert_eq!(client.producer("relay").await.unwrap().position, "90");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_producer_learns_whether_a_failed_request_used_its_number() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let shell = Shell { servers: cluster.client_addresses() };
    let send = |sequence, request| client.send_sequenced(numbered(sequence), request);
    for command in ["queue declare q --messages-max 1 --overflow reject", "queue delete q --yes"] {
        shell.run_ok(command).await;
        let outcome = send(1, Transact(messages(2))).await.unwrap();
        assert!(matches!(&outcome, Refused(error) if error.reason() == Some(ErrorReason::QueueFull)), "{outcome:?}");
    }
    let behind = client.send_sequenced(ProducerSequence { previous_position: "1".into(), ..numbered(2) }, Skip);
    assert_eq!(behind.await.unwrap_err().reason(), Some(ErrorReason::PositionMismatch));
    assert_eq!(send(2, Publish(messages(0))).await.unwrap_err().reason(), Some(ErrorReason::InvalidField));
    assert_eq!(send(1, Skip).await.unwrap_err().reason(), Some(ErrorReason::SequenceReused));
    assert!(matches!(send(2, Skip).await, Ok(Published(_))));

    assert_eq!(shell.query("cluster producer list").await[0]["position"], "2");
    shell.run_ok("cluster producer delete relay --yes").await;
    shell.run_failing("cluster producer delete relay --yes", "dwell cluster producer list").await;
    assert_eq!(client.producer("relay").await.unwrap().next_sequence, 1);
}
