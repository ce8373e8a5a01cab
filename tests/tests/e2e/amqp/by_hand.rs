//! A client whose frames are written by hand: for what lapin does not do.

use amq_protocol::frame::{AMQPFrame, ProtocolVersion, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, channel, connection};
use dwell_transport::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// What is heard of a socket that has ended.
pub const SHUT: &str = "shut";

pub struct ByHand {
    socket: Connection,
    read: Vec<u8>,
}

impl ByHand {
    /// With channel 1 open, and without heartbeats. Errors: what was said instead.
    pub async fn open(socket: Connection, mechanism: &str, response: &str) -> Result<ByHand, String> {
        let of_connection = |method| AMQPFrame::Method(0, AMQPClass::Connection(method));
        let start =
            connection::StartOk { mechanism: mechanism.into(), response: response.into(), ..Default::default() };
        let tune = connection::TuneOk { channel_max: 1, frame_max: 1 << 16, heartbeat: 0 };
        let open = connection::Open { virtual_host: "/".into() };
        let sayings = [
            vec![AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())],
            vec![of_connection(connection::AMQPMethod::StartOk(start))],
            vec![
                of_connection(connection::AMQPMethod::TuneOk(tune)),
                of_connection(connection::AMQPMethod::Open(open)),
            ],
            vec![method(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))],
        ];
        let mut client = ByHand { socket, read: Vec::new() };
        for frames in sayings {
            let said = client.ask(&frames).await;
            if said == SHUT || said.contains("Close") {
                return Err(said);
            }
        }
        Ok(client)
    }

    /// Writes these at once, and hears one.
    pub async fn ask(&mut self, frames: &[AMQPFrame]) -> String {
        let written = |frame| gen_frame(frame)(WriteContext::from(Vec::new())).unwrap().write;
        self.socket.write_all(&frames.iter().flat_map(written).collect::<Vec<u8>>()).await.unwrap();
        self.socket.flush().await.unwrap();
        self.hear().await
    }

    /// The next frame, in words.
    pub async fn hear(&mut self) -> String {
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

/// On channel 1.
pub fn method(method: AMQPClass) -> AMQPFrame {
    AMQPFrame::Method(1, method)
}
