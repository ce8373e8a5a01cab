//! The AMQP 1.0 gateway, for Spring Boot, JMS and RabbitMQ's current clients.
//!
//! [`dwell_amqp::Gateway`] accepts the connections, and passes those that ask for AMQP 1.0 to [`serve`]. Logins, memory
//! limits, topology and the meaning of headers come from [`dwell_amqp::common`], so both versions have the same rules.
//!
//! One task serves a whole connection. It waits for the cluster while it attaches or detaches a link, but not for a
//! publish or a settlement, so a client's settlements still arrive while its publishes are blocked.
//!
//! The modules, lowest layer first:
//!
//! - [`codec`]: the type system, frames and performatives.
//! - `error`: error conditions.
//! - `address`: the addresses of queues and exchanges.
//! - [`message`]: conversion between sections and Dwell messages.
//! - `output`, `window`: the outgoing frames of a connection, and the numbering of a session's transfers.
//! - `context`: the parts of a connection that its links share.
//! - `management`: RabbitMQ's requests for queues, exchanges and bindings.
//! - `requests`: the publishes, recalls and management requests that are in progress.
//! - `link`: the two directions of links.
//! - `session`, `connection`: the endpoints that contain them.
//! - `handshake`: SASL and `open`.

pub mod codec;
mod error;
mod address;
pub mod message;
mod output;
mod window;
mod context;
mod management;
mod requests;
mod link;
mod session;
mod connection;
mod handshake;

use std::sync::Arc;
use std::time::Duration;

use dwell_amqp::common::{CHUNKS, Heartbeat, Peer, Reader, write};
use dwell_transport::Connection as Socket;
use futures::future::{BoxFuture, join};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::codec::frame::EMPTY_FRAME;
use self::connection::Connection;
use self::handshake::Handshake;

/// The time for which a closed connection stays open, so that the client can read the reason.
const LINGER: Duration = Duration::from_secs(3);

/// Serves a connection that has sent the protocol header `header`, until either side closes it.
pub fn serve(socket: Socket, header: [u8; 8], peer: Peer) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (reader, writer) = tokio::io::split(socket);
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let heartbeat = Heartbeat::new(EMPTY_FRAME);
        let stopping = peer.stopping.clone();
        let writing = tokio::spawn(write(writer, chunks, heartbeat.clone(), Arc::default(), stopping.clone()));
        let abort = writing.abort_handle();

        let mut reader = Reader::new(reader);
        let handshake = Handshake { peer: &peer, reader: &mut reader, socket: &sender, heartbeat: &heartbeat };
        match Box::pin(handshake.run(header)).await {
            Some((login, frame_bytes_max)) => {
                Connection::new(peer, login, frame_bytes_max, sender).run(&mut reader).await;
            }
            None => drop(sender),
        }

        let _ = Box::pin(join(timeout(LINGER, writing), reader.drain(LINGER, &stopping))).await;
        abort.abort();
    })
}
