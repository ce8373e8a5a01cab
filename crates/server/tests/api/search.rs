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
async fn one_dead_letter_is_redriven_by_id_or_by_handle() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let dead_letter = Some(v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    client.declare("dead", v1::QueueSettings::default()).await;
    client.declare("q", v1::QueueSettings { dead_letter, ..Default::default() }).await;
    client.publish(Vec::from(["a", "ab", "b"].map(|id| with_id(message("q", id), id)))).await.unwrap();
    let leases = client.receive("q", 3).await.iter().map(lease_of).collect();
    let nack = v1::NackRequest { queue: "q".into(), leases, reject: true, ..Default::default() };
    client.messages.nack(nack).await.unwrap();

    let handle = search(&mut client, "b").await.messages.remove(0).handle.unwrap();
    let request = |selection| v1::RedriveMatchingRequest { selection: Some(selection), ..Default::default() };
    let by_handle = |handle| request(v1::Selection { handles: vec![handle], ..Default::default() });
    let foreign = by_handle(v1::Handle { namespace: "shop".into(), ..handle.clone() });
    assert_eq!(client.inventory.redrive_matching(foreign).await.unwrap_err().code(), Code::InvalidArgument);

    let filter = Some(v1::Filter { message_id: "a".into(), ..Default::default() });
    let by_id = request(v1::Selection { queue: "dead".into(), filter, ..Default::default() });
    for (request, expected) in [(by_id, (1, 0)), (by_handle(handle.clone()), (1, 0)), (by_handle(handle), (0, 1))] {
        let progress = last(client.inventory.redrive_matching(request).await).await;
        assert_eq!((progress.mutated, progress.not_found), expected);
    }
    assert_eq!(bodies_of(&client.receive("q", 3).await), [b"a", b"b"]);
}
