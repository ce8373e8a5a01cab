//! Request bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use dwell_pools::{Admission, Flow, Payload};
use hyper::body::Frame;
use tokio::sync::mpsc;

/// The body of a request, which must have a `Content-Length` header.
pub enum Body {
    Inline(Option<Bytes>),
    Streamed(mpsc::Receiver<Bytes>),
}

impl Body {
    /// Streams `payload`. If memory is short and the endpoint stops reading, the payload is freed and reloaded later.
    pub fn stream(flow: Flow, admission: Admission, payload: impl Payload<Error: Send> + 'static) -> Body {
        let (sender, chunks) = mpsc::channel(1);
        tokio::spawn(async move {
            tokio::select! {
                // An error leaves the body shorter than its declared length, which fails the request.
                _ = flow.transfer(admission, payload, &sender) => {}
                () = sender.closed() => {}
            }
        });
        Body::Streamed(chunks)
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match self.get_mut() {
            Body::Inline(data) => Poll::Ready(data.take()),
            Body::Streamed(chunks) => chunks.poll_recv(context),
        };
        chunk.map(|chunk| chunk.map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Inline(None))
    }
}
