//! HTTP/2 bodies whose unread data takes about as much memory as it has bytes, however it was divided into frames.
//!
//! h2 keeps about 256 bytes for each frame that has not been read. To bound that memory, it closes a connection with
//! too many small frames, although they fit into its flow control window. A stream of acknowledgements or
//! confirmations reaches that limit whenever its reader applies backpressure.
//!
//! These bodies therefore take frames from h2 as they arrive, and open the window only when their bytes have been read.
//! hyper 1.12, on which tonic's server and channel are built, cannot separate those two steps.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use http_body::Frame;
use parking_lot::Mutex;

/// The size below which frames are copied together, and at which such a chunk is complete.
const CHUNK_BYTES: usize = 4 * 1024;

/// The body of a received request or response. Reading it opens the flow control window, which bounds its unread data.
pub(crate) struct IncomingBody(Arc<Mutex<Inbound>>);

/// A future that moves a stream's frames from h2 to its body. It ends with the data, or when the body is dropped.
pub(crate) struct Drain(Weak<Mutex<Inbound>>);

struct Inbound {
    stream: RecvStream,
    unread: Chunks,
    /// The waker of the [`Drain`], or `None` once that has ended. The body then reads from h2 itself.
    drain: Option<Waker>,
    reader: Option<Waker>,
}

/// A queue of bytes.
#[derive(Default)]
struct Chunks {
    complete: VecDeque<Bytes>,
    /// The small frames that follow `complete`.
    tail: BytesMut,
}

impl IncomingBody {
    /// Returns the body of `stream`, and the future that fills it.
    pub fn new(stream: RecvStream) -> (IncomingBody, Drain) {
        let inbound = Inbound { stream, unread: Chunks::default(), drain: Some(Waker::noop().clone()), reader: None };
        let inbound = Arc::new(Mutex::new(inbound));
        let drain = Drain(Arc::downgrade(&inbound));
        (IncomingBody(inbound), drain)
    }
}

impl http_body::Body for IncomingBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        Poll::Ready(match ready!(self.0.lock().poll_frame(context)) {
            // This reset only asks to stop reading (RFC 9113, section 8.1).
            Err(error) if error.reason() == Some(Reason::NO_ERROR) => None,
            frame => frame.transpose(),
        })
    }

    fn is_end_stream(&self) -> bool {
        let inbound = self.0.lock();
        inbound.unread.is_empty() && inbound.stream.is_end_stream()
    }
}

impl Future for Drain {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.upgrade().map_or(Poll::Ready(()), |inbound| inbound.lock().poll_drain(context))
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        if let Some(inbound) = self.0.upgrade() {
            let mut inbound = inbound.lock();
            inbound.drain = None;
            inbound.wake_reader();
        }
    }
}

impl Inbound {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            match self.stream.poll_data(context) {
                Poll::Ready(Some(Ok(data))) => self.unread.push(data),
                // h2 reports the end or the error again when the body asks.
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }

        self.drain = Some(context.waker().clone());
        if !self.unread.is_empty() {
            self.wake_reader();
        }
        Poll::Pending
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, h2::Error>> {
        let data = match self.unread.pop() {
            Some(data) => data,
            None if self.drain.is_some() => {
                self.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            None => match ready!(self.stream.poll_data(context)) {
                Some(data) => data?,
                None => return self.stream.poll_trailers(context).map_ok(|trailers| trailers.map(Frame::trailers)),
            },
        };
        self.open_window(data.len());
        Poll::Ready(Ok(Some(Frame::data(data))))
    }

    fn open_window(&mut self, bytes: usize) {
        // This fails only if h2 has closed the stream and released its capacity.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        // The other direction may go on for long, and the connection's other calls need the window.
        while let Some(data) = self.unread.pop() {
            self.open_window(data.len());
        }
        if let Some(drain) = self.drain.take() {
            drain.wake();
        }
    }
}

impl Chunks {
    fn is_empty(&self) -> bool {
        self.complete.is_empty() && self.tail.is_empty()
    }

    fn push(&mut self, data: Bytes) {
        if data.is_empty() {
            return;
        }
        if self.is_empty() || data.len() >= CHUNK_BYTES {
            self.complete_tail();
            self.complete.push_back(data);
            return;
        }

        self.tail.extend_from_slice(&data);
        if self.tail.len() >= CHUNK_BYTES {
            self.complete_tail();
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        if self.complete.is_empty() {
            self.complete_tail();
        }
        self.complete.pop_front()
    }

    fn complete_tail(&mut self) {
        if !self.tail.is_empty() {
            self.complete.push_back(std::mem::take(&mut self.tail).freeze());
        }
    }
}
