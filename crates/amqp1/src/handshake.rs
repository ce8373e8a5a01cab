//! Authenticates a client, and opens its connection.

use bytes::{Bytes, BytesMut};
use dwell_amqp::common::{Dropped, HANDSHAKE_TIMEOUT, Heartbeat, Login, Peer, Reader, vhost_not_found};
use dwell_amqp::connection::{Credentials, parse_sasl};
use dwell_amqp::{Code, namespace_of};
use dwell_client::DEFAULT_NAMESPACE;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::codec::descriptor::{CLOSE, OPEN, SASL_MECHANISMS, SASL_OUTCOME};
use crate::codec::encoder::Encoder;
use crate::codec::frame::{
    AMQP_HEADER, FRAME_BYTES_MAX, FRAME_BYTES_MIN, FrameKind, SASL_HEADER, read_frame, write_frame,
};
use crate::codec::performative::{Open, Performative, SaslInit};
use crate::connection::{CHANNEL_MAX, IDLE_TIMEOUT};
use crate::error::Error;
use crate::management::queues::NODE;

/// The maximum size of a frame during the handshake. It leaves room for a token.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 16 * 1024;
/// The shortest idle timeout that the gateway sends heartbeats for.
const IDLE_TIMEOUT_MS_MIN: u32 = 100;

/// The product and version that the gateway reports. RabbitMQ's clients refuse any other product, and use a dynamic
/// source for replies from this version on.
const IDENTITY: (&str, &str) = ("RabbitMQ", "4.2.0");
const CAPABILITIES: [&str; 3] = ["ANONYMOUS-RELAY", "DELAYED_DELIVERY", "LINK_PAIR_V1_0"];

/// The codes of `sasl-outcome`.
const SASL_OK: u8 = 0;
const SASL_AUTH: u8 = 1;
const SASL_SYS_TEMP: u8 = 4;

/// A connection before it is open. Each step returns `None` if the connection must end.
pub struct Handshake<'a> {
    pub peer: &'a Peer,
    pub reader: &'a mut Reader,
    pub socket: &'a mpsc::Sender<Bytes>,
    pub heartbeat: &'a Heartbeat,
}

