//! Tests a stream with as many consumers as the API allows.

use dwell_client::QueueSettings;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::{Attach, ConsumeRequest, ConsumeResponse, SettleAck, Settled};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster};
use dwell_test_support::raw::{RawClient, message, to_lease};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

const CONSUMERS: usize = 1000;
const MESSAGES: usize = 5 * CONSUMERS;

/// Returns the next response that is not a heartbeat, with its consumer's number.
async fn next(responses: &mut Streaming<ConsumeResponse>) -> (u32, Response) {
    let first = async {
        loop {
            let ConsumeResponse { consumer, response } = responses.message().await.unwrap().unwrap();
            if !matches!(response, Some(Response::Heartbeat(_))) {
                return (consumer, response.unwrap());
            }
        }
    };
    tokio::time::timeout(READY_TIMEOUT, first).await.unwrap()
}

#[tokio::test]
async fn a_thousand_consumers_on_one_stream_can_acknowledge_separately() {
    // With this limit, the node has its smallest receive windows.
    let environment = [&STEADY[..], &[("DWELL_MEMORY_LIMIT_BYTES", "536870912")]].concat();
    let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
    let mut client = RawClient::connect(&cluster.node(1).unwrap().client_address()).await.unwrap();
    cluster.client().declare_queue("q", QueueSettings::default()).await.unwrap();
    for _ in 0..MESSAGES / CONSUMERS {
        client.publish(vec![message("q", "", None); CONSUMERS]).await.unwrap();
    }

    // Yielding keeps tonic from combining requests, so that each has its own frame, as with other gRPC libraries.
    let (requests, receiver) = mpsc::channel(MESSAGES);
    let separate = ReceiverStream::new(receiver).then(|request| tokio::task::yield_now().map(move |()| request));
    let mut responses = client.messages.consume(separate.boxed()).await.unwrap().into_inner();
    let send = |consumer, request| {
        requests.try_send(ConsumeRequest { request: Some(request), consumer, started: None }).unwrap();
    };
    for consumer in 1..=CONSUMERS as u32 {
        send(consumer, Request::Attach(Attach { queue: "q".into(), credit: 5, ..Default::default() }));
    }
    let mut leases = Vec::new();
    while leases.len() < MESSAGES {
        if let (consumer, Response::Deliveries(batch)) = next(&mut responses).await {
            leases.extend(batch.deliveries.iter().map(|delivery| (consumer, to_lease(delivery))));
        }
    }

    for (consumer, lease) in leases {
        send(consumer, Request::Ack(SettleAck { leases: vec![lease], ..Default::default() }));
    }
    for _ in 0..MESSAGES {
        assert_eq!(next(&mut responses).await.1, Response::Settled(Settled::default()));
    }
}
