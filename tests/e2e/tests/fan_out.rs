//! Tests for publish batches that are rejected because they fan out to too many queues or contain an unroutable
//! message.

use std::time::Duration;

use dwell_client::{
    Binding, Client, Error, ExchangeKind, ExchangeSettings, PublishMessage, PublisherOptions, QueueSettings,
};
use dwell_test_support::environment::{STEADY, TestCluster};
use futures::future::{join_all, try_join_all};

const EXCHANGE: &str = "events";
const MESSAGES: usize = 1500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_batch_keeps_its_order() {
    let cluster = TestCluster::start_nodes(1, &STEADY).await.unwrap();
    let client = cluster.client();
    bind(&client, 110).await;
    // The first half of the messages exceeds the fan-out limit when sent as one batch. The second half is routed to a
    // single queue, so it could be stored immediately and overtake the first half.
    let key = |number| if number < MESSAGES / 2 { "all" } else { "first" };
    let failed =
        publish(&client, |number| PublishMessage::new(key(number), number.to_string()).exchange(EXCHANGE)).await;
    assert_eq!(failed.len(), 0, "{failed:?}");
    assert_eq!(numbers_in_first_queue(&client).await, Vec::from_iter(0..MESSAGES));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_with_an_unroutable_mandatory_message_keeps_its_order() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    bind(&client, 1).await;
    let is_lost = |number: usize| number % 100 == 50;
    let key = |number| if is_lost(number) { "nobody" } else { "all" };
    let failed =
        publish(&client, |number| PublishMessage::new(key(number), number.to_string()).exchange(EXCHANGE).mandatory())
            .await;
    assert!(failed.len() == 15 && failed.iter().all(|error| matches!(error, Error::Unroutable(_))), "{failed:?}");
    assert_eq!(numbers_in_first_queue(&client).await, Vec::from_iter((0..MESSAGES).filter(|number| !is_lost(*number))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_with_a_missing_queue_keeps_its_order() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    bind(&client, 2).await;
    let queue = |number: usize| if number % 100 == 50 { "missing" } else { ["q0", "q1"][number % 2] };
    let failed = publish(&client, |number| PublishMessage::new(queue(number), number.to_string())).await;
    assert!(failed.len() == 15 && failed.iter().all(|error| matches!(error, Error::NotFound(_))), "{failed:?}");
    let expected = Vec::from_iter((0..MESSAGES).filter(|number| queue(*number) == "q0"));
    assert_eq!(numbers_in_first_queue(&client).await, expected);
}

/// Declares `queues` queues and binds them with the key `all`. The first queue is also bound with the key `first`.
async fn bind(client: &Client, queues: usize) {
    client.declare_exchange(EXCHANGE, ExchangeSettings::new(ExchangeKind::Direct)).await.unwrap();
    let bound = (0..queues).map(async |number| {
        let queue = format!("q{number}");
        client.declare_queue(&queue, QueueSettings::default()).await?;
        client.bind(Binding::to_queue(EXCHANGE, &queue).routing_key("all")).await
    });
    try_join_all(bound).await.unwrap();
    client.bind(Binding::to_queue(EXCHANGE, "q0").routing_key("first")).await.unwrap();
}

/// Sends all messages before waiting for any confirmation, and returns the errors.
async fn publish(client: &Client, message: impl Fn(usize) -> PublishMessage) -> Vec<Error> {
    let publisher = client.publisher(PublisherOptions::default());
    let mut confirms = Vec::new();
    for number in 0..MESSAGES {
        confirms.push(publisher.submit_one(message(number)).await.unwrap());
    }
    join_all(confirms).await.into_iter().filter_map(Result::err).collect()
}

async fn numbers_in_first_queue(client: &Client) -> Vec<usize> {
    let mut numbers = Vec::new();
    loop {
        let deliveries = client.receive("q0", 1000, Duration::ZERO).await.unwrap();
        if deliveries.is_empty() {
            return numbers;
        }
        numbers.extend(
            deliveries.iter().map(|delivery| str::from_utf8(&delivery.message.body).unwrap().parse::<usize>().unwrap()),
        );
    }
}
