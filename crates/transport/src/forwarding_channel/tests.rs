use std::net::SocketAddr;

use futures::stream;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::io::DuplexStream;
use tokio::task::JoinHandle;
use tonic::Status;

use super::*;
use crate::connection::Incoming;

const WINDOW_BYTES: usize = 32 * 1024;
const OPTIONS: ForwardingOptions = ForwardingOptions {
    connect_timeout: Duration::from_secs(1),
    ping_interval: Duration::from_secs(1),
    stream_window_bytes: WINDOW_BYTES as u32,
    connection_window_bytes: 4 * WINDOW_BYTES as u32,
};

/// A call as the server sees it.
type Accepted = (Request<RecvStream>, SendResponse<Bytes>);

/// A transport that hands the far end of each connection to the test.
#[derive(Debug)]
struct Pipes(mpsc::UnboundedSender<DuplexStream>);

impl Transport for Pipes {
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Connection>> {
        let (near, far) = tokio::io::duplex(16 * WINDOW_BYTES);
        let sent = self.0.send(far).map_err(|_| io::ErrorKind::ConnectionRefused.into());
        std::future::ready(sent.map(|()| Connection::new(near))).boxed()
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        unimplemented!("the tests only connect")
    }
}

struct Fixture {
    channel: Arc<ForwardingChannel>,
    connections: mpsc::UnboundedReceiver<DuplexStream>,
}

/// The server's side of one connection.
struct Server {
    calls: mpsc::UnboundedReceiver<Accepted>,
    shutdown: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Fixture {
    fn new() -> Fixture {
        let (pipes, connections) = mpsc::unbounded_channel();
        let channel = ForwardingChannel::new(Authority::from_static("leader:1"), Arc::new(Pipes(pipes)), OPTIONS);
        Fixture { channel: Arc::new(channel), connections }
    }

    fn call(&self, body: Body) -> JoinHandle<io::Result<Response<Body>>> {
        let channel = self.channel.clone();
        tokio::spawn(async move { channel.call(Request::post("/call").body(body).unwrap()).await })
    }

    async fn accept(&mut self) -> Server {
        idle().await;
        let mut connection = h2::server::handshake(self.connections.try_recv().unwrap()).await.unwrap();
        let (accepted, calls) = mpsc::unbounded_channel();
        let (shutdown, stop) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut stop = stop.fuse();
            loop {
                tokio::select! {
                    _ = &mut stop => connection.graceful_shutdown(),
                    call = connection.accept() => match call {
                        Some(Ok(call)) => accepted.send(call).unwrap(),
                        _ => return,
                    },
                }
            }
        });
        Server { calls, shutdown: Some(shutdown), task }
    }
}

impl Server {
    async fn next_call(&mut self) -> Accepted {
        idle().await;
        self.calls.try_recv().unwrap()
    }

    /// Answers the next call with a response that consists of headers.
    async fn answer(&mut self) {
        self.next_call().await.1.send_response(Response::new(()), true).unwrap();
    }
}

