//! Tests the responses with which an endpoint slows push down or refuses a message.

use super::*;

async fn until_held(client: &Client) {
    until("the queue is held back", async || {
        let Ok(queue) = client.describe_queue("hooks").await else { return false };
        let health = queue.health.unwrap();
        let is_explained = health.explanation.contains("429");
        is_explained && queue.consumers == 1 && queue.counts.unwrap().leased == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_429_holds_back_the_queue_through_an_update_and_a_failover() {
    let (cluster, client, mut endpoint) = start(3).await;
    let push = PushSettings { concurrency: 1, ..endpoint.settings() };
    client.declare_queue("hooks", pushing(push).attempts_max(1)).await.unwrap();
    let message = |index: u8| PublishMessage::new("hooks", vec![index]).message_id(index.to_string()).group("g");
    client.publish((0..6).map(message).collect()).await.unwrap();
    endpoint.next().await.answer((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "3600")]));
    until_held(&client).await;

    client.update_queue("hooks", pushing(endpoint.settings())).await.unwrap();
    until_held(&client).await;
    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    client.publish_one(message(6)).await.unwrap();
    until_held(&client).await;
    let recalled = client.recall(Target::message_id("hooks", "1")).await.unwrap();
    assert_eq!(recalled.outcome(), MutationOutcome::Done);
    assert!(endpoint.calls.is_empty());

    let push = PushSettings { retry_after_max_ms: 1000, ..endpoint.settings() };
    client.update_queue("hooks", pushing(push)).await.unwrap();
    for index in 2..7 {
        let call = endpoint.next().await;
        assert_eq!((call.body[0], call.header("dwell-attempt")), (index, "1"));
    }
    until_settled(&client, "hooks", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn one_request_tests_the_endpoint_after_a_hold_and_a_new_url_ends_it() {
    let (_cluster, client, mut endpoint) = start(1).await;
    client.declare_queue("hooks", pushing(endpoint.settings()).attempts_max(1)).await.unwrap();
    client.publish((0..20).map(|_| PublishMessage::new("hooks", "a")).collect()).await.unwrap();
    let mut started = Vec::new();
    for _ in 0..16 {
        started.push(endpoint.next().await);
    }
    for call in started {
        call.answer(StatusCode::TOO_MANY_REQUESTS);
    }
    endpoint.next().await.answer((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "Fri, 31 Dec 9999 00:00:00 GMT")]));
    until_held(&client).await;
    assert_eq!(client.queue_counts("hooks").await.unwrap().ready, 3);

    let mut other = Endpoint::start().await;
    client.update_queue("hooks", pushing(other.settings())).await.unwrap();
    for _ in 0..3 {
        assert_eq!(other.next().await.header("dwell-attempt"), "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_410_fails_only_its_message_and_for_good() {
    let (_cluster, client, mut endpoint) = start(1).await;
    client.declare_queue("hooks", pushing(endpoint.settings())).await.unwrap();
    let message = |body: &'static str| PublishMessage::new("hooks", body).message_id(body).group("g");
    client.publish(vec![message("gone"), message("next")]).await.unwrap();
    endpoint.next().await.answer((StatusCode::GONE, "unsubscribed"));
    assert_eq!(endpoint.next().await.body, "next");
    until_settled(&client, "hooks", 1).await;
    let events = client.history("hooks", "gone").await.unwrap().events;
    assert!(events.iter().any(|event| event.error == "HTTP 410: unsubscribed"), "{events:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_new_query_takes_over_a_hung_request_and_ends_a_hold() {
    let (_cluster, client, mut endpoint) = start(1).await;
    let base = endpoint.settings();
    let with_key = |key: u8| pushing(PushSettings { url: format!("{}?key={key}", base.url), ..base.clone() });
    client.declare_queue("hooks", with_key(1)).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "a")).await.unwrap();
    let _hung = endpoint.next().await;

    client.update_queue("hooks", with_key(2)).await.unwrap();
    let call = endpoint.next().await;
    assert_eq!((call.head.uri.query(), call.header("dwell-attempt")), (Some("key=2"), "1"));
    call.answer((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "3600")]));
    until_held(&client).await;

    client.update_queue("hooks", with_key(3)).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "b")).await.unwrap();
    assert_eq!(endpoint.next().await.head.uri.query(), Some("key=3"));
}
