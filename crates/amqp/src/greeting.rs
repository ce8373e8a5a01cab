//! Chooses the version of AMQP that serves a new connection.

use dwell_transport::Connection as Socket;
use futures::future::BoxFuture;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::codec::PROTOCOL_HEADER;
use crate::io::socket::{HANDSHAKE_TIMEOUT, Protocol, read_protocol_header};
use crate::login::Peer;
use crate::metrics::Dropped;
use crate::session;

/// A function that serves a connection after it has sent the given AMQP 1.0 protocol header.
pub type ServeAmqp1 = fn(Socket, [u8; 8], Peer) -> BoxFuture<'static, ()>;

/// Reads the protocol header, and serves the connection until either side closes it.
pub async fn serve(mut socket: Socket, peer: Peer, serve_amqp1: Option<ServeAmqp1>) {
    let reading = timeout(HANDSHAKE_TIMEOUT, read_protocol_header(&mut socket));
    let protocol = match peer.stopping.run_until_cancelled(reading).await {
        Some(Ok(protocol)) => protocol,
        Some(Err(_)) => return peer.shared.metrics.dropped(Dropped::Handshake),
        None => return,
    };

    match (protocol, serve_amqp1) {
        (Protocol::Amqp091, _) => return session::serve(socket, peer).await,
        (Protocol::Amqp1(header), Some(serve_amqp1)) => return serve_amqp1(socket, header, peer).await,
        (Protocol::Amqp1(_), None) => log_missing_feature(&peer),
        (Protocol::Unknown, _) => {}
    }

    peer.shared.metrics.dropped(Dropped::Greeting);
    // The reply names the supported protocol. The client may be gone already.
    let _ = socket.write_all(&PROTOCOL_HEADER).await;
    let _ = socket.shutdown().await;
}

fn log_missing_feature(peer: &Peer) {
    if let Some(times) = peer.shared.version_warnings.should_log() {
        tracing::info!(
            from = peer.address.map(tracing::field::display),
            times,
            "refused a client that asked for AMQP 1.0, because this build lacks the `amqp1` feature; build with \
             `make full`"
        );
    }
}
