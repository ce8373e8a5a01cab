//! The streams from a coordinator to the partitions.

use std::future::ready;

use dwell_proto::api::{MessageStream, Operation};
use dwell_proto::v1::ErrorReason;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::StreamMap;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use super::Coordinator;

/// One stream, or *lane*, per partition, with requests `Q` and responses `R`. A lane is opened when it is needed.
pub struct Lanes<Q, R> {
    coordinator: Coordinator,
    events: StreamMap<usize, BoxStream<'static, Result<R, Status>>>,
    /// The session limits what it sends, so the channels need no bound.
    requests: Vec<Option<mpsc::UnboundedSender<Q>>>,
}

impl<Q: Send + 'static, R: Send + 'static> Lanes<Q, R>
where
    MessageStream<Q>: Operation<Response = MessageStream<R>>,
{
    pub fn new(coordinator: Coordinator) -> Self {
        Lanes { requests: vec![None; coordinator.count()], coordinator, events: StreamMap::new() }
    }

    pub fn count(&self) -> usize {
        self.requests.len()
    }

    /// Sends a request. A failure arrives from [`Self::next`].
    pub fn send(&mut self, partition: usize, request: Q) {
        let sender = self.requests[partition].get_or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            // The end of the requests would close any consumers, so a lane that is dropped must be cancelled instead.
            let cancelled = stream::once(ready(Err(ErrorReason::Cancelled.status("the client has disconnected"))));
            let requests = MessageStream::new(UnboundedReceiverStream::new(receiver).map(Ok).chain(cancelled));
            let coordinator = self.coordinator.clone();
            // A stream also ends with the error of its last consumer, which says nothing about one that is attaching.
            let interrupted = |status: Status| ErrorReason::Unavailable.status(status.message());
            let open = async move {
                let responses: MessageStream<R> = coordinator.call(partition, requests).await?;
                Ok::<_, Status>(responses.map_err(interrupted))
            };
            let responses = stream::once(open).try_flatten();

            let end = stream::once(ready(Err(ErrorReason::Unavailable.status("the partition has closed its stream"))));
            self.events.insert(partition, responses.chain(end).boxed());
            sender
        });
        let _ = sender.send(request);
    }

    /// Returns the next response of any lane, or `None` if none is open. A lane is gone after an error. Cancel safe.
    pub async fn next(&mut self) -> Option<(usize, Result<R, Status>)> {
        let (partition, event) = self.events.next().await?;
        if event.is_err() {
            self.close(partition);
        }
        Some((partition, event))
    }

    /// Cancels a lane.
    pub fn close(&mut self, partition: usize) {
        self.events.remove(&partition);
        self.requests[partition] = None;
    }

    pub fn is_any_open(&self) -> bool {
        !self.events.is_empty()
    }
}