impl Handshake<'_> {
    /// Runs the handshake that starts with `header`. Returns the login, and the largest frame that the client accepts.
    pub async fn run(mut self, header: [u8; 8]) -> Option<(Login, usize)> {
        let stopping = self.peer.stopping.clone();
        let steps = async {
            let login = match header {
                SASL_HEADER => Some(self.authenticate().await?),
                AMQP_HEADER => None,
                _ => return self.refuse_header(SASL_HEADER).await,
            };
            self.open(login).await
        };
        stopping.run_until_cancelled(steps).await?
    }

    /// Runs the SASL exchange, up to the protocol header that follows it.
    async fn authenticate(&mut self) -> Option<Login> {
        // Clients take the first mechanism that they can use.
        let mechanisms: &[&str] = match self.peer.certificate {
            Some(_) => &["PLAIN", "EXTERNAL", "ANONYMOUS"],
            None => &["PLAIN", "ANONYMOUS"],
        };
        self.send(SASL_HEADER.as_slice().into()).await?;
        self.send_frame(FrameKind::Sasl, SASL_MECHANISMS, |fields| _ = fields.symbols(mechanisms)).await?;

        let frame = self.read_frame(FrameKind::Sasl).await?;
        let credentials = match Performative::read(&frame) {
            Ok(Performative::SaslInit(init)) if mechanisms.contains(&init.mechanism) => credentials(&init),
            _ => None,
        };
        let login = match credentials {
            Some(credentials) => self.peer.log_in(credentials).await,
            None => Err(dwell_amqp::Failure::new(Code::AccessRefused, "malformed SASL exchange")),
        };

        let code = match login.as_ref().inspect_err(|failure| self.peer.shared.metrics.closed(failure)) {
            Ok(_) => SASL_OK,
            Err(failure) if failure.code == Code::AccessRefused => SASL_AUTH,
            Err(_) => SASL_SYS_TEMP,
        };
        self.send_frame(FrameKind::Sasl, SASL_OUTCOME, |fields| _ = fields.ubyte(code)).await?;
        let login = login.ok()?;

        let header = self.read(|buffer| Ok((buffer.len() >= 8).then(|| buffer.split_to(8)))).await?;
        if header == AMQP_HEADER[..] { Some(login) } else { self.refuse_header(AMQP_HEADER).await }
    }

    /// Answers `open`. A client that has skipped SASL has no `login`.
    async fn open(&mut self, login: Option<Login>) -> Option<(Login, usize)> {
        let login = match login {
            Some(login) => login,
            None if let Ok(login) = self.peer.log_in(Credentials::Anonymous).await => login,
            None => return self.refuse_header(SASL_HEADER).await,
        };
        self.send(AMQP_HEADER.as_slice().into()).await?;

        let frame = self.read_frame(FrameKind::Amqp).await?;
        let opened = match Performative::read(&frame) {
            Ok(Performative::Open(open)) => self.accept(login, &open).await,
            Ok(_) => Err(Error::not_allowed("the first frame must be open")),
            Err(error) => Err(error.into()),
        };

        // Even a refusal starts with `open`.
        self.send_frame(FrameKind::Amqp, OPEN, |fields| write_open(fields, opened.is_err())).await?;
        if let Err(error) = &opened {
            self.peer.shared.metrics.closed(&error.failure);
            self.send_frame(FrameKind::Amqp, CLOSE, |fields| error.write(fields)).await?;
        }
        opened.ok()
    }

    async fn accept(&mut self, mut login: Login, open: &Open<'_>) -> Result<(Login, usize), Error> {
        let frame_bytes_max = FRAME_BYTES_MAX.min(open.max_frame_size as usize);
        if frame_bytes_max < FRAME_BYTES_MIN {
            let reason = format!("max-frame-size must be at least {FRAME_BYTES_MIN} (got {frame_bytes_max})");
            return Err(Error::invalid(reason));
        }
        if let timeout_ms @ 1..IDLE_TIMEOUT_MS_MIN = open.idle_time_out_ms {
            let reason = format!("idle-time-out must be at least {IDLE_TIMEOUT_MS_MIN} ms (got {timeout_ms})");
            return Err(Error::invalid(reason));
        }

        // Any other value is the name of the host.
        if let Some(vhost) = open.hostname.strip_prefix("vhost:") {
            let namespace = namespace_of(vhost).ok_or_else(|| vhost_not_found(vhost))?;
            if namespace != DEFAULT_NAMESPACE {
                self.peer.enter(&mut login, vhost.to_owned(), namespace).await?;
            }
        }

        let name = open.properties.get("connection_name")?.as_text();
        self.peer.labels.set_client_name(name.unwrap_or(open.container_id));
        self.heartbeat.set_timeout_ms(open.idle_time_out_ms);
        Ok((login, frame_bytes_max))
    }

    /// Names the header that the client should have sent.
    async fn refuse_header<T>(&mut self, expected: [u8; 8]) -> Option<T> {
        self.peer.shared.metrics.dropped(Dropped::Greeting);
        self.send(expected.as_slice().into()).await?;
        None
    }

    /// Returns the body of the next frame that has one.
    async fn read_frame(&mut self, kind: FrameKind) -> Option<Bytes> {
        self.read(|buffer| {
            while let Some(frame) = read_frame(buffer, kind, HANDSHAKE_FRAME_BYTES_MAX)? {
                if !frame.body.is_empty() {
                    return Ok(Some(frame.body));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Reads from the socket until `parse` has enough.
    async fn read<T>(&mut self, parse: impl Fn(&mut BytesMut) -> Result<Option<T>, Error>) -> Option<T> {
        let reading = async {
            loop {
                if let Some(parsed) = parse(&mut self.reader.buffer).ok()? {
                    return Some(parsed);
                }
                self.reader.read().await.then_some(())?;
            }
        };
        let parsed = timeout(HANDSHAKE_TIMEOUT, reading).await;
        parsed.inspect_err(|_| self.peer.shared.metrics.dropped(Dropped::Handshake)).ok()?
    }

    async fn send_frame(
        &mut self,
        kind: FrameKind,
        descriptor: u64,
        fields: impl FnOnce(&mut Encoder<'_>),
    ) -> Option<()> {
        let mut frame = BytesMut::new();
        write_frame(&mut frame, (kind, 0), descriptor, fields, &[]);
        self.send(frame).await
    }

    /// Queues bytes for the socket. The handshake is too short to fill that queue.
    async fn send(&mut self, bytes: BytesMut) -> Option<()> {
        self.socket.send(bytes.freeze()).await.ok()
    }
}

fn credentials(init: &SaslInit<'_>) -> Option<Credentials> {
    match init.mechanism {
        "ANONYMOUS" => Some(Credentials::Anonymous),
        mechanism => parse_sasl(mechanism, Bytes::copy_from_slice(init.initial_response)).ok(),
    }
}

fn write_open(fields: &mut Encoder<'_>, is_refusal: bool) {
    let idle_time_out_ms = (IDLE_TIMEOUT / 2).as_millis() as u32;
    fields.string(NODE).null().uint(FRAME_BYTES_MAX as u32).ushort(CHANNEL_MAX).uint(idle_time_out_ms);
    // The locales, and the capabilities that are offered and desired.
    fields.null().null().symbols(&CAPABILITIES).null();

    let (product, version) = IDENTITY;
    fields.map(|properties| {
        properties.symbol("product").string(product);
        properties.symbol("version").string(version);
        properties.symbol("platform").string("Dwell");
        properties.symbol("dwell_version").string(env!("CARGO_PKG_VERSION"));
        properties.symbol("cluster_name").string(NODE);
        properties.symbol("node").string(NODE);
        if is_refusal {
            properties.symbol("amqp:connection-establishment-failed").boolean(true);
        }
    });
}
