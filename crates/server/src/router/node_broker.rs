//! The broker interface that a node provides to in-process protocol front ends.
//!
//! On the leader, requests and responses are passed as Rust values without serialization. Other nodes serialize each
//! request once to forward it to the leader.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::{Poll, ready};

use dwell_machine::Partition;
use dwell_partitions::Coordinator;
use dwell_proto::api::{Broker, MessageStream, Payload, ResponseFuture, Serve};
use dwell_proto::metadata::FORWARDED_FOR;
use dwell_proto::v1::ErrorReason;
use dwell_transport::{Remote, WriteGate};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyStream, StreamBody};
use prost::Message;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::broker::local::{Handler, LocalBroker};
use crate::broker::output::{Content, Encoding, HandlerOutput};
use crate::router::admit::{ActingUser, Admitted, Router, holding};
use crate::router::call::{Call, InPartition, RequestLimit};
use crate::status::unavailable;

/// A [`dwell_proto::api::Broker`] for a single client. It either executes calls locally or forwards them to the leader.
#[derive(Clone)]
pub struct NodeBroker {
    router: Arc<Router>,
    origin: Origin,
    /// The partition that the calls go to, instead of a coordinator.
    partition: Option<InPartition>,
}

/// The party for whom a broker makes its calls.
#[derive(Clone)]
enum Origin {
    Client(Remote),
    /// The node itself, with a user's permissions.
    Node(ActingUser),
    /// A call that this node has admitted, and coordinates.
    Coordinated(Arc<Call>),
}

impl<O: Handler> Serve<O> for NodeBroker {
    fn serve(&self, request: Request<O>) -> ResponseFuture<'_, O> {
        Box::pin(detached(Box::pin(self.clone().call(request))))
    }
}

impl NodeBroker {
    /// Creates the broker for a client with this address and certificate.
    pub fn new(router: Arc<Router>, client: Remote) -> NodeBroker {
        NodeBroker { router, origin: Origin::Client(client), partition: None }
    }

    /// Creates a broker through which the node itself works with the permissions of `user`, without credentials.
    pub fn acting_as(router: Arc<Router>, user: &str) -> NodeBroker {
        NodeBroker { router, origin: Origin::Node(ActingUser(user.into())), partition: None }
    }

    /// Confines the broker to one partition of the namespace that each call names.
    pub fn in_partition(self, partition: Option<Partition>) -> NodeBroker {
        NodeBroker { partition: partition.map(|partition| InPartition(partition.index as usize)), ..self }
    }

    /// Returns the coordinator of an admitted call to a namespace with `count` partitions.
    pub fn coordinator(router: &Arc<Router>, call: &Call, count: usize) -> Result<Coordinator, Status> {
        let origin = Origin::Coordinated(Arc::new(call.clone()));
        let broker = |index| -> Arc<dyn Broker> {
            Arc::new(NodeBroker { router: router.clone(), origin: origin.clone(), partition: Some(InPartition(index)) })
        };
        Ok(Coordinator::new(
            (0..count).map(broker).collect(),
            router.publish_check(call)?,
            router.stopping.drain_token(),
        ))
    }

    async fn call<O: Handler>(self, request: Request<O>) -> Result<Response<O::Response>, Status> {
        let (metadata, _, request) = request.into_parts();
        // Use a new `WriteGate` for each call. A gate can close if the server process is suspended, which fails the
        // call. If the gate were reused, the retry would fail too.
        let gate = WriteGate::default();
        let call = self.describe(O::PATH, metadata, gate.clone());
        let mut admitted = match self.origin {
            Origin::Coordinated(_) => self.router.admit_part(call).await?,
            Origin::Client(_) | Origin::Node(_) => self.router.admit(call).await?,
        };
        let permit = admitted.permit.clone();
        let slot = admitted.slot.take();
        let responses = match admitted.target.local.take() {
            Some(broker) => permit.guard(execute(broker, admitted, request)).await?,
            None if let Some(count) = admitted.target.partitions => {
                let coordinator = NodeBroker::coordinator(&self.router, &admitted.call, count)?;
                permit.guard(coordinate(coordinator, admitted, request)).await?
            }
            None => {
                let leader = self.leader(admitted);
                permit.guard(O::call(&*leader, Request::new(request))).await?.into_inner().into_messages()
            }
        };
        let responses = fenced(holding(permit.guard_responses(responses), slot), gate);
        O::Response::from_messages(responses).await.map(Response::new)
    }

