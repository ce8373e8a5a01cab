//! Sends the body of an HTTP/2 request or response.

use std::future::poll_fn;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tonic::Code;
use tonic::body::Body;

/// The amount of a body that may wait to be written before the body is polled again.
pub(crate) const SEND_BUFFER_BYTES_MAX: usize = 400 * 1024;

/// Sends `body` as flow control allows, until it ends or the peer resets the stream. A failed body resets the stream.
pub(crate) async fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = tokio::select! {
            biased;
            reason = poll_fn(|context| stream.poll_reset(context)) => return Err(reason?.into()),
            frame = body.frame() => frame,
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(status)) => {
                tracing::debug!(%status, "a body failed");
                let is_cancelled = status.code() == Code::Cancelled;
                stream.send_reset(if is_cancelled { Reason::CANCEL } else { Reason::INTERNAL_ERROR });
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
