//! Sends the response to one call.

use std::convert::Infallible;
use std::future::poll_fn;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::Response;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tonic::body::Body;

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

async fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = tokio::select! {
            biased;
            reason = poll_fn(|context| stream.poll_reset(context)) => return Err(reason?.into()),
            frame = body.frame() => frame,
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(status)) => {
                tracing::debug!(%status, "a response failed");
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return stream.send_data(Bytes::new(), true),
        };

        let data = match frame.into_data() {
            Ok(data) => data,
            Err(trailers) => return stream.send_trailers(trailers.into_trailers().unwrap_or_default()),
        };
        if !data.is_empty() {
            wait_for_room(&mut stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Waits until the peer's window and the send buffer have room. h2 would buffer any amount of data without this.
async fn wait_for_room(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}
