//! The streams from a coordinator to the partitions.

use std::future::ready;

use dwell_proto::api::MessageStream;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::{self, ErrorReason};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::StreamMap;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use crate::coordinator::Coordinator;

/// A response from a partition, or the end of its lane.
pub type Event = Result<v1::ConsumeResponse, Status>;

/// One lane per partition, which is opened when it is needed.
pub struct Lanes {
    coordinator: Coordinator,
    events: StreamMap<usize, BoxStream<'static, Event>>,
    /// The session limits what it sends, so the channels need no bound.
    requests: Vec<Option<mpsc::UnboundedSender<v1::ConsumeRequest>>>,
}

impl Lanes {
    pub fn new(coordinator: Coordinator) -> Lanes {
        Lanes { requests: vec![None; coordinator.count()], coordinator, events: StreamMap::new() }
    }

    pub fn count(&self) -> usize {
        self.requests.len()
    }

    /// Sends a request for the consumer with the number `consumer`. A failure arrives as an [`Event`].
    pub fn send(&mut self, partition: usize, consumer: u32, request: Request) {
        let sender = self.requests[partition].get_or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            // The end of the requests would close the consumers, so a lane that is dropped must be cancelled instead.
            let cancelled = stream::once(ready(Err(ErrorReason::Cancelled.status("the client has disconnected"))));
            let requests = MessageStream::new(UnboundedReceiverStream::new(receiver).map(Ok).chain(cancelled));
            let coordinator = self.coordinator.clone();
            // A stream also ends with the error of its last consumer, which says nothing about one that is attaching.
            let interrupted = |status: Status| ErrorReason::Unavailable.status(status.message());
            let open = async move {
                let responses: MessageStream<v1::ConsumeResponse> = coordinator.call(partition, requests).await?;
                Ok::<_, Status>(responses.map_err(interrupted))
            };
            let responses = stream::once(open).try_flatten();

            let end = stream::once(ready(Err(ErrorReason::Unavailable.status("the partition has closed its stream"))));
            self.events.insert(partition, responses.chain(end).boxed());
            sender
        });
        // `started` is left out, because the tokens of different partitions are not ordered.
        let _ = sender.send(v1::ConsumeRequest { request: Some(request), consumer, started: None });
    }

    /// Returns the next event of any lane, or `None` if none is open. A lane is gone after an error. Cancel safe.
    pub async fn next(&mut self) -> Option<(usize, Event)> {
        let (partition, event) = self.events.next().await?;
        if event.is_err() {
            self.events.remove(&partition);
            self.requests[partition] = None;
        }
        Some((partition, event))
    }
}
