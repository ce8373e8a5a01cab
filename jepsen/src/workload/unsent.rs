//! Deliveries that a leader has not sent when it is replaced, and that are recalled then.
//!
//! The rest of the workload cannot tell what it sends afterwards, since Dwell's client gives a silent connection up. So here a consumer
//! waits as one of generated stubs does: for ever.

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

/// How many are leased.
pub const MESSAGES: u32 = 32;
/// What cannot be taken back: one that is half written, and one that is handed to the connection.
pub const ON_THE_WAY_MAX: usize = 2;
const QUEUE: &str = "unsent";
/// Each makes a response by itself, and is more than the consumer's window.
const BODY_BYTES: usize = 512 * 1024;
const WINDOW_BYTES: u32 = 64 * 1024;
/// Time to lease them, and to send what fits.
const LEASE_TIME: Duration = Duration::from_millis(500);
/// How long the stream is read after the leader goes on, which ends it.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Publishes the messages.
pub async fn publish(client: &Client) -> Result<(), Error> {
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    for _ in 0..MESSAGES {
        client.publish_one(PublishMessage::new(QUEUE, vec![0; BODY_BYTES])).await?;
    }
    Ok(())
}

/// Recalls them. True if it is certain that all were.
pub async fn recall(client: &Client) -> bool {
    let recall = async { client.recall_matching(Selection::all(QUEUE).revoke()).await?.finish().await };
    recall.await.is_ok_and(|progress| progress.revised >= MESSAGES.into())
}

/// A consumer with credit for all, that does not read.
pub struct Sleeper(Streaming<ConsumeResponse>);

impl Sleeper {
    /// Attaches at this node, in this namespace. None if it does not answer.
    pub async fn attach(address: &str, namespace: &str, transport: Arc<dyn Transport>) -> Option<Sleeper> {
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
        Some(Sleeper(responses.into_inner()))
    }

    /// Reads to the end, and says how many messages it was shown.
    pub async fn wake(self) -> usize {
        let count = async |shown, response: Result<ConsumeResponse, _>| match response.map(|response| response.response)
        {
            Ok(Some(consume_response::Response::Deliveries(stale))) => shown + stale.deliveries.len(),
            _ => shown,
        };
        self.0.take_until(tokio::time::sleep(READ_TIMEOUT)).fold(0, count).await
    }
}
