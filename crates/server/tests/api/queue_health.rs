//! Tests the order of unhealthy queues, and the list of consumers.

use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::{self, QueueStatus};
use futures::{StreamExt as _, stream};

use crate::api::cluster::{client_with_queue, lease_of, message};
use crate::api::consume::response;

#[tokio::test(flavor = "multi_thread")]
async fn unhealthy_queues_come_first_across_pages() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    client.declare("a", v1::QueueSettings::default()).await;
    client.declare("b:1", v1::QueueSettings { paused: true, ..Default::default() }).await;
    client.publish(vec![message("q", "job")]).await.unwrap();
    let leases = vec![lease_of(&client.receive("q", 1).await[0])];
    client
        .messages
        .nack(v1::NackRequest { queue: "q".into(), leases, reject: true, ..Default::default() })
        .await
        .unwrap();

    let mut page_token = String::new();
    for expected in [("q", QueueStatus::Failing), ("b:1", QueueStatus::Paused), ("a", QueueStatus::Healthy)] {
        let request = v1::ListQueuesRequest { page_size: 1, page_token, unhealthy_first: true, ..Default::default() };
        let page = client.queues.list_queues(request).await.unwrap().into_inner();
        assert_eq!((&*page.queues[0].name, page.queues[0].health.as_ref().unwrap().status()), expected);
        page_token = page.next_page_token;
    }
    assert_eq!(page_token, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_cannot_hide_the_address_of_its_connection() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "job")]).await.unwrap();
    let [queue, worker, client_address] = ["q", "host:7", "192.0.2.1:9"].map(String::from);
    let attach = v1::Attach { queue, credit: 5, worker, client_address, ..Default::default() };
    let request = v1::ConsumeRequest { request: Some(Request::Attach(attach)), ..Default::default() };
    let mut responses = client.messages.consume(stream::iter([request]).chain(stream::pending())).await.unwrap();
    response(responses.get_mut()).await;

    let request = v1::ListConsumersRequest { queue: "q".into(), ..Default::default() };
    let consumer = client.queues.list_consumers(request).await.unwrap().into_inner().consumers.remove(0);
    assert_eq!((&*consumer.worker, consumer.leases, consumer.credit), ("host:7", 1, 5));
    assert!(consumer.address.starts_with("192.0.2.1:9 via 127.0.0.1:"), "{consumer:?}");
}
