//! Tests that a deposed leader does not deliver messages that were recalled while they were in its send buffer.
//!
//! The rest of the workload cannot observe such deliveries, because the Dwell client closes unresponsive connections.
//! This module therefore uses the generated gRPC stubs directly, since they never time out.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Error, PublishMessage, QueueSettings, Selection};
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{Attach, ConsumeRequest, ConsumeResponse, consume_request, consume_response};
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use dwell_transport::{Transport, connect};
use futures::StreamExt as _;
use tonic::transport::Endpoint;
use tonic::{Request, Streaming};

/// Number of messages leased to the stalled consumer.
pub const MESSAGES: u32 = 32;
/// The maximum number of recalled messages that may still reach the consumer. One message may be partially written, and
/// another may already be buffered in the connection.
pub const IN_FLIGHT_MAX: usize = 2;
const QUEUE: &str = "unsent";
/// Body size, large enough that each message needs its own response and exceeds the consumer's flow control window.
const BODY_BYTES: usize = 512 * 1024;
const WINDOW_BYTES: u32 = 64 * 1024;
/// Time allowed for the leader to lease the messages and fill the flow control window.
const LEASE_TIME: Duration = Duration::from_millis(500);
/// Maximum time to read the stream after the old leader resumes. The node normally closes the stream sooner.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Declares the queue and publishes the test messages.
pub async fn publish(client: &Client) -> Result<(), Error> {
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    for _ in 0..MESSAGES {
        client.publish_one(PublishMessage::new(QUEUE, vec![0; BODY_BYTES])).await?;
    }
    Ok(())
}

/// Recalls the test messages. Returns true if all were definitely recalled.
pub async fn recall(client: &Client) -> bool {
    let recall = async { client.recall_matching(Selection::all(QUEUE).revoke()).await?.finish().await };
    recall.await.is_ok_and(|progress| progress.mutated >= MESSAGES.into())
}

/// A consumer that does not read its stream. Its prefetch limit is high enough to lease all test messages.
pub struct StalledConsumer(Streaming<ConsumeResponse>);

impl StalledConsumer {
    /// Connects to the node at `address` and attaches a consumer in `namespace`. Returns `None` if the call fails.
    pub async fn attach(address: &str, namespace: &str, transport: Arc<dyn Transport>) -> Option<StalledConsumer> {
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).ok()?.initial_stream_window_size(WINDOW_BYTES);
        let attach = Attach { queue: QUEUE.into(), credit: MESSAGES, session_timeout_ms: 100, ..Attach::default() };
        let request =
            ConsumeRequest { request: Some(consume_request::Request::Attach(attach)), ..ConsumeRequest::default() };
        let mut requests = Request::new(futures::stream::iter([request]).chain(futures::stream::pending()));
        if namespace != DEFAULT_NAMESPACE {
            requests.metadata_mut().insert(metadata::NAMESPACE, namespace.parse().ok()?);
        }
        let responses = MessagesClient::new(connect(&endpoint, &transport).await.ok()?).consume(requests).await.ok()?;
        tokio::time::sleep(LEASE_TIME).await;
        Some(StalledConsumer(responses.into_inner()))
    }

    /// Reads the stream to its end and returns the number of messages received.
    pub async fn wake(self) -> usize {
        let count = async |shown, response: Result<ConsumeResponse, _>| match response.map(|response| response.response)
        {
            Ok(Some(consume_response::Response::Deliveries(stale))) => shown + stale.deliveries.len(),
            _ => shown,
        };
        self.0.take_until(tokio::time::sleep(READ_TIMEOUT)).fold(0, count).await
    }
}
