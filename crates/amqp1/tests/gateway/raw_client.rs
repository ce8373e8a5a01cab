//! An AMQP 1.0 client with one session, which sends only the frames that a test asks for.

use std::collections::{HashMap, VecDeque};

use bytes::{Bytes, BytesMut};
use dwell_amqp1::codec::descriptor::*;
use dwell_amqp1::codec::encoder::Encoder;
use dwell_amqp1::codec::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, read_frame, write_frame};
use dwell_amqp1::codec::value::{Items, Value};
use dwell_test_support::environment::READY_TIMEOUT;
use dwell_transport::Connection as Socket;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The largest frame that this client sends or accepts.
const FRAME_BYTES_MAX: usize = 16 * 1024;

/// A frame from the gateway.
#[derive(Debug, Clone)]
pub struct Frame(Bytes);

/// A message from the gateway.
#[derive(Debug)]
pub struct Received {
    pub id: u32,
    pub message: Bytes,
}

/// The outcome of a message, or the refusal of a link: a condition, and a description.
pub type Outcome = Result<(), (String, String)>;

pub struct RawClient {
    socket: Socket,
    buffer: BytesMut,
    /// The frames that arrived while the test was waiting for another kind.
    skipped: VecDeque<Frame>,
    next_handle: u32,
    next_delivery_id: u32,
    frames_received: u32,
    pub incoming_window: u32,
    /// The `max-message-size` of the links that are attached from now on.
    pub message_bytes_max: u64,
    delivery_counts: HashMap<u32, u32>,
}

pub fn encode(write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut encoded = BytesMut::new();
    write(&mut Encoder::new(&mut encoded));
    encoded.freeze()
}

impl Frame {
    fn parts(&self) -> (u64, Items<'_>, &[u8]) {
        let mut rest = &self.0[..];
        let Ok(Value::Described(performative)) = Value::read(&mut rest) else { panic!("{self:?}") };
        (performative.descriptor, performative.fields().unwrap(), rest)
    }

    pub fn field(&self, index: usize) -> Value<'_> {
        self.parts().1.values().nth(index).map_or(Value::Null, Result::unwrap)
    }

    pub fn number(&self, index: usize) -> u32 {
        let Value::Unsigned(number) = self.field(index) else { panic!("{self:?}") };
        number.try_into().unwrap()
    }

    /// Returns the error in a field.
    pub fn outcome(&self, index: usize) -> Outcome {
        outcome_of(self.field(index))
    }
}

fn outcome_of(value: Value<'_>) -> Outcome {
    let Value::Described(described) = value else { return Ok(()) };
    let mut fields = described.fields().unwrap();
    match described.descriptor {
        ACCEPTED => Ok(()),
        RELEASED => Err(("released".to_owned(), String::new())),
        REJECTED => outcome_of(fields.field().unwrap()),
        _ => Err((fields.text().unwrap().unwrap().to_owned(), fields.text().unwrap().unwrap().to_owned())),
    }
}

impl Received {
    /// Returns the value of a section.
    pub fn section(&self, descriptor: u64) -> Value<'_> {
        let mut rest = &self.message[..];
        while let Ok(Value::Described(section)) = Value::read(&mut rest) {
            if section.descriptor == descriptor {
                return section.value().unwrap();
            }
        }
        Value::Null
    }

    /// Returns a field of the header or of the properties.
    pub fn field(&self, descriptor: u64, index: usize) -> Value<'_> {
        let Value::List(fields) = self.section(descriptor) else { return Value::Null };
        fields.values().nth(index).map_or(Value::Null, Result::unwrap)
    }

    pub fn body(&self) -> &[u8] {
        let Value::Binary(body) = self.section(DATA) else { panic!("{self:?}") };
        body
    }

    pub fn delivery_count(&self) -> Value<'_> {
        self.field(HEADER, 4)
    }
}

