//! Helpers that script the server side of a consume stream.

use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, Consumer, Delivery};
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use tonic::Code;

use super::{ConsumeSession, FakeNode, long_timeouts};

pub async fn respond(session: &ConsumeSession, response: Response) {
    respond_to(session, 1, response).await;
}

pub async fn respond_to(session: &ConsumeSession, consumer: u32, response: Response) {
    session.respond(v1::ConsumeResponse { response: Some(response), consumer }).await;
}

/// Notifies the client that the server has closed the consumer. `failure` is the error to report, if any.
pub async fn ended(session: &ConsumeSession, failure: Option<(Code, &str)>) {
    let failure = failure.map(|(code, message)| v1::Failure { code: code.into(), ..message.into() });
    respond(session, Response::Ended(v1::ConsumerEnded { failure })).await;
}

pub async fn attached(session: &ConsumeSession, lost: Vec<v1::Lease>) {
    let attached = v1::Attached { consumer_id: "c".into(), resumed: true, lost, ..Default::default() };
    respond(session, Response::Attached(attached)).await;
}

pub async fn deliver(session: &ConsumeSession, deliveries: Vec<v1::Delivery>) {
    respond(session, Response::Deliveries(v1::Deliveries { deliveries })).await;
}

pub async fn settled(session: &ConsumeSession, request_id: u64, lost: Vec<v1::Lease>) {
    respond(session, Response::Settled(v1::Settled { request_id, lost, refused: None })).await;
}

pub fn lease(sequence: u64, token: u64) -> v1::Lease {
    v1::Lease { sequence, token }
}

pub fn ack(request: v1::ConsumeRequest) -> v1::SettleAck {
    match request.request {
        Some(Request::Ack(ack)) => ack,
        other => panic!("not an ack: {other:?}"),
    }
}

pub fn nack(request: v1::ConsumeRequest) -> v1::SettleNack {
    match request.request {
        Some(Request::Nack(nack)) => nack,
        other => panic!("not a nack: {other:?}"),
    }
}

/// Attaches a consumer to the node. Returns the consumer and the server side of its stream.
pub async fn start(node: &mut FakeNode) -> (Consumer, ConsumeSession) {
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let options = ConsumeOptions::default().consumer_id("c").credit(10).session_timeout(Duration::from_secs(9));
    let consuming = client.consume("q", options);
    let accepting = async {
        let (session, attach) = node.consume_session().await;
        assert_eq!((attach.queue.as_str(), attach.consumer_id.as_str(), attach.credit), ("q", "c", 10));
        assert_eq!((attach.session_timeout_ms, attach.holding), (9000, vec![]));
        attached(&session, vec![]).await;
        session
    };
    let (consumer, session) = tokio::join!(consuming, accepting);
    (consumer.unwrap(), session)
}

pub async fn next(consumer: &mut Consumer) -> Delivery {
    consumer.next().await.unwrap().unwrap()
}
