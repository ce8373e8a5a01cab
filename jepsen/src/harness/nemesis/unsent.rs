//! A leader stands still with deliveries that it has not sent, and these are recalled meanwhile.
//!
//! The workload cannot tell what it sends afterwards, since Dwell's client gives a silent connection up. So here a consumer waits as
//! one of generated stubs does: for ever.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{PublishMessage, QueueSettings, Selection};
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{Attach, ConsumeRequest, ConsumeResponse, consume_request, consume_response};
use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use tonic::Streaming;
use tonic::transport::Endpoint;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError, NodeId};

const QUEUE: &str = "unsent";
const MESSAGES: u32 = 32;
/// Each makes a response by itself, and is more than the consumer's window.
const BODY_BYTES: usize = 512 * 1024;
const WINDOW_BYTES: u32 = 64 * 1024;
/// What cannot be taken back: one that is half written, and one that is handed to the connection.
const ON_THE_WAY_MAX: usize = 2;
/// How long the stream is read after the leader goes on, which ends it.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Unsent {
    leader: Option<NodeId>,
    responses: Option<Streaming<ConsumeResponse>>,
}

impl Nemesis for Unsent {
    fn choose(&mut self, situation: &Situation, _random: &mut StdRng) -> Choice {
        self.leader = situation.leader;
        Choice::new("SIGSTOP of the leader, with deliveries to send", self.leader.into_iter().collect())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(()) };
            let (client, node) = (cluster.client(), cluster.node(leader)?);
            client.declare_queue(QUEUE, QueueSettings::default()).await?;
            for _ in 0..MESSAGES {
                client.publish_one(PublishMessage::new(QUEUE, vec![0; BODY_BYTES])).await?;
            }
            self.responses = attach(&node.client_address()).await;
            // Time to lease them, and to send what fits.
            tokio::time::sleep(Duration::from_millis(500)).await;
            node.pause().await.map(drop)
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(Evidence::new(false, "nobody led")) };
            let recall =
                async { cluster.client().recall_matching(Selection::all(QUEUE).revoke()).await?.finish().await };
            let recalled = recall.await.is_ok_and(|progress| progress.revised >= MESSAGES.into());
            cluster.node(leader)?.resume()?;
            let Some(responses) = self.responses.take().filter(|_| recalled) else {
                return Ok(Evidence::new(false, "nothing was leased, or not all was recalled"));
            };
            let count =
                async |shown, response: Result<ConsumeResponse, _>| match response.map(|response| response.response) {
                    Ok(Some(consume_response::Response::Deliveries(stale))) => shown + stale.deliveries.len(),
                    _ => shown,
                };
            let shown = responses.take_until(tokio::time::sleep(READ_TIMEOUT)).fold(0, count).await;
            let text = format!("n{leader} sent {shown} of {MESSAGES} messages that were recalled while it stood still");
            Ok(Evidence { violation: (shown > ON_THE_WAY_MAX).then(|| text.clone()), ..Evidence::new(true, text) })
        }
        .boxed()
    }
}

/// A consumer with credit for all, that does not read.
async fn attach(address: &str) -> Option<Streaming<ConsumeResponse>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?.initial_stream_window_size(WINDOW_BYTES);
    let attach = Attach { queue: QUEUE.into(), credit: MESSAGES, session_timeout_ms: 100, ..Attach::default() };
    let request =
        ConsumeRequest { request: Some(consume_request::Request::Attach(attach)), ..ConsumeRequest::default() };
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    Some(MessagesClient::new(endpoint.connect().await.ok()?).consume(requests).await.ok()?.into_inner())
}
