//! An AMQP client for the simulated network. Existing client libraries cannot be used because they create their own
//! threads and sockets. Frames are encoded with the `amq-protocol` crate, so the tests do not depend on Dwell's codec.

use std::io;
use std::time::Duration;

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, ProtocolVersion, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, basic, channel, confirm, connection, tx};
use bytes::{Buf as _, BytesMut};
use dwell_checker::history::amqp::Verdict;
use dwell_jepsen::workload::amqp::{Arrival, Channel, Envelope, Gateways, HEARTBEAT_S, PREFETCH, Purpose};
use dwell_transport::{Connection, Transport as _};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::network::SimulatedNetwork;
use crate::node::amqp_address;

const CHANNEL: u16 = 1;
const BASIC_CLASS: u16 = 60;
/// How long the client waits for a frame before it sends a heartbeat.
const QUIET: Duration = Duration::from_millis(500);

/// The AMQP gateways of a set of nodes.
#[derive(Debug)]
pub struct SimulatedGateways {
    pub nodes: Vec<u64>,
    pub virtual_host: &'static str,
}

impl Gateways for SimulatedGateways {
    fn open(&self, choice: usize, purpose: Purpose) -> BoxFuture<'_, io::Result<Box<dyn Channel>>> {
        let opening = async move {
            let socket = SimulatedNetwork.connect(amqp_address(self.nodes[choice % self.nodes.len()])).await?;
            let mut opened = Opened { socket, read: BytesMut::new(), purpose, published: 0, confirmed: 0 };
            opened.greet(self.virtual_host).await?;
            opened.prepare().await?;
            Ok(Box::new(opened) as Box<dyn Channel>)
        };
        opening.boxed()
    }
}

struct Opened {
    socket: Connection,
    read: BytesMut,
    purpose: Purpose,
    published: u64,
    /// The delivery tag up to which all messages are confirmed.
    confirmed: u64,
}

impl Opened {
    async fn greet(&mut self, virtual_host: &str) -> io::Result<()> {
        use connection::AMQPMethod::{Open, StartOk, TuneOk};
        let method = |method| AMQPFrame::Method(0, AMQPClass::Connection(method));
        self.request(AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())).await?;
        let mechanism = "PLAIN".into();
        let response = "\0guest\0guest".into();
        self.request(method(StartOk(connection::StartOk { mechanism, response, ..Default::default() }))).await?;
        let tune = connection::TuneOk { channel_max: CHANNEL, frame_max: 1 << 16, heartbeat: HEARTBEAT_S };
        self.send([method(TuneOk(tune))]).await?;
        self.request(method(Open(connection::Open { virtual_host: virtual_host.into() }))).await?;
        self.request(on_channel(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))).await
    }

    async fn prepare(&mut self) -> io::Result<()> {
        let method = match self.purpose {
            Purpose::Confirms => AMQPClass::Confirm(confirm::AMQPMethod::Select(Default::default())),
            Purpose::Transactions => AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {})),
            Purpose::Consuming(queue) => {
                let qos = basic::Qos { prefetch_count: PREFETCH, global: false };
                self.request(of_basic(basic::AMQPMethod::Qos(qos))).await?;
                let consume = basic::Consume { queue: queue.into(), consumer_tag: "only".into(), ..Default::default() };
                AMQPClass::Basic(basic::AMQPMethod::Consume(consume))
            }
        };
        self.request(on_channel(method)).await
    }

    /// Sends a frame and waits for the reply. Any frame other than a heartbeat or a close counts as the reply.
    async fn request(&mut self, frame: AMQPFrame) -> io::Result<()> {
        self.send([frame]).await?;
        self.read_frame().await.map(drop)
    }

    async fn send(&mut self, frames: impl IntoIterator<Item = AMQPFrame>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes = gen_frame(&frame)(WriteContext::from(bytes)).map_err(io::Error::other)?.write;
        }
        self.socket.write_all(&bytes).await
    }

    /// Returns the next frame, skipping heartbeats. Fails if the server closes the channel or the connection.
    async fn read_frame(&mut self) -> io::Result<AMQPFrame> {
        loop {
            let (bytes, frame) = match parse_frame(&self.read[..]) {
                Ok((rest, frame)) => (self.read.len() - rest.len(), frame),
                Err(error) if error.is_incomplete() => {
                    match timeout(QUIET, self.socket.read_buf(&mut self.read)).await {
                        Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                        Ok(read) => drop(read?),
                        Err(_) => self.send([AMQPFrame::Heartbeat]).await?,
                    }
                    continue;
                }
                Err(error) => panic!("the gateway sent a malformed frame: {error}"),
            };
            self.read.advance(bytes);
            match frame {
                AMQPFrame::Heartbeat => {}
                AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(_)))
                | AMQPFrame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(_))) => {
                    return Err(unexpected(&frame));
                }
                frame => return Ok(frame),
            }
        }
    }

    async fn wait_for_confirms(&mut self) -> io::Result<()> {
        while self.confirmed < self.published {
            match self.read_frame().await? {
                AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Ack(ack)))
                    if ack.multiple || ack.delivery_tag == self.confirmed + 1 =>
                {
                    self.confirmed = ack.delivery_tag;
                }
                other => return Err(unexpected(&other)),
            }
        }
        Ok(())
    }
}

