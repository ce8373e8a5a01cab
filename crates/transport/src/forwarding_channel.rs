//! The HTTP/2 client for calls whose responses are read at the pace of another client.
//!
//! It uses h2 directly, so that each response can have an [`IncomingBody`]. On tonic's channel, slow readers of small
//! responses would get the connection closed for every call on it.

#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong};
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::Body as _;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tonic::body::Body;

use crate::connection::{Connection, Transport};
use crate::incoming_body::IncomingBody;
use crate::metered_reads::{MeteredReads, ReadAllowance};
use crate::outgoing_body::{SEND_BUFFER_BYTES_MAX, send_body};

/// The number of calls that may be queued for a connection. Further callers wait.
const QUEUED_CALLS_MAX: usize = 1024;
/// The maximum size of a response's headers.
const HEADER_LIST_BYTES_MAX: u32 = 16 * 1024;
/// The amount that h2 may read before its frames are moved to their bodies.
const READ_ALLOWANCE_BYTES: usize = 64 * 1024;
/// How long a request may go on after its response has ended or was dropped. Its last messages can still be sent then.
const UPLOAD_GRACE: Duration = Duration::from_secs(1);

/// The settings of a [`ForwardingChannel`].
#[derive(Debug, Clone, Copy)]
pub struct ForwardingOptions {
    /// The timeout for each attempt to connect.
    pub connect_timeout: Duration,
    /// The interval between pings. They only prompt the server to send something; the transport must detect silence.
    pub ping_interval: Duration,
    /// The amount of unread response data per call.
    pub stream_window_bytes: u32,
    /// The amount of unread response data per connection.
    pub connection_window_bytes: u32,
}

/// A channel to one server that connects on first use and reconnects after failures. It does not enforce deadlines.
#[derive(Debug)]
pub struct ForwardingChannel {
    calls: mpsc::Sender<(Request<Body>, Reply)>,
}

type Reply = oneshot::Sender<io::Result<Response<Body>>>;

/// The task that starts a channel's calls in order.
struct Dispatcher {
    authority: Authority,
    transport: Arc<dyn Transport>,
    options: ForwardingOptions,
    open: Option<OpenConnection>,
}

/// A handle to a connection's task. Once it is dropped, the connection closes after its last call.
struct OpenConnection {
    sender: SendRequest<Bytes>,
    downloads: mpsc::Sender<Download>,
}

/// A future that receives one response. It runs in the connection's task, between reads.
type Download = BoxFuture<'static, ()>;

/// The task that sends the body of one request. h2 cancels a stream only when this task and the response are both gone.
type Upload = JoinHandle<Result<(), h2::Error>>;

impl ForwardingChannel {
    /// Creates a channel to `authority`. Must be called within a tokio runtime.
    pub fn new(authority: Authority, transport: Arc<dyn Transport>, options: ForwardingOptions) -> ForwardingChannel {
        let (calls, queued) = mpsc::channel(QUEUED_CALLS_MAX);
        tokio::spawn(Dispatcher { authority, transport, options, open: None }.run(queued));
        ForwardingChannel { calls }
    }

    /// Sends `request` and waits for the headers of its response. Dropping the future or the response cancels the
    /// call.
    ///
    /// # Errors
    /// Fails if the server cannot be reached, or if the connection or the stream ends before the response begins.
    pub async fn call(&self, request: Request<Body>) -> io::Result<Response<Body>> {
        let (reply, response) = oneshot::channel();
        self.calls.send((request, reply)).await.map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }
}

impl Dispatcher {
    async fn run(mut self, mut calls: mpsc::Receiver<(Request<Body>, Reply)>) {
        while let Some((request, reply)) = calls.recv().await {
            if reply.is_closed() {
                continue;
            }
            match self.start(request).await {
                Ok((open, response, upload)) => {
                    // If the connection has just ended, this drops the reply, which fails the call.
                    let _ = open.downloads.send(download(response, upload, reply).boxed()).await;
                }
                Err(error) => drop(reply.send(Err(error))),
            }
        }
    }

