//! Sends the response to one call.

use std::convert::Infallible;
use std::future::poll_fn;

use bytes::Bytes;
use h2::server::SendResponse;
use http::Response;
use http_body::Body as _;
use tonic::body::Body;

use crate::outgoing_body::send_body;

/// Sends the response of `handler`. If the call is cancelled, drops the handler or its response at once.
pub(super) async fn send(
    handler: impl Future<Output = Result<Response<Body>, Infallible>>,
    mut sender: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let Ok(response) = tokio::select! {
        biased;
        response = handler => response,
        reason = poll_fn(|context| sender.poll_reset(context)) => return Err(reason?.into()),
    };

    let (head, body) = response.into_parts();
    let is_complete = body.is_end_stream();
    let stream = sender.send_response(Response::from_parts(head, ()), is_complete)?;
    if is_complete { Ok(()) } else { send_body(body, stream).await }
}
