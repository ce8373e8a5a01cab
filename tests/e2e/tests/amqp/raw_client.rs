//! A frame-level AMQP client for cases that lapin does not support.

use amq_protocol::frame::{AMQPFrame, ProtocolVersion, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, channel, connection};
use dwell_transport::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The text returned in place of a frame once the socket is closed.
pub const SHUT: &str = "shut";

pub struct RawAmqpClient {
    socket: Connection,
    read: Vec<u8>,
}

impl RawAmqpClient {
    /// Opens a connection without heartbeats, and opens channel 1.
    ///
    /// # Errors
    /// Returns the server's close frame as text, or `SHUT` if the server closed the socket.
    pub async fn open(socket: Connection, mechanism: &str, response: &str) -> Result<RawAmqpClient, String> {
        let of_connection = |method| AMQPFrame::Method(0, AMQPClass::Connection(method));
        let start =
            connection::StartOk { mechanism: mechanism.into(), response: response.into(), ..Default::default() };
        let tune = connection::TuneOk { channel_max: 1, frame_max: 1 << 16, heartbeat: 0 };
        let open = connection::Open { virtual_host: "/".into() };
        let handshake = [
            vec![AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())],
            vec![of_connection(connection::AMQPMethod::StartOk(start))],
            vec![
                of_connection(connection::AMQPMethod::TuneOk(tune)),
                of_connection(connection::AMQPMethod::Open(open)),
            ],
            vec![method(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))],
        ];
        let mut client = RawAmqpClient { socket, read: Vec::new() };
        for frames in handshake {
            let reply = client.request(&frames).await;
            if reply == SHUT || reply.contains("Close") {
                return Err(reply);
            }
        }
        Ok(client)
    }

    /// Sends `frames` in a single write and reads one reply.
    pub async fn request(&mut self, frames: &[AMQPFrame]) -> String {
        self.send(frames).await;
        self.read_frame().await
    }

    /// Writes frames without waiting for a reply.
    pub async fn send(&mut self, frames: &[AMQPFrame]) {
        let written = |frame| gen_frame(frame)(WriteContext::from(Vec::new())).unwrap().write;
        self.socket.write_all(&frames.iter().map(written).collect::<Vec<_>>().concat()).await.unwrap();
        self.socket.flush().await.unwrap();
    }

    /// Reads the next frame and formats it as text.
    pub async fn read_frame(&mut self) -> String {
        loop {
            if let Ok((rest, frame)) = parse_frame(&self.read[..]) {
                self.read = rest.to_vec();
                return frame.to_string();
            }
            if self.socket.read_buf(&mut self.read).await.unwrap_or(0) == 0 {
                return SHUT.to_owned();
            }
        }
    }
}

/// Returns a method frame for channel 1.
pub fn method(method: AMQPClass) -> AMQPFrame {
    AMQPFrame::Method(1, method)
}