    fn describe(&self, path: &'static str, metadata: MetadataMap, gate: WriteGate) -> Call {
        let mut head = http::Request::new(());
        let client = match &self.origin {
            Origin::Coordinated(call) => {
                head = call.head.clone();
                None
            }
            Origin::Client(client) => Some(client.clone()),
            Origin::Node(user) => {
                head.extensions_mut().insert(user.clone());
                Some(Remote::default())
            }
        };
        if let Some(client) = client {
            // A broker without an address is shared by a user's AMQP connections, so the gateway names one in each call.
            let address = client.address.or_else(|| metadata.get(FORWARDED_FOR)?.to_str().ok()?.parse().ok());
            *head.headers_mut() = metadata.into_headers();
            head.extensions_mut().insert(Remote { address, write_gate: gate, ..client });
        }

        *head.uri_mut() = http::Uri::from_static(path);
        if let Some(partition) = self.partition {
            head.extensions_mut().insert(partition);
        }
        Call::new(head)
    }

    /// Returns a broker that forwards this call to the leader.
    fn leader(self, admitted: Admitted) -> Arc<dyn Broker> {
        let is_metered = matches!(self.origin, Origin::Coordinated(_)) && admitted.call.returns_leases();
        let admitted = Arc::new(admitted);
        dwell_proto::api::over_grpc(Arc::new(move |request| {
            let router = self.router.clone();
            let admitted = admitted.clone();
            let (frames, open) = cancellable(MessageStream::new(BodyStream::new(request.into_body())));
            let requests = Body::new(StreamBody::new(admitted.permit.guard_requests(frames)));
            Box::pin(async move {
                let mut response = router.forward(&admitted, requests).await;
                if is_metered {
                    response = response.map(|body| router.meter_part(&admitted.call, body));
                }
                Ok(response.map(|body| Body::new(StreamBody::new(holding(BodyStream::new(body), open)))))
            })
        }))
    }
}

impl fmt::Debug for NodeBroker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("NodeBroker")
    }
}

async fn execute<O: Handler>(
    broker: Arc<LocalBroker>,
    admitted: Admitted,
    request: O,
) -> Result<MessageStream<<O::Response as Payload>::Message>, Status> {
    let context = admitted.context(&broker, Encoding::Typed, None)?;
    let (requests, open) = cancellable(limited(request.into_messages(), admitted.limit));
    let responses = match broker.execute::<O>(context, admitted.permit.guard_requests(requests)).await? {
        HandlerOutput::Plain(response) => response.into_messages(),
        HandlerOutput::Metered(contents) => MessageStream::new(contents.map(|content| unpack(content?)).try_flatten()),
    };
    Ok(holding(responses, open))
}

async fn coordinate<O: Handler>(
    coordinator: Coordinator,
    admitted: Admitted,
    request: O,
) -> Result<MessageStream<<O::Response as Payload>::Message>, Status> {
    let (requests, open) = cancellable(limited(request.into_messages(), admitted.limit));
    let request = O::from_messages(admitted.permit.guard_requests(requests)).await?;
    Ok(holding(request.coordinate(coordinator).await?.into_messages(), open))
}

fn limited<M: Message + 'static>(requests: MessageStream<M>, limit: RequestLimit) -> MessageStream<M> {
    MessageStream::new(requests.map(move |request| request.and_then(|it| limit.check(it.encoded_len()).map(|()| it))))
}

fn unpack<M: Send + 'static>(content: Content<M>) -> Result<MessageStream<M>, Status> {
    match content {
        Content::Typed(responses, reservation) => Ok(holding(stream::iter(responses).map(Ok), reservation)),
        Content::Protobuf(_) => {
            Err(ErrorReason::Internal.status("an in-process call unexpectedly returned protobuf-encoded responses"))
        }
    }
}

