//! Namespace tests against a scripted node.

use std::time::Duration;

use crate::fake::{FakeNode, delivery, long_timeouts};
use dwell_client::{Client, ConsumeOptions, Error, PublishMessage, PublisherOptions, Target, Transaction};

fn client(node: &FakeNode) -> Client {
    Client::connect_with([&node.address], long_timeouts()).unwrap()
}

#[tokio::test]
async fn a_namespace_is_named_in_the_metadata_unless_it_is_default() {
    let node = FakeNode::start().await;
    let shop = client(&node).with_namespace("shop");
    shop.list_queues("").await.unwrap();
    shop.with_namespace("default").list_queues("").await.unwrap();
    let named = Some("shop".to_owned());
    let unnamed = None;
    assert_eq!(node.script.lock().namespaces, [named.clone(), named, unnamed.clone(), unnamed]);
    let refused = shop.with_namespace("a shop").list_queues("").await;
    assert!(matches!(refused, Err(Error::InvalidArgument(_))), "{refused:?}");
}

#[tokio::test]
async fn messages_of_another_namespace_are_refused() {
    let node = FakeNode::start().await;
    let default = client(&node);
    let shop = client(&node).with_namespace("shop");
    let handle = delivery(1, 1).handle.unwrap();
    let received = default.receive("q", 1, Duration::ZERO).await.unwrap();
    let errors = [
        shop.recall(Target::handle(&handle)).await.unwrap_err(),
        shop.get_message(&handle).await.unwrap_err(),
        shop.transact(Transaction::new().ack(&received[0])).await.unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.to_string(), "the message belongs to namespace `default`, not `shop`");
    }
}

#[tokio::test]
async fn streams_fail_immediately_on_a_deleted_namespace() {
    let mut node = FakeNode::start().await;
    let shop = client(&node).with_namespace("shop");
    let gone = || dwell_client::ErrorReason::NamespaceNotFound.status("gone");
    let publisher = shop.publisher(PublisherOptions::default());
    let mut confirms = Vec::new();
    for _ in 0..200 {
        confirms.push(publisher.publish(vec![PublishMessage::new("q", "body")]).await.unwrap());
    }
    let mut session = node.publish_session().await;
    session.request().await;
    session.fail(gone()).await;
    for confirm in confirms {
        assert!(confirm.await.unwrap_err().is_namespace_not_found());
    }

    let refusing = async {
        let (session, _) = node.consume_session().await;
        session.fail(gone()).await;
    };
    let (consumer, ()) = tokio::join!(shop.consume("q", ConsumeOptions::default()), refusing);
    assert!(consumer.unwrap_err().is_namespace_not_found());
}
