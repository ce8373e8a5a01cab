//! Ends calls in flight when the grounds for admitting them no longer hold.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

/// The revocable grounds on which a call was admitted.
pub trait Permit: Send + Sync + 'static {
    /// Fails if the permit is revoked. Called for every frame in both directions, so it must be cheap.
    fn check(&self) -> Result<(), Status>;

    /// Waits until the permit is revoked. This ends calls that are idle.
    fn revoked(&self) -> impl Future<Output = Status> + Send;
}

/// Runs a call. Once `permit` is revoked, no request frame is read, and the response ends with the permit's error.
pub async fn run<E, F: Future<Output = Result<Response<Body>, E>>>(
    permit: Option<impl Permit>,
    request: Request<Body>,
    call: impl FnOnce(Request<Body>) -> F,
) -> Result<Response<Body>, E> {
    let Some(permit) = permit.map(Arc::new) else { return call(request).await };
    let request = check_request(permit.clone(), request);
    let watched = permit.clone();
    let mut revoked = async move { watched.revoked().await }.boxed();
    let response = tokio::select! {
        biased;
        status = &mut revoked => return Ok(status.into_http()),
        response = call(request) => response?,
    };
    Ok(response.map(|body| Body::new(CheckedResponse { body: Some(body), permit, revoked })))
}

/// Makes the body of a request fail once `permit` is revoked.
pub fn check_request(permit: Arc<impl Permit>, request: Request<Body>) -> Request<Body> {
    request.map(|body| Body::new(CheckedRequest { body, permit }))
}

type Next = Option<Result<Frame<Bytes>, Status>>;

struct CheckedRequest<P> {
    body: Body,
    permit: Arc<P>,
}

impl<P: Permit> http_body::Body for CheckedRequest<P> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| self.permit.check().and(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

struct CheckedResponse<P> {
    /// `None` once the response has ended.
    body: Option<Body>,
    permit: Arc<P>,
    revoked: BoxFuture<'static, Status>,
}

impl<P: Permit> http_body::Body for CheckedResponse<P> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let status = match Pin::new(body).poll_frame(context) {
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Ready(frame) => match self.permit.check() {
                Ok(()) => return Poll::Ready(frame),
                Err(status) => status,
            },
            Poll::Pending => ready!(self.revoked.poll_unpin(context)),
        };
        self.body = None;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::BodyExt as _;

    use super::*;

    /// A permit whose timer has not fired yet, as in a process that has just been resumed.
    struct Expired;

    impl Permit for Expired {
        fn check(&self) -> Result<(), Status> {
            Err(Status::unavailable("expired"))
        }

        async fn revoked(&self) -> Status {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn buffered_frames_do_not_pass_in_either_direction() {
        let call = async |request: Request<Body>| {
            assert_eq!(request.into_body().collect().await.unwrap_err().message(), "expired");
            Ok::<_, Infallible>(Response::new(Body::new("delivery".to_owned())))
        };
        let Ok(response) = run(Some(Expired), Request::new(Body::new("publish".to_owned())), call).await;
        let response = response.into_body().collect().await.unwrap();
        assert_eq!(response.trailers().unwrap()["grpc-status"], "14");
        assert_eq!(response.to_bytes(), "");
    }
}
