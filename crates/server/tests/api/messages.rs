//! Tests transactions, dead letters and deduplication.

use dwell_proto::v1;
use tonic::Code;

use crate::api::cluster::{Client, bodies_of, client_of_a_follower, lease_of, message};

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_acknowledges_and_publishes_or_does_neither() {
    let (_cluster, mut client) = client_of_a_follower().await;
    for queue in ["in", "out"] {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    client.publish(vec![message("in", "work")]).await.unwrap();
    let lease = lease_of(&client.receive("in", 1).await[0]);
    let transact = v1::TransactRequest {
        acks: vec![v1::QueueLeases { queue: "in".into(), leases: vec![lease] }],
        messages: vec![message("out", "result")],
        ..Default::default()
    };
    let results = client.messages.transact(transact.clone()).await.unwrap().into_inner().results;
    assert_eq!(results[0].handle.as_ref().unwrap().queue, "out");
    let lost = client.messages.transact(transact).await.unwrap_err();
    assert_eq!(lost.code(), Code::FailedPrecondition);
    assert_eq!(bodies_of(&client.receive("out", 10).await), [b"result"]);
    assert_eq!(client.describe("in").await.counts.unwrap(), v1::QueueCounts::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_message_arrives_as_a_dead_letter_with_its_history() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let to = v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) };
    client.declare("dead", v1::QueueSettings::default()).await;
    client.declare("q", v1::QueueSettings { dead_letter: Some(to), ..Default::default() }).await;
    client.publish(vec![message("q", "poison")]).await.unwrap();
    let leases = vec![lease_of(&client.receive("q", 1).await[0])];
    let nack =
        v1::NackRequest { queue: "q".into(), leases, reject: true, error: "no order".into(), ..Default::default() };
    assert_eq!(client.messages.nack(nack.clone()).await.unwrap().into_inner().lost, []);
    let contradiction = v1::NackRequest { delay_ms: Some(1), ..nack };
    let refused = client.messages.nack(contradiction).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::InvalidArgument, "`delay_ms` cannot be combined with `reject`")
    );

    let letters = client.receive("dead", 1).await;
    assert_eq!(bodies_of(&letters), [b"poison"]);
    let death = &letters[0].deaths[0];
    assert_eq!((&*death.queue, death.reason(), death.count), ("q", v1::DeathReason::Rejected, 1));
    let headers = &letters[0].message.as_ref().unwrap().headers;
    assert_eq!((&*death.error, &*headers["x-last-death-error"]), ("no order", "no order"));
    assert_eq!(client.describe("q").await.totals.unwrap().dead_lettered, 1);
}

async fn publish_as(
    client: &mut Client,
    sequence: u64,
    body: &'static str,
) -> Result<v1::PublishResult, tonic::Status> {
    let producer = Some(v1::ProducerSequence { producer_id: "billing".into(), sequence, ..Default::default() });
    let request = v1::PublishRequest { messages: vec![message("q", body)], producer };
    Ok(client.messages.publish(request).await?.into_inner().results.remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_producer_sequence_is_rejected_and_the_next_one_can_be_queried() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let next = async |client: &mut Client| {
        let request = v1::GetProducerRequest { producer_id: "billing".into() };
        client.messages.get_producer(request).await.unwrap().into_inner()
    };
    let unknown = next(&mut client).await;
    assert_eq!((unknown.next_sequence, unknown.last_seen_at_ms), (1, 0));

    let first = publish_as(&mut client, 1, "first").await.unwrap();
    let again = publish_as(&mut client, 1, "first").await.unwrap();
    assert_eq!((again.outcome(), again.duplicate), (v1::PublishOutcome::Stored, true), "a retry is a duplicate");
    assert_eq!(first.handle, again.handle);
    // Simulate a producer that restarts and resets its sequence number.
    let refused = publish_as(&mut client, 1, "second").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let named = refused.message().starts_with("producer `billing` already used sequence number 1 for another request");
    assert!(named, "{}", refused.message());
    let known = next(&mut client).await;
    assert_eq!((known.next_sequence, known.oldest_sequence), (2, 1));
    assert!(!publish_as(&mut client, known.next_sequence, "second").await.unwrap().duplicate);
    assert_eq!(client.describe("q").await.counts.unwrap().ready, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_dedupe_id_returns_the_original_handle() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let once = v1::PublishMessage { dedupe_id: "order-1".into(), ..message("q", "once") };
    let first = client.publish(vec![once.clone()]).await.unwrap();
    let again = client.publish(vec![once]).await.unwrap();
    assert_eq!((first[0].duplicate, again[0].duplicate), (false, true));
    assert_eq!(first[0].handle, again[0].handle);
    assert_eq!(
        (again[0].outcome(), again[0].original_state()),
        (v1::PublishOutcome::Duplicate, v1::OriginalState::Ready)
    );
    assert_eq!(client.describe("q").await.counts.unwrap().ready, 1);

    // Deduplication still applies after the original message is acknowledged. Each duplicate publish reports the state
    // of the original.
    let held = client.receive("q", 1).await;
    let once = || vec![v1::PublishMessage { dedupe_id: "order-1".into(), ..message("q", "once") }];
    assert_eq!(client.publish(once()).await.unwrap()[0].original_state(), v1::OriginalState::Leased);
    let ack = v1::AckRequest { queue: "q".into(), leases: vec![lease_of(&held[0])] };
    client.messages.ack(ack).await.unwrap();
    assert_eq!(client.publish(once()).await.unwrap()[0].original_state(), v1::OriginalState::Gone);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_with_large_headers_stay_within_the_client_size_limit() {
    const MESSAGES: usize = 100;
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let mut annotated = message("q", "small");
    annotated.message.as_mut().unwrap().headers.insert("note".into(), "x".repeat(60 * 1024));
    for _ in 0..MESSAGES / 10 {
        client.publish(vec![annotated.clone(); 10]).await.unwrap();
    }
    let mut received = 0;
    while received < MESSAGES {
        // If the response exceeded 4 MiB, this call would fail and all the messages in the response would stay leased.
        let deliveries = client.receive("q", MESSAGES as u32).await;
        assert!(!deliveries.is_empty());
        received += deliveries.len();
    }
    assert_eq!(received, MESSAGES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_connections_survive_many_receive_calls() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    for _ in 0..1000 {
        let request = v1::ReceiveRequest { queue: "q".into(), messages_max: 1, ..Default::default() };
        client.messages.receive(request).await.unwrap();
    }
}
