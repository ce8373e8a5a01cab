use std::convert::Infallible;
use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, SendStream};
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio::sync::{mpsc, oneshot};
use tonic::Code;
use tonic::body::Body;

use super::{ServerLimits, serve_service};
use crate::connection::Connection;

const WINDOW_BYTES: usize = 64 * 1024;
const LIMITS: ServerLimits = ServerLimits {
    stream_window_bytes: WINDOW_BYTES as u32,
    connection_window_bytes: WINDOW_BYTES as u32,
    frame_bytes_max: 16 * 1024,
    streams_max: None,
    cancelled_calls_max: 100,
};

/// A call as its handler sees it.
struct Handled {
    body: Body,
    response: oneshot::Sender<Body>,
}

/// A client's connection to a server whose calls the test handles.
struct Fixture {
    client: SendRequest<Bytes>,
    calls: mpsc::Receiver<Handled>,
    shutdown: oneshot::Sender<()>,
    server: tokio::task::JoinHandle<()>,
}

impl Fixture {
    async fn start() -> Fixture {
        let (handled, calls) = mpsc::channel(1);
        let service = tower::service_fn(move |request: Request<Body>| {
            let handled = handled.clone();
            async move {
                let (response, body) = oneshot::channel();
                handled.send(Handled { body: request.into_body(), response }).await.unwrap();
                Ok::<_, Infallible>(Response::new(body.await.unwrap_or_default()))
            }
        });
        let (near, far) = tokio::io::duplex(16 * WINDOW_BYTES);
        let incoming = stream::iter([Ok(Connection::new(far))]).chain(stream::pending()).boxed();
        let (shutdown, stop) = oneshot::channel();
        let server = tokio::spawn(serve_service(incoming, service, LIMITS, stop.map(drop)));

        let (client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        Fixture { client, calls, shutdown, server }
    }

    async fn call(&mut self) -> (SendStream<Bytes>, ResponseFuture, Handled) {
        let request = Request::post("http://node/call").body(()).unwrap();
        let (response, stream) = self.client.clone().ready().await.unwrap().send_request(request, false).unwrap();
        (stream, response, self.calls.recv().await.unwrap())
    }
}

/// Waits until no task can make progress. The clock must be paused.
async fn idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_window_full_of_tiny_frames_waits_for_the_handler() {
    let mut fixture = Fixture::start().await;
    let (mut stream, _response, mut handled) = fixture.call().await;
    let sent: Vec<u8> = (0..=250).cycle().take(WINDOW_BYTES).collect();
    for byte in &sent {
        stream.send_data(Bytes::from(vec![*byte]), false).unwrap();
    }
    stream.reserve_capacity(1);
    idle().await;
    assert_eq!(stream.capacity(), 0, "the window must stay closed until the handler reads");

    let mut chunks = Vec::new();
    while let Some(frame) = handled.body.frame().now_or_never() {
        chunks.push(frame.unwrap().unwrap().into_data().unwrap());
    }
    assert!(chunks.len() < 20, "{} chunks", chunks.len());
    assert_eq!(chunks.concat(), sent);
    assert_eq!(poll_fn(|context| stream.poll_capacity(context)).await.unwrap().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_body_returns_its_window_to_the_connection() {
    let mut fixture = Fixture::start().await;
    let (mut first, _response, Handled { body, response: _unanswered }) = fixture.call().await;
    first.send_data(vec![0; WINDOW_BYTES].into(), false).unwrap();
    idle().await;
    drop(body);

    let (mut second, _response, handled) = fixture.call().await;
    second.send_data("more".into(), true).unwrap();
    idle().await;
    assert_eq!(handled.body.collect().now_or_never().unwrap().unwrap().to_bytes(), "more");
}

#[tokio::test(start_paused = true)]
async fn a_body_tells_its_end_from_a_reset_which_also_cancels_the_handler() {
    let mut fixture = Fixture::start().await;
    let (mut stream, _response, mut handled) = fixture.call().await;
    stream.send_data("all".into(), true).unwrap();
    idle().await;
    assert!(!handled.body.is_end_stream());
    handled.body.frame().await.unwrap().unwrap();
    assert!(handled.body.is_end_stream());

    let (mut stream, _response, mut handled) = fixture.call().await;
    stream.send_reset(Reason::CANCEL);
    assert_eq!(handled.body.frame().await.unwrap().unwrap_err().code(), Code::Cancelled);
    handled.response.closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_calls_in_progress() {
    let mut fixture = Fixture::start().await;
    let (stream, response, handled) = fixture.call().await;
    fixture.shutdown.send(()).unwrap();
    idle().await;
    assert!(!fixture.server.is_finished());

    drop(handled);
    response.await.unwrap();
    drop(stream);
    fixture.server.await.unwrap();
}
