//! Single messages that a publisher merges, and that are refused together: an exchange makes too much of them, or one goes nowhere.

use std::time::Duration;

use dwell_client::{
    Binding, Client, Error, ExchangeKind, ExchangeSettings, PublishMessage, PublisherOptions, QueueSettings,
};
use dwell_tests::environment::{STEADY, TestCluster};
use futures::future::{join_all, try_join_all};

const EXCHANGE: &str = "events";
const MESSAGES: usize = 1500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_travel_together_keep_their_order_when_they_are_too_much_for_one_request() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    bind(&client, 110).await;
    // Merged, the first are too many copies; the last go to one queue, and could be stored at once.
    let key = |number| if number < MESSAGES / 2 { "all" } else { "first" };
    let failed =
        publish(&client, |number| PublishMessage::new(key(number), number.to_string()).exchange(EXCHANGE)).await;
    assert_eq!(failed.len(), 0, "{failed:?}");
    assert_eq!(numbers_in_first_queue(&client).await, Vec::from_iter(0..MESSAGES));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_travel_together_keep_their_order_when_one_is_mandatory_and_goes_nowhere() {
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
async fn messages_for_several_queues_keep_their_order_when_one_of_the_queues_is_not_there() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    bind(&client, 2).await;
    let queue = |number: usize| if number % 100 == 50 { "missing" } else { ["q0", "q1"][number % 2] };
    let failed = publish(&client, |number| PublishMessage::new(queue(number), number.to_string())).await;
    assert!(failed.len() == 15 && failed.iter().all(|error| matches!(error, Error::NotFound(_))), "{failed:?}");
    let expected = Vec::from_iter((0..MESSAGES).filter(|number| queue(*number) == "q0"));
    assert_eq!(numbers_in_first_queue(&client).await, expected);
}

/// So many queues that get the key `all`; the first one gets `first`, too.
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

/// All of them without waiting. The errors.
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