impl Channel for Opened {
    fn publish(&mut self, envelopes: Vec<Envelope>) -> BoxFuture<'_, io::Result<()>> {
        let publishing = async move {
            self.published += envelopes.len() as u64;
            self.send(envelopes.into_iter().flat_map(frames_of)).await?;
            if self.purpose == Purpose::Confirms { self.wait_for_confirms().await } else { Ok(()) }
        };
        publishing.boxed()
    }

    fn end_transaction(&mut self, commit: bool) -> BoxFuture<'_, io::Result<()>> {
        let method =
            if commit { tx::AMQPMethod::Commit(tx::Commit {}) } else { tx::AMQPMethod::Rollback(tx::Rollback {}) };
        self.request(on_channel(AMQPClass::Tx(method))).boxed()
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Arrival>> {
        let receiving = async move {
            let deliver = match self.read_frame().await? {
                AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Deliver(deliver))) => deliver,
                other => return Err(unexpected(&other)),
            };
            // Skip the content header. Exactly one body frame follows, because the workload's messages are small.
            self.read_frame().await?;
            match self.read_frame().await? {
                AMQPFrame::Body(_, body) => {
                    Ok(Arrival { tag: deliver.delivery_tag, redelivered: deliver.redelivered, body: body.into() })
                }
                other => Err(unexpected(&other)),
            }
        };
        receiving.boxed()
    }

    fn settle(&mut self, delivery_tag: u64, verdict: Verdict) -> BoxFuture<'_, io::Result<()>> {
        let method = match verdict {
            Verdict::Ack => basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple: false }),
            _ => basic::AMQPMethod::Reject(basic::Reject { delivery_tag, requeue: verdict == Verdict::Requeue }),
        };
        self.send([of_basic(method)]).boxed()
    }
}

fn frames_of(Envelope { exchange, routing_key, properties, body }: Envelope) -> [AMQPFrame; 3] {
    let publish = basic::Publish { exchange: exchange.into(), routing_key: routing_key.into(), ..Default::default() };
    let header = AMQPContentHeader { class_id: BASIC_CLASS, body_size: body.len() as u64, properties };
    [
        of_basic(basic::AMQPMethod::Publish(publish)),
        AMQPFrame::Header(CHANNEL, header),
        AMQPFrame::Body(CHANNEL, body.into()),
    ]
}

fn on_channel(method: AMQPClass) -> AMQPFrame {
    AMQPFrame::Method(CHANNEL, method)
}

fn of_basic(method: basic::AMQPMethod) -> AMQPFrame {
    on_channel(AMQPClass::Basic(method))
}

fn unexpected(frame: &AMQPFrame) -> io::Error {
    io::Error::other(frame.to_string())
}