impl RawClient {
    /// Logs in with `PLAIN`, or anonymously, opens `hostname`, and begins a session.
    pub async fn open(socket: Socket, plain: Option<&str>, hostname: &str) -> Result<RawClient, (String, String)> {
        let mut client = RawClient {
            socket,
            buffer: BytesMut::new(),
            skipped: VecDeque::new(),
            next_handle: 0,
            next_delivery_id: 0,
            frames_received: 0,
            incoming_window: 1_000_000,
            message_bytes_max: 0,
            delivery_counts: HashMap::new(),
        };

        client.exchange_headers(SASL_HEADER).await;
        client.read(FrameKind::Sasl).await;
        let mechanism = if plain.is_some() { "PLAIN" } else { "ANONYMOUS" };
        let init = |fields: &mut Encoder<'_>| _ = fields.symbol(mechanism).binary(plain.unwrap_or("").as_bytes());
        client.write(FrameKind::Sasl, SASL_INIT, init, &[]).await;
        if let code @ 1.. = client.read(FrameKind::Sasl).await.number(0) {
            return Err(("sasl".to_owned(), code.to_string()));
        }

        client.exchange_headers(AMQP_HEADER).await;
        client.send(OPEN, |fields| _ = fields.string("test").string(hostname).uint(FRAME_BYTES_MAX as u32)).await;
        if client.expect(OPEN).await.field(9).map().unwrap().get("amqp:connection-establishment-failed")
            != Ok(Value::Null)
        {
            client.expect(CLOSE).await.outcome(0)?;
        }

        client.send(BEGIN, |fields| _ = fields.null().uint(0).uint(1_000_000).uint(1_000_000)).await;
        client.expect(BEGIN).await;
        Ok(client)
    }

    pub async fn send(&mut self, descriptor: u64, fields: impl FnOnce(&mut Encoder<'_>)) {
        self.write(FrameKind::Amqp, descriptor, fields, &[]).await;
    }

    /// Returns the next frame of a kind.
    pub async fn expect(&mut self, descriptor: u64) -> Frame {
        self.expect_where(|frame| frame.parts().0 == descriptor).await
    }

    /// Attaches a link whose source or target is `node`, and returns its handle and the answer.
    pub async fn attach(
        &mut self,
        is_receiver: bool,
        is_settled: bool,
        node: &[u8],
    ) -> Result<(u32, Frame), (String, String)> {
        let handle = self.next_handle;
        self.next_handle += 1;
        let message_bytes_max = self.message_bytes_max;
        let attach = |fields: &mut Encoder<'_>| {
            fields.string("link").uint(handle).boolean(is_receiver).ubyte(is_settled.into()).null();
            if is_receiver {
                fields.encoded(1, node).null()
            } else {
                fields.null().encoded(1, node)
            };
            fields.null().null().null().ulong(message_bytes_max);
        };
        self.send(ATTACH, attach).await;

        let answer = self.expect(ATTACH).await;
        if answer.field(if is_receiver { 5 } else { 6 }) == Value::Null {
            self.expect(DETACH).await.outcome(2)?;
        }
        if !is_receiver {
            self.expect_flow(handle).await;
        }
        Ok((handle, answer))
    }

    pub async fn sender(&mut self, address: &str) -> u32 {
        self.attach(false, false, &terminus(TARGET, address)).await.unwrap().0
    }

    /// Attaches a receiver without credit.
    pub async fn receiver(&mut self, address: &str) -> u32 {
        self.attach(true, false, &terminus(SOURCE, address)).await.unwrap().0
    }

    /// Sends a message in as many frames as it needs, without waiting for its outcome.
    pub async fn transfer(&mut self, handle: u32, is_settled: bool, message: &[u8]) {
        let id = self.next_delivery_id;
        self.next_delivery_id += 1;
        let mut payloads = message.chunks(FRAME_BYTES_MAX - 64);
        while let Some(payload) = payloads.next() {
            self.transfer_frame((handle, id), is_settled, payloads.len() > 0, payload).await;
        }
    }