/// Waits until no task can make progress. The clock must be paused.
async fn idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_window_full_of_tiny_frames_waits_for_the_reader() {
    let mut fixture = Fixture::new();
    let slow = fixture.call(Body::empty());
    let mut server = fixture.accept().await;
    let mut stream = server.next_call().await.1.send_response(Response::new(()), false).unwrap();
    let mut body = slow.await.unwrap().unwrap().into_body();

    let sent: Vec<u8> = (0..=250).cycle().take(WINDOW_BYTES).collect();
    for byte in &sent {
        stream.send_data(Bytes::from(vec![*byte]), false).unwrap();
    }
    stream.reserve_capacity(1);
    idle().await;
    assert!(!server.task.is_finished(), "the connection must stay open");
    assert_eq!(stream.capacity(), 0, "the window must stay closed until the response is read");

    let other = fixture.call(Body::empty());
    server.answer().await;
    assert!(other.await.unwrap().unwrap().body().is_end_stream());

    let mut chunks = Vec::new();
    while let Some(frame) = body.frame().now_or_never() {
        chunks.push(frame.unwrap().unwrap().into_data().unwrap());
    }
    assert!(chunks.len() < 10, "{} chunks", chunks.len());
    assert_eq!(chunks.concat(), sent);
    idle().await;
    assert_eq!(stream.capacity(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_is_cancelled_with_its_future_or_its_request_body() {
    let mut fixture = Fixture::new();
    let call = fixture.call(Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Status>>())));
    let mut server = fixture.accept().await;
    let (_request, mut sender) = server.next_call().await;
    call.abort();
    idle().await;
    assert_eq!(poll_fn(|context| sender.poll_reset(context)).now_or_never().unwrap().unwrap(), Reason::CANCEL);

    let (frames, body) = futures::channel::mpsc::unbounded::<Result<Frame<Bytes>, Status>>();
    let call = fixture.call(Body::new(StreamBody::new(body)));
    let (_request, mut sender) = server.next_call().await;
    frames.unbounded_send(Err(Status::cancelled("the client left"))).unwrap();
    idle().await;
    assert_eq!(poll_fn(|context| sender.poll_reset(context)).now_or_never().unwrap().unwrap(), Reason::CANCEL);
    call.await.unwrap().unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_dropped_response_cancels_a_call_whose_request_waits_for_the_window() {
    let mut fixture = Fixture::new();
    let endless = stream::repeat_with(|| Ok::<_, Status>(Frame::data(Bytes::from_static(&[0; 1000]))));
    let call = fixture.call(Body::new(StreamBody::new(endless)));
    let mut server = fixture.accept().await;
    let (_request, mut sender) = server.next_call().await;
    let mut stream = sender.send_response(Response::new(()), false).unwrap();
    let mut reset = || poll_fn(|context| stream.poll_reset(context)).now_or_never().map(Result::unwrap);

    drop(call.await.unwrap().unwrap());
    idle().await;
    assert_eq!(reset(), None, "the last requests must get time to be sent");

    tokio::time::sleep(2 * UPLOAD_GRACE).await;
    assert_eq!(reset(), Some(Reason::CANCEL));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_shuts_down_finishes_its_calls_while_new_ones_reconnect() {
    let mut fixture = Fixture::new();
    let first = fixture.call(Body::empty());
    let mut stopping = fixture.accept().await;
    let (request, mut sender) = stopping.next_call().await;
    assert_eq!(request.uri(), "http://leader:1/call");
    drop(stopping.shutdown.take());
    idle().await;

    let second = fixture.call(Body::empty());
    let mut restarted = fixture.accept().await;
    restarted.answer().await;
    second.await.unwrap().unwrap();

    let mut stream = sender.send_response(Response::new(()), false).unwrap();
    stream.send_data("last".into(), false).unwrap();
    stream.send_trailers(HeaderMap::new()).unwrap();
    drop((request, sender, stream));
    stopping.task.await.unwrap();
    let response = first.await.unwrap().unwrap().collect().await.unwrap();
    assert!(response.trailers().is_some());
    assert_eq!(response.to_bytes(), "last");
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_fails_its_calls_and_is_replaced() {
    let mut fixture = Fixture::new();
    let streaming = fixture.call(Body::empty());
    let mut server = fixture.accept().await;
    let _stream = server.next_call().await.1.send_response(Response::new(()), false).unwrap();
    let waiting = fixture.call(Body::empty());
    let _accepted = server.next_call().await;
    server.task.abort();
    streaming.await.unwrap().unwrap().collect().await.unwrap_err();
    waiting.await.unwrap().unwrap_err();

    let next = fixture.call(Body::empty());
    let mut server = fixture.accept().await;
    server.answer().await;
    next.await.unwrap().unwrap();

    drop(fixture.channel);
    idle().await;
    assert!(server.task.is_finished(), "an unused connection must close");
}