    /// Opens a stream for `request`, and spawns the task that sends its body, if it has one.
    async fn start(&mut self, request: Request<Body>) -> io::Result<(&OpenConnection, ResponseFuture, Option<Upload>)> {
        let (mut head, body) = request.into_parts();
        let mut uri = head.uri.into_parts();
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = Some(self.authority.clone());
        head.uri = Uri::from_parts(uri).map_err(io::Error::other)?;

        let open = self.connection().await?;
        let is_complete = body.is_end_stream();
        // A new handle does not have to wait until the stream of the previous call has been opened.
        let sent = open.sender.clone().send_request(Request::from_parts(head, ()), is_complete);
        let (response, stream) = sent.map_err(io::Error::other)?;

        let upload = (!is_complete).then(|| tokio::spawn(send_body(body, stream)));
        Ok((open, response, upload))
    }

    /// Returns the open connection, or a new one if that has failed or the server has asked for no more calls on it.
    async fn connection(&mut self) -> io::Result<&OpenConnection> {
        let open = match self.open.take() {
            Some(open) if open.sender.clone().ready().await.is_ok() => open,
            _ => {
                let connecting = connect(&self.authority, &*self.transport, self.options);
                tokio::time::timeout(self.options.connect_timeout, connecting).await??
            }
        };
        Ok(self.open.insert(open))
    }
}

async fn connect(
    authority: &Authority,
    transport: &dyn Transport,
    options: ForwardingOptions,
) -> io::Result<OpenConnection> {
    let allowance = ReadAllowance::new(READ_ALLOWANCE_BYTES);
    let stream = MeteredReads::new(transport.connect(authority.to_string()).await?, allowance.clone());
    let (sender, connection) = builder(options).handshake(stream).await.map_err(io::Error::other)?;

    let (downloads, started) = mpsc::channel(QUEUED_CALLS_MAX);
    tokio::spawn(run_connection(connection, allowance, started, options.ping_interval));
    Ok(OpenConnection { sender, downloads })
}

fn builder(options: ForwardingOptions) -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(options.stream_window_bytes)
        .initial_connection_window_size(options.connection_window_bytes)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .enable_push(false)
        // Frames that arrive for a cancelled call count toward this limit, and the count never decreases.
        .max_local_error_reset_streams(None)
        // The read allowance bounds the number of frames that h2 holds.
        .data_frame_budget(usize::MAX);
    builder
}

async fn run_connection(
    mut connection: h2::client::Connection<MeteredReads<Connection>>,
    allowance: ReadAllowance,
    mut started: mpsc::Receiver<Download>,
    ping_interval: Duration,
) {
    let mut pings = pin!(ping(connection.ping_pong(), ping_interval).fuse());
    let mut downloads = FuturesUnordered::new();
    let end = poll_fn(|context| {
        let _ = pings.poll_unpin(context);
        loop {
            let end = connection.poll_unpin(context);

            while let Poll::Ready(Some(download)) = started.poll_recv(context) {
                downloads.push(download);
            }
            while let Poll::Ready(Some(())) = downloads.poll_next_unpin(context) {}

            if end.is_ready() || !allowance.renew() {
                return end;
            }
        }
    })
    .await;
    if let Err(error) = end {
        tracing::debug!(%error, "a forwarding connection failed");
    }

    // Responses that arrived just before the end are still valid. Dropping the connection fails the others.
    drop(connection);
    started.close();
    while let Some(download) = started.recv().await {
        downloads.push(download);
    }
    downloads.collect::<()>().await;
}

async fn ping(pings: Option<PingPong>, interval: Duration) {
    let Some(mut pings) = pings else { return };
    loop {
        tokio::time::sleep(interval).await;
        if pings.ping(Ping::opaque()).await.is_err() {
            return;
        }
    }
}

/// Passes `response` to the caller, fills its body, and then stops `upload`.
async fn download(response: ResponseFuture, upload: Option<Upload>, mut reply: Reply) {
    let response = tokio::select! {
        biased;
        () = reply.closed() => {
            if let Some(upload) = upload {
                upload.abort();
            }
            return;
        }
        response = response => response,
    };

    match response {
        Ok(response) => {
            let (head, stream) = response.into_parts();
            let (body, drain) = IncomingBody::new(stream);
            drop(reply.send(Ok(Response::from_parts(head, Body::new(body)))));
            drain.await;
        }
        Err(error) => drop(reply.send(Err(io::Error::other(error)))),
    }

    // A server whose responses are not read may stop reading requests. The upload would then wait for the window
    // forever, and never notice that its body has failed.
    if let Some(mut upload) = upload
        && tokio::time::timeout(UPLOAD_GRACE, &mut upload).await.is_err()
    {
        upload.abort();
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was closed")
}