    pub async fn transfer_frame(&mut self, (handle, id): (u32, u32), is_settled: bool, more: bool, payload: &[u8]) {
        let transfer = |fields: &mut Encoder<'_>| {
            fields.uint(handle).uint(id).binary(b"").uint(0).boolean(is_settled).boolean(more);
        };
        self.write(FrameKind::Amqp, TRANSFER, transfer, payload).await;
    }

    /// Sends a message, and returns its outcome.
    pub async fn publish(&mut self, handle: u32, message: &[u8]) -> Outcome {
        let id = self.next_delivery_id;
        self.transfer(handle, false, message).await;
        let answers =
            |frame: &Frame| frame.parts().0 == DISPOSITION && (frame.number(1)..=frame.number(2)).contains(&id);
        self.expect_where(answers).await.outcome(4)
    }

    /// Sets the credit of a receiver, counting from the messages that the test has received.
    pub async fn grant(&mut self, handle: u32, credit: u32) {
        self.flow(handle, credit, false, false).await;
    }

    /// Sets the credit, and waits until the gateway has handled that.
    pub async fn grant_and_wait(&mut self, handle: u32, credit: u32) {
        self.flow(handle, credit, false, true).await;
        self.expect_flow(handle).await;
    }

    /// Drains `credit`, and returns the messages that precede the answer.
    pub async fn drain(&mut self, handle: u32, credit: u32) -> Vec<Received> {
        self.flow(handle, credit, true, false).await;
        let answer = self.expect_flow(handle).await;
        assert_eq!(answer.number(5), self.delivery_counts.get(&handle).unwrap_or(&0) + credit);

        let mut received = Vec::new();
        while self.skipped.iter().any(|frame| frame.parts().0 == TRANSFER) {
            received.push(self.receive().await);
        }
        self.delivery_counts.insert(handle, answer.number(5));
        received
    }

    pub async fn receive(&mut self) -> Received {
        let mut message = Vec::new();
        loop {
            let frame = self.expect(TRANSFER).await;
            self.frames_received += 1;
            message.extend_from_slice(frame.parts().2);
            if frame.field(5) != Value::Bool(true) {
                *self.delivery_counts.entry(frame.number(0)).or_default() += 1;
                return Received { id: frame.number(1), message: message.into() };
            }
        }
    }

    /// Counts a transfer frame that the test has taken by itself.
    pub fn count_frame(&mut self) {
        self.frames_received += 1;
    }

    /// Settles a delivery with the outcome `descriptor`.
    pub async fn settle(&mut self, id: u32, descriptor: u64, fields: impl FnOnce(&mut Encoder<'_>)) {
        self.send(DISPOSITION, |it| {
            _ = it.boolean(true).uint(id).null().boolean(true).descriptor(descriptor).list(fields)
        })
        .await;
    }

    /// Sends an outcome for the deliveries from `first` to `last`, as a receiver that settles second.
    pub async fn propose(&mut self, (first, last): (u32, u32), descriptor: u64) {
        self.send(DISPOSITION, |it| {
            _ = it.boolean(true).uint(first).uint(last).boolean(false).descriptor(descriptor).list(|_| {})
        })
        .await;
    }

    /// Returns the outcome with which the gateway settles a delivery of its own.
    pub async fn settled(&mut self, id: u32) -> Outcome {
        let answer = self.expect_where(|frame| frame.parts().0 == DISPOSITION && frame.number(1) == id).await;
        assert_eq!(answer.field(3), Value::Bool(true));
        answer.outcome(4)
    }

    /// Fails a delivery with one annotation.
    pub async fn modify(&mut self, id: u32, name: &str, value: &str) {
        self.settle(id, MODIFIED, |fields| {
            fields.boolean(true).boolean(false).map(|map| _ = map.symbol(name).string(value));
        })
        .await;
    }

    pub async fn detach(&mut self, handle: u32) {
        self.send(DETACH, |fields| _ = fields.uint(handle).boolean(true)).await;
        self.expect(DETACH).await.outcome(2).unwrap();
    }

    pub async fn close(&mut self) -> Outcome {
        self.send(CLOSE, |_| {}).await;
        self.expect(CLOSE).await.outcome(0)
    }

    /// Returns the number of transfer frames that have arrived and have not been taken.
    pub fn buffered_transfers(&self) -> usize {
        self.skipped.iter().filter(|frame| frame.parts().0 == TRANSFER).count()
    }

    async fn flow(&mut self, handle: u32, credit: u32, drain: bool, echo: bool) {
        let session = [self.frames_received, self.incoming_window, self.next_delivery_id, 1_000_000];
        let link = [handle, *self.delivery_counts.get(&handle).unwrap_or(&0), credit];
        let flow = |fields: &mut Encoder<'_>| {
            session.into_iter().chain(link).for_each(|number| _ = fields.uint(number));
            fields.null().boolean(drain).boolean(echo);
        };
        self.send(FLOW, flow).await;
    }

    async fn expect_flow(&mut self, handle: u32) -> Frame {
        self.expect_where(|frame| frame.parts().0 == FLOW && frame.field(4) == Value::Unsigned(handle.into())).await
    }

    async fn expect_where(&mut self, is_wanted: impl Fn(&Frame) -> bool) -> Frame {
        loop {
            if let Some(frame) = self.skipped.iter().position(&is_wanted).and_then(|index| self.skipped.remove(index)) {
                return frame;
            }
            let frame = self.read(FrameKind::Amqp).await;
            self.skipped.push_back(frame);
        }
    }

    async fn exchange_headers(&mut self, header: [u8; 8]) {
        self.socket.write_all(&header).await.unwrap();
        assert_eq!(self.socket.read_u64().await.unwrap().to_be_bytes(), header);
    }

    async fn write(&mut self, kind: FrameKind, descriptor: u64, fields: impl FnOnce(&mut Encoder<'_>), payload: &[u8]) {
        let mut frame = BytesMut::new();
        write_frame(&mut frame, (kind, 0), descriptor, fields, payload);
        self.socket.write_all(&frame).await.unwrap();
    }

    async fn read(&mut self, kind: FrameKind) -> Frame {
        loop {
            while let Some(frame) = read_frame(&mut self.buffer, kind, FRAME_BYTES_MAX).unwrap() {
                if !frame.body.is_empty() {
                    return Frame(frame.body);
                }
            }
            let read = tokio::time::timeout(2 * READY_TIMEOUT, self.socket.read_buf(&mut self.buffer)).await;
            assert!(matches!(read, Ok(Ok(1..))), "{read:?} after {:?}", self.skipped.back());
        }
    }
}

