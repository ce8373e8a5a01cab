//! The connection to the RabbitMQ broker that is being drained.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use dwell_transport::{Tls, TlsFiles, Transport as _};
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{Connection, ConnectionProperties};
use tokio::net::TcpListener;

/// Parses an AMQP URI. Error messages omit the URI, to avoid leaking the password.
fn parse(uri: &str) -> anyhow::Result<AMQPUri> {
    uri.parse().map_err(|_| anyhow!("--drain must be amqp[s]://USER:PASSWORD@HOST:PORT/VHOST"))
}

/// Returns the virtual host in an AMQP URI.
pub fn parse_vhost(uri: &str) -> anyhow::Result<String> {
    let vhost = parse(uri)?.vhost;
    Ok(if vhost.is_empty() { "/".to_owned() } else { vhost })
}

/// Connects to the broker. For `amqps://`, verifies its certificate against `authority` or the system trust store.
pub async fn connect(uri: &str, authority: Option<PathBuf>) -> anyhow::Result<Connection> {
    let mut uri = parse(uri)?;
    if uri.scheme == AMQPScheme::AMQP {
        ensure!(authority.is_none(), "--drain-ca requires an amqps:// URI; amqp:// does not use TLS");
        return Ok(Connection::connect_uri(uri, ConnectionProperties::default()).await?);
    }
    let host = uri.authority.host.trim_matches(['[', ']']);
    let port = uri.authority.port;
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut broker = Tls::open(TlsFiles { identity: None, authority })?.connect(address).await?;
    // Connect through a local TLS proxy, because enabling TLS in lapin would add many dependencies. Passing lapin an
    // existing TLS stream is not an option, because it accepts only sockets.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    uri.scheme = AMQPScheme::AMQP;
    uri.authority.host = Ipv4Addr::LOCALHOST.to_string();
    uri.authority.port = listener.local_addr()?.port();
    // This task keeps the proxy's port bound, so that no other process can take over the port and receive the password.
    // If the proxy fails, the AMQP client (lapin) sees a lost connection.
    tokio::spawn(async move {
        let (mut own, _) = listener.accept().await?;
        own.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut own, &mut broker).await
    });
    Ok(Connection::connect_uri(uri, ConnectionProperties::default()).await?)
}
