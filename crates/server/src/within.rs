//! Calls from within the process: requests and answers are encoded, and nothing else is paid.
//!
//! The services cannot tell them from those of a connection. They learn who calls, whether requests were ended or the call was given up,
//! and have their [censor](dwell_transport::Censor) asked.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dwell_client::LocalServices;
use dwell_transport::{Censorship, Remote};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body::Frame;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::status::unavailable;

type Next = Option<Result<Frame<Bytes>, Status>>;

/// Services as somebody calls them who has come in at another port.
#[derive(Clone)]
pub struct Within {
    services: LocalServices,
    remote: Remote,
}

impl Within {
    /// For the calls of this one.
    pub fn new(services: LocalServices, remote: Remote) -> Within {
        Within { services, remote }
    }
}

impl Service<Request<Body>> for Within {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // Each call is a connection of its own: one that is shut does not shut the next.
        let censorship = Censorship::default();
        request.extensions_mut().insert(Remote { censorship: censorship.clone(), ..self.remote.clone() });
        let (_wanted, given_up) = oneshot::channel();
        let request = request.map(|body| Body::new(Requests { body, given_up: Some(given_up), has_ended: false }));
        // A task, which ends with the call: a service may hold what others wait for, and must go on while its caller does something else.
        let mut answering = JoinSet::new();
        answering.spawn(self.services.call(request));
        Box::pin(async move {
            let Some(Ok(Ok(response))) = answering.join_next().await else {
                return Ok(unavailable("the call has ended without an answer").into_http());
            };
            Ok(response.map(|body| Body::new(Answers { body, next: None, censorship, _wanted })))
        })
    }
}

/// They break when nobody waits for the answers any more.
struct Requests {
    body: Body,
    /// None once that has been said.
    given_up: Option<oneshot::Receiver<Infallible>>,
    has_ended: bool,
}

impl http_body::Body for Requests {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        let Requests { body, given_up, has_ended } = &mut *self;
        let Some(is_given_up) = given_up.as_mut().filter(|_| !*has_ended) else { return Poll::Ready(None) };
        let next = Pin::new(body).poll_frame(context);
        // What was sent before is read. The end is looked at first: a caller that is gone has ended its requests, too.
        if !matches!(next, Poll::Ready(Some(_))) && is_given_up.poll_unpin(context).is_ready() {
            *given_up = None;
            return Poll::Ready(Some(Err(Status::cancelled("the client is gone"))));
        }
        *has_ended = matches!(next, Poll::Ready(None));
        next
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

/// Each is let through by the censor.
struct Answers {
    body: Body,
    /// What waits for that.
    next: Option<Next>,
    censorship: Censorship,
    _wanted: oneshot::Sender<Infallible>,
}

impl http_body::Body for Answers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        if self.next.is_none() {
            self.next = Some(ready!(Pin::new(&mut self.body).poll_frame(context)));
        }
        if ready!(self.censorship.poll_allow(context)).is_err() {
            return Poll::Ready(Some(Err(unavailable("this node has stood still"))));
        }
        Poll::Ready(self.next.take().flatten())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use dwell_transport::Censor;
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;
    use tower::ServiceExt as _;

    use super::*;
    use crate::requests_end::{EndedBy, RequestsEnd};

    type Sender = mpsc::UnboundedSender<Result<Frame<Bytes>, Status>>;

    /// A call: what its requests are sent by, how its service gets them, and its answer.
    async fn call() -> (Sender, Request<Body>, Response<Body>) {
        let (arrivals, mut arrived) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |request| {
            arrivals.send(RequestsEnd::watch(request)).unwrap();
            std::future::ready(Ok(Response::new(Body::new("answer".to_owned()))))
        });
        let (sender, frames) = mpsc::unbounded_channel();
        let request = Request::new(Body::new(StreamBody::new(UnboundedReceiverStream::new(frames))));
        let response = Within::new(LocalServices::new(service), Remote::default()).oneshot(request).await.unwrap();
        (sender, arrived.recv().await.unwrap(), response)
    }

    async fn ended_by(request: Request<Body>) -> Option<EndedBy> {
        let end = request.extensions().get::<RequestsEnd>().cloned().unwrap();
        let _ = request.into_body().collect().await;
        end.by()
    }

    #[tokio::test]
    async fn a_service_can_tell_requests_that_were_ended_from_a_call_that_was_given_up() {
        let (sender, request, _response) = call().await;
        drop(sender);
        assert_eq!(ended_by(request).await, Some(EndedBy::Client));
        let (sender, request, response) = call().await;
        drop((response, sender));
        assert_eq!(ended_by(request).await, None);
        let (_sender, request, response) = call().await;
        drop(response);
        assert_eq!(ended_by(request).await, None, "it does not wait for further requests");
    }

    #[tokio::test]
    async fn a_service_goes_on_while_its_caller_does_something_else() {
        let (done, mut is_done) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |_| {
            let done = done.clone();
            async move {
                tokio::task::yield_now().await;
                done.send(()).unwrap();
                Ok(Response::new(Body::empty()))
            }
        });
        let mut calling =
            Within::new(LocalServices::new(service), Remote::default()).oneshot(Request::new(Body::empty()));
        assert!((&mut calling).now_or_never().is_none());
        is_done.recv().await.unwrap();
    }

    #[tokio::test]
    async fn what_the_censor_does_not_allow_does_not_arrive() {
        struct Shut;
        impl Censor for Shut {
            fn poll_allow(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
            }
        }
        let (_sender, request, response) = call().await;
        request.extensions().get::<Remote>().unwrap().censorship.appoint(|| Shut);
        assert_eq!(
            response.into_body().collect().await.err().map(|status| status.code()),
            Some(tonic::Code::Unavailable)
        );
        let (_sender, _request, response) = call().await;
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "answer");
    }
}
