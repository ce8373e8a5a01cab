//! A client of AMQP on the simulated network. Libraries have threads and sockets of their own; the bytes, at least, are not ours, but
//! amq-protocol's.

use std::io;
use std::time::Duration;

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, ProtocolVersion, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, basic, channel, confirm, connection, tx};
use bytes::{Buf as _, BytesMut};
use dwell_jepsen::history::amqp::Verdict;
use dwell_jepsen::workload::amqp::{Arrival, Channel, Doors, Envelope, HEARTBEAT_S, PREFETCH, Purpose};
use dwell_transport::{Connection, Transport as _};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::network::SimulatedNetwork;
use crate::node::amqp_address;

const CHANNEL: u16 = 1;
const BASIC_CLASS: u16 = 60;
/// Who has waited so long for a frame says that it lives.
const QUIET: Duration = Duration::from_millis(500);

/// The doors of some nodes.
#[derive(Debug)]
pub struct SimulatedDoors {
    pub nodes: Vec<u64>,
    pub virtual_host: &'static str,
}

impl Doors for SimulatedDoors {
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
    /// All up to this one are confirmed.
    confirmed: u64,
}

impl Opened {
    async fn greet(&mut self, virtual_host: &str) -> io::Result<()> {
        use connection::AMQPMethod::{Open, StartOk, TuneOk};
        let method = |method| AMQPFrame::Method(0, AMQPClass::Connection(method));
        self.ask(AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())).await?;
        let (mechanism, response) = ("PLAIN".into(), "\0guest\0guest".into());
        self.ask(method(StartOk(connection::StartOk { mechanism, response, ..Default::default() }))).await?;
        let tune = connection::TuneOk { channel_max: CHANNEL, frame_max: 1 << 16, heartbeat: HEARTBEAT_S };
        self.say([method(TuneOk(tune))]).await?;
        self.ask(method(Open(connection::Open { virtual_host: virtual_host.into() }))).await?;
        self.ask(on_channel(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))).await
    }

    async fn prepare(&mut self) -> io::Result<()> {
        let method = match self.purpose {
            Purpose::Confirms => AMQPClass::Confirm(confirm::AMQPMethod::Select(Default::default())),
            Purpose::Transactions => AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {})),
            Purpose::Consuming(queue) => {
                let qos = basic::Qos { prefetch_count: PREFETCH, global: false };
                self.ask(of_basic(basic::AMQPMethod::Qos(qos))).await?;
                let consume = basic::Consume { queue: queue.into(), consumer_tag: "only".into(), ..Default::default() };
                AMQPClass::Basic(basic::AMQPMethod::Consume(consume))
            }
        };
        self.ask(on_channel(method)).await
    }

    /// Whatever comes next, and is no closing, is the answer.
    async fn ask(&mut self, frame: AMQPFrame) -> io::Result<()> {
        self.say([frame]).await?;
        self.hear().await.map(drop)
    }

    async fn say(&mut self, frames: impl IntoIterator<Item = AMQPFrame>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes = gen_frame(&frame)(WriteContext::from(bytes)).map_err(io::Error::other)?.write;
        }
        self.socket.write_all(&bytes).await
    }

    /// The next frame that is no heartbeat. A closing is an error.
    async fn hear(&mut self) -> io::Result<AMQPFrame> {
        loop {
            let (bytes, frame) = match parse_frame(&self.read[..]) {
                Ok((rest, frame)) => (self.read.len() - rest.len(), frame),
                Err(error) if error.is_incomplete() => {
                    match timeout(QUIET, self.socket.read_buf(&mut self.read)).await {
                        Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                        Ok(read) => drop(read?),
                        Err(_) => self.say([AMQPFrame::Heartbeat]).await?,
                    }
                    continue;
                }
                Err(error) => panic!("the door has sent what is no frame: {error}"),
            };
            self.read.advance(bytes);
            match frame {
                AMQPFrame::Heartbeat => {}
                AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(_)))
                | AMQPFrame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(_))) => {
                    return Err(unwelcome(&frame));
                }
                frame => return Ok(frame),
            }
        }
    }

    async fn wait_for_confirms(&mut self) -> io::Result<()> {
        while self.confirmed < self.published {
            match self.hear().await? {
                AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Ack(ack)))
                    if ack.multiple || ack.delivery_tag == self.confirmed + 1 =>
                {
                    self.confirmed = ack.delivery_tag;
                }
                other => return Err(unwelcome(&other)),
            }
        }
        Ok(())
    }
}

impl Channel for Opened {
    fn publish(&mut self, envelopes: Vec<Envelope>) -> BoxFuture<'_, io::Result<()>> {
        let publishing = async move {
            self.published += envelopes.len() as u64;
            self.say(envelopes.into_iter().flat_map(frames_of)).await?;
            if self.purpose == Purpose::Confirms { self.wait_for_confirms().await } else { Ok(()) }
        };
        publishing.boxed()
    }

    fn end_transaction(&mut self, commit: bool) -> BoxFuture<'_, io::Result<()>> {
        let method =
            if commit { tx::AMQPMethod::Commit(tx::Commit {}) } else { tx::AMQPMethod::Rollback(tx::Rollback {}) };
        self.ask(on_channel(AMQPClass::Tx(method))).boxed()
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Arrival>> {
        let receiving = async move {
            let deliver = match self.hear().await? {
                AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Deliver(deliver))) => deliver,
                other => return Err(unwelcome(&other)),
            };
            // The workload's bodies fit one frame, which follows that of the properties.
            self.hear().await?;
            match self.hear().await? {
                AMQPFrame::Body(_, body) => {
                    Ok(Arrival { tag: deliver.delivery_tag, redelivered: deliver.redelivered, body: body.into() })
                }
                other => Err(unwelcome(&other)),
            }
        };
        receiving.boxed()
    }

    fn settle(&mut self, delivery_tag: u64, verdict: Verdict) -> BoxFuture<'_, io::Result<()>> {
        let method = match verdict {
            Verdict::Ack => basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple: false }),
            _ => basic::AMQPMethod::Reject(basic::Reject { delivery_tag, requeue: verdict == Verdict::Requeue }),
        };
        self.say([of_basic(method)]).boxed()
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

fn unwelcome(frame: &AMQPFrame) -> io::Error {
    io::Error::other(frame.to_string())
}
