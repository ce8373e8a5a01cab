//! The connection to the broker that messages are taken from.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use dwell_transport::{Tls, TlsFiles, Transport as _};
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{Connection, ConnectionProperties};
use tokio::net::TcpListener;

/// The URI has the password in it, and is not repeated in the error.
fn parse(uri: &str) -> anyhow::Result<AMQPUri> {
    uri.parse().map_err(|_| anyhow!("--drain must be amqp[s]://USER:PASSWORD@HOST:PORT/VHOST"))
}

/// The virtual host that a URI names.
pub fn vhost_of(uri: &str) -> anyhow::Result<String> {
    let vhost = parse(uri)?.vhost;
    Ok(if vhost.is_empty() { "/".to_owned() } else { vhost })
}

/// Connects by `amqp://`, or by `amqps://` to a broker whose certificate is of this authority, or of one that the machine trusts.
pub async fn connect(uri: &str, authority: Option<PathBuf>) -> anyhow::Result<Connection> {
    let mut uri = parse(uri)?;
    if uri.scheme == AMQPScheme::AMQP {
        ensure!(authority.is_none(), "--drain-ca is for amqps://, and amqp:// has no TLS");
        return Ok(Connection::connect_uri(uri, ConnectionProperties::default()).await?);
    }
    let (host, port) = (uri.authority.host.trim_matches(['[', ']']), uri.authority.port);
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut broker = Tls::open(TlsFiles { identity: None, authority })?.connect(address).await?;
    // lapin's own TLS would bring many more libraries, and it takes no stream but a socket: so it is led through one on loopback.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    uri.scheme = AMQPScheme::AMQP;
    (uri.authority.host, uri.authority.port) = (Ipv4Addr::LOCALHOST.to_string(), listener.local_addr()?.port());
    // It has the port to its end, so that nobody else is sent the password there. What breaks it, lapin sees as a lost connection.
    tokio::spawn(async move {
        let (mut own, _) = listener.accept().await?;
        own.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut own, &mut broker).await
    });
    Ok(Connection::connect_uri(uri, ConnectionProperties::default()).await?)
}
