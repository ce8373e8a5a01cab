//! Tests of searches, and of bulk operations on all queues or on handles.

use dwell_proto::v1;
use futures::TryStreamExt as _;
use tonic::{Code, Response, Status, Streaming};

use crate::api::cluster::{Client, bodies_of, client_of_a_follower, delayed, lease_of, message};

const HOUR_MS: i64 = 60 * 60 * 1000;

fn with_id(mut published: v1::PublishMessage, id: &str) -> v1::PublishMessage {
    published.message.get_or_insert_default().message_id = id.into();
    published
}

fn prefix(text: &str) -> Option<v1::Filter> {
    Some(v1::Filter { message_id_prefix: text.into(), ..Default::default() })
}

async fn last<T>(response: Result<Response<Streaming<T>>, Status>) -> T {
    response.unwrap().into_inner().try_collect::<Vec<_>>().await.unwrap().pop().unwrap()
}

/// Returns the final progress of a search of all queues, with the messages of all responses.
async fn search(client: &mut Client, text: &str) -> v1::SearchProgress {
    let request = v1::SearchMessagesRequest { filter: prefix(text), ..Default::default() };
    let stream = client.inventory.search_messages(request).await.unwrap().into_inner();
    let mut updates: Vec<_> = stream.try_collect().await.unwrap();
    let messages = updates.iter().flat_map(|it| it.messages.clone()).collect();
    v1::SearchProgress { messages, ..updates.pop().unwrap() }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_finds_and_one_call_recalls_the_matches_in_all_queues_and_states() {
    let (_cluster, mut client) = client_of_a_follower().await;
    for queue in ["a", "b"] {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    for _ in 0..3 {
        client.publish(vec![with_id(delayed("b", HOUR_MS), "c7"); 1000]).await.unwrap();
    }
    let wanted = [message("a", "leased"), message("a", "ready"), delayed("b", 2 * HOUR_MS)];
    client.publish(Vec::from(wanted.map(|it| with_id(it, "c42-x")))).await.unwrap();
    client.receive("a", 1).await;

    let found = search(&mut client, "c42").await;
    assert_eq!(
        (found.done, found.matched, found.messages.len(), found.examined, found.total),
        (true, 3, 3, 3003, 3003)
    );
    let counts = found.counts.unwrap();
    assert_eq!((counts.leased, counts.ready, counts.scheduled), (1, 1, 1));
    let many = search(&mut client, "c").await;
    assert_eq!((many.matched, many.messages.len()), (3003, 100));

    for (text, expected) in [("c42", (2, 1)), ("c7", (3000, 0))] {
        let selection = Some(v1::Selection { all_queues: true, filter: prefix(text), ..Default::default() });
        let request = v1::RecallMatchingRequest { selection };
        let progress = last(client.inventory.recall_matching(request).await).await;
        assert_eq!((progress.done, (progress.mutated, progress.leased)), (true, expected));
    }
    assert_eq!(search(&mut client, "c").await.matched, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reschedule_in_all_queues_keeps_the_order_of_a_group() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let member = |(body, hours): (&'static str, i64)| {
        let timing = delayed("q", hours * HOUR_MS).timing;
        v1::PublishMessage { group: "g".into(), timing, ..with_id(message("q", body), body) }
    };
    client.publish(Vec::from([("c3", 3), ("c2", 2), ("c1", 1)].map(member))).await.unwrap();

    let selection = Some(v1::Selection { all_queues: true, filter: prefix("c"), ..Default::default() });
    let time = Some(v1::NewTime { visible: Some(v1::new_time::Visible::DelayMs(0)), calendar: None });
    let progress = last(client.inventory.reschedule_matching(v1::RescheduleMatchingRequest { selection, time }).await);
    let v1::MutationProgress { done, matched, mutated, unchanged, .. } = progress.await;
    assert_eq!((done, matched, mutated, unchanged), (true, 3, 3, 0));
    assert_eq!(bodies_of(&client.receive("q", 3).await), [b"c1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_dead_letter_is_retried_by_id_or_by_handle() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let dead_letter = Some(v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    client.declare("dead", v1::QueueSettings::default()).await;
    client.declare("q", v1::QueueSettings { dead_letter, ..Default::default() }).await;
    client.publish(Vec::from(["a", "ab", "b"].map(|id| with_id(message("q", id), id)))).await.unwrap();
    let leases = client.receive("q", 3).await.iter().map(lease_of).collect();
    let nack = v1::NackRequest { queue: "q".into(), leases, reject: true, ..Default::default() };
    client.messages.nack(nack).await.unwrap();

    let handle = search(&mut client, "b").await.messages.remove(0).handle.unwrap();
    let request = |selection| v1::RetryMatchingRequest { selection: Some(selection) };
    let by_handle = |handle| request(v1::Selection { handles: vec![handle], ..Default::default() });
    let foreign = by_handle(v1::Handle { namespace: "shop".into(), ..handle.clone() });
    assert_eq!(client.inventory.retry_matching(foreign).await.unwrap_err().code(), Code::InvalidArgument);

    let filter = Some(v1::Filter { message_id: "a".into(), ..Default::default() });
    let by_id = request(v1::Selection { queue: "dead".into(), filter, ..Default::default() });
    for (request, expected) in [(by_id, (1, 0)), (by_handle(handle.clone()), (1, 0)), (by_handle(handle), (0, 1))] {
        let progress = last(client.inventory.retry_matching(request).await).await;
        assert_eq!((progress.mutated, progress.not_found), expected);
    }
    assert_eq!(bodies_of(&client.receive("q", 3).await), [b"a", b"b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_operation_on_one_queue_reaches_a_job_that_fails_during_its_scan() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(Vec::from(["wanted-1", "wanted-2"].map(|id| with_id(message("q", id), id)))).await.unwrap();
    let leases: Vec<_> = client.receive("q", 2).await.iter().map(lease_of).collect();
    for _ in 0..30 {
        client.publish(vec![message("q", ""); 1000]).await.unwrap();
    }

    let selection = Some(v1::Selection { queue: "q".into(), filter: prefix("wanted"), ..Default::default() });
    let mut updates = client.inventory.recall_matching(v1::RecallMatchingRequest { selection }).await.unwrap();
    updates.get_mut().message().await.unwrap();
    let nack =
        v1::NackRequest { queue: "q".into(), leases: vec![leases[0]], delay_ms: Some(HOUR_MS), ..Default::default() };
    client.messages.nack(nack).await.unwrap();

    // If the scan has outrun the nack, it has counted both jobs as leased.
    let progress = last(Ok(updates)).await;
    assert_eq!((progress.matched, progress.mutated + progress.leased), (2, 2), "{progress:?}");
    assert_eq!((progress.retries_cancelled, progress.skipped), (progress.mutated, progress.leased));
    assert_eq!(search(&mut client, "wanted").await.matched, progress.leased);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_with_two_destinations_is_changed_only_in_its_holding_queue() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let kind = v1::ExchangeKind::Fanout.into();
    let exchange =
        v1::DeclareExchangeRequest { exchange: "x".into(), kind, routes_when_due: true, ..Default::default() };
    client.exchanges.declare_exchange(exchange).await.unwrap();
    for queue in ["a", "b"] {
        client.declare(queue, v1::QueueSettings::default()).await;
        let destination = Some(v1::binding::Destination::Queue(queue.into()));
        let binding = Some(v1::Binding { exchange: "x".into(), destination, ..Default::default() });
        client.exchanges.bind(v1::BindRequest { binding }).await.unwrap();
    }
    client
        .publish(vec![v1::PublishMessage { exchange: "x".into(), ..with_id(delayed("", HOUR_MS), "m") }])
        .await
        .unwrap();

    let by = Some(v1::target::By::MessageId("m".into()));
    let target = Some(v1::Target { queue: "a".into(), by, ..Default::default() });
    let response = client.inventory.recall(v1::RecallRequest { target, producer: None }).await.unwrap().into_inner();
    let result = &response.mutated[0];
    assert_eq!((result.outcome(), result.holding_queue.as_str()), (v1::MutationOutcome::Held, "x@delayed"));

    let selection = Some(v1::Selection { queue: "a".into(), filter: prefix("m"), ..Default::default() });
    let progress = last(client.inventory.recall_matching(v1::RecallMatchingRequest { selection }).await).await;
    assert_eq!((progress.mutated, progress.skipped, progress.held), (0, 1, 1));
    assert_eq!(progress.holding_queues, ["x@delayed"]);

    let selection = Some(v1::Selection { all_queues: true, filter: prefix("m"), ..Default::default() });
    let progress = last(client.inventory.recall_matching(v1::RecallMatchingRequest { selection }).await).await;
    assert_eq!((progress.mutated, progress.skipped), (1, 0));
    assert_eq!(search(&mut client, "m").await.matched, 0);
}