/// Encodes a source or a target. An empty address is left out.
pub fn terminus(descriptor: u64, address: &str) -> Bytes {
    encode(|it| {
        _ = it
            .descriptor(descriptor)
            .list(|it| _ = it.optional(Some(address).filter(|it| !it.is_empty()), Encoder::string))
    })
}

/// A message to send.
#[derive(Debug, Clone, Copy, Default)]
pub struct Message<'a> {
    pub id: Option<&'a str>,
    pub to: Option<&'a str>,
    pub subject: Option<&'a str>,
    pub reply_to: Option<&'a str>,
    pub properties: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
}

impl Message<'_> {
    /// Encodes the sections before the body.
    pub fn head(self) -> Bytes {
        encode(|it| {
            it.descriptor(PROPERTIES).list(|fields| {
                fields.optional(self.id, Encoder::string).null();
                [self.to, self.subject, self.reply_to]
                    .into_iter()
                    .for_each(|text| _ = fields.optional(text, Encoder::string));
            });
            it.descriptor(APPLICATION_PROPERTIES)
                .map(|map| self.properties.iter().for_each(|(name, value)| _ = map.string(name).string(value)));
        })
    }

    pub fn encode(self) -> Bytes {
        encode(|it| _ = it.encoded(2, &self.head()).descriptor(DATA).binary(self.body))
    }
}