/// Runs an RPC in a separate task, which is aborted if this future is dropped. The RPC must make progress even when
/// this future is not polled, because it may hold a fair-queuing permit that other RPCs are waiting for.
async fn detached<T: Send + 'static>(call: BoxFuture<'static, Result<T, Status>>) -> Result<T, Status> {
    // Return the result through a channel, so that the spawned task has the same type for all operations.
    let mut task = JoinSet::new();
    let (sender, result) = oneshot::channel();
    task.spawn(async move { drop(sender.send(call.await)) }.boxed());
    result.await.unwrap_or_else(|_| Err(unavailable("the call ended without a response")))
}

/// Wraps `requests` so that the stream fails once the returned guard is dropped. Requests that were already sent can
/// still be read.
fn cancellable<T: 'static>(mut requests: MessageStream<T>) -> (MessageStream<T>, oneshot::Sender<Infallible>) {
    let (open, cancelled) = oneshot::channel();
    let mut cancelled = cancelled.fuse();
    let requests = stream::poll_fn(move |context| {
        let next = requests.poll_next_unpin(context);
        // The request stream ends both on a clean close and on a disconnect. Check for cancellation after polling to
        // tell the two apart.
        if !matches!(next, Poll::Ready(Some(_))) && cancelled.poll_unpin(context).is_ready() {
            return Poll::Ready(Some(Err(ErrorReason::Cancelled.status("the client disconnected"))));
        }
        next
    });
    (MessageStream::new(requests), open)
}

/// Checks `gate` before yielding each response, so that the node does not send stale deliveries when it resumes after a
/// process pause. Network connections perform the same check before each write.
fn fenced<T: Send + 'static>(mut responses: MessageStream<T>, gate: WriteGate) -> MessageStream<T> {
    let mut next = None;
    MessageStream::new(stream::poll_fn(move |context| {
        if next.is_none() {
            next = ready!(responses.poll_next_unpin(context));
        }
        if next.is_some() && ready!(gate.poll_allow(context)).is_err() {
            next = Some(Err(unavailable("this node was paused")));
        }
        Poll::Ready(next.take())
    }))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::task::Context;

    use tonic::Code;

    use super::*;

    fn one() -> MessageStream<u8> {
        MessageStream::new(stream::iter([Ok(1)]))
    }

    async fn first_two(messages: MessageStream<u8>) -> Vec<Result<u8, Code>> {
        messages.map_err(|status| status.code()).take(2).collect().await
    }

    #[tokio::test]
    async fn an_orderly_end_differs_from_a_cancellation() {
        let (requests, _open) = cancellable(one());
        assert_eq!(first_two(requests).await, [Ok(1)]);
        for requests in [one(), MessageStream::new(one().chain(stream::pending()))] {
            let (requests, open) = cancellable(requests);
            drop(open);
            assert_eq!(first_two(requests).await, [Ok(1), Err(Code::Cancelled)]);
        }
    }

    #[tokio::test]
    async fn a_call_makes_progress_without_being_polled_and_ends_when_it_is_dropped() {
        let (progress, mut observed) = tokio::sync::mpsc::unbounded_channel();
        let mut call = Box::pin(detached::<()>(Box::pin(async move {
            tokio::task::yield_now().await;
            progress.send(()).unwrap();
            std::future::pending().await
        })));
        assert!((&mut call).now_or_never().is_none());
        assert_eq!(observed.recv().await, Some(()));
        drop(call);
        assert_eq!(observed.recv().await, None);
    }

    #[tokio::test]
    async fn a_closed_fence_withholds_responses() {
        struct Closed;
        impl dwell_transport::WritePolicy for Closed {
            fn poll_allow(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
            }
        }
        let gate = WriteGate::default();
        assert_eq!(first_two(fenced(one(), gate.clone())).await, [Ok(1)]);
        gate.install(|| Closed);
        assert_eq!(first_two(fenced(one(), gate)).await, [Err(Code::Unavailable)]);
    }
}
