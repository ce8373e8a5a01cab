//! What comes in: many handshakes at a time, so that nobody waits for one who is slow.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use dwell_shares::Shares;
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::Tls;
use super::files::{named_in, names_any};
use super::trust::lost;
use crate::{Connection, Door, Incoming, PREFACE_BYTES, Place, Remote, source_of, tcp};

/// How long who connected may take until he says something.
const FIRST_WORD_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one who was refused may take to hear it.
const FAREWELL: Duration = Duration::from_secs(1);
/// Handshakes under way at a time, shared out between addresses: each may hold some 64 KiB. Who has no share left waits for its own.
pub(super) const HANDSHAKES_MAX: usize = 256;
/// The first byte of a TLS handshake (RFC 8446, section 5.1), and of none in HTTP.
pub(super) const HANDSHAKE: u8 = 0x16;
/// How an HTTP/2 server begins (RFC 9113, section 3.4): SETTINGS without any.
const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
/// How it ends for want of TLS: GOAWAY with INADEQUATE_SECURITY, and no stream served.
const INADEQUATE_SECURITY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc];
/// What each of its frames begins with (section 4.1): three bytes of length, one of type, and what is of no concern here.
const FRAME_HEADER_BYTES: usize = 9;
/// The type of the frame that a call begins with.
const HEADERS: u8 = 1;

/// The connections that were agreed on.
pub(super) fn incoming(listener: TcpListener, tls: Tls, door: Door) -> Incoming {
    let under_way = Shares::new(HANDSHAKES_MAX);
    // The door bounds how many there are.
    tcp::accepted(listener, door)
        // A handshake is under way once there is something of it: silent ones hold up nobody.
        .map(speaks)
        .buffer_unordered(usize::MAX)
        .filter_map(|speaking| async { speaking })
        .map(move |(stream, place)| handshake(stream, place, tls.clone(), under_way.clone()))
        .buffer_unordered(usize::MAX)
        .filter_map(|agreed| async { agreed.map(Ok) })
        .boxed()
}

async fn speaks((stream, place): (TcpStream, Place)) -> Option<(TcpStream, Place)> {
    match tokio::time::timeout(FIRST_WORD_TIMEOUT, stream.peek(&mut [0])).await {
        Ok(Ok(1)) => Some((stream, place)),
        _ => None,
    }
}

async fn handshake(stream: TcpStream, place: Place, tls: Tls, under_way: Shares<IpAddr>) -> Option<Connection> {
    let peer = stream.peer_addr().ok()?;
    let in_turn = async {
        let _share = under_way.wait_for(source_of(peer.ip()), 1).await;
        // Boxed, so that those who wait do not take its memory.
        Box::pin(agree(stream, &tls)).await
    };
    let outcome = tokio::time::timeout(HANDSHAKE_TIMEOUT, in_turn).await;
    let problem = match outcome {
        Ok(Ok(connection)) => return Some(connection.at(place).must_speak()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no handshake within {HANDSHAKE_TIMEOUT:?}"),
    };
    if let Some(told) = &tls.handshake_failures {
        told();
    }
    if let Some(times) = tls.told.note() {
        tracing::warn!(
            %peer,
            problem,
            times,
            "connections were refused; of this kind only one line is written a minute"
        );
    }
    None
}

async fn agree(mut stream: TcpStream, tls: &Tls) -> io::Result<Connection> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        refuse_plain(&mut stream).await?;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak TLS"));
    }
    // From before the handshake: what changes during it is noticed.
    let current = tls.current.subscribe();
    let Some(server) = current.borrow().server.clone() else {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "there is no certificate to listen with"));
    };
    let address = stream.peer_addr().ok();
    let stream = TlsAcceptor::from(server).accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates();
    let certificate = chain.and_then(|chain| chain.first());
    if let Some(known_hosts) = &tls.known_hosts
        && !names_any(certificate, &known_hosts())
    {
        let problem = "its certificate names none of the hosts that are known here";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, problem));
    }
    let remote = Remote { address, certificate: certificate.and_then(|own| named_in(own)), ..Remote::default() };
    let chain: Option<Vec<_>> = chain.map(|chain| chain.iter().map(|one| one.clone().into_owned()).collect());
    let connection = Connection::new(stream).with(remote);
    Ok(match chain {
        Some(chain) => connection.until(lost(chain, current)),
        None => connection,
    })
}

/// Says it in HTTP/2, so that every gRPC client can tell its user what this means.
async fn refuse_plain(stream: &mut TcpStream) -> io::Result<()> {
    stream.write_all(&EMPTY_SETTINGS).await?;
    // A client that has not called yet sees its connection end, and not why. One that does not call is told all the same.
    let _ = tokio::time::timeout(FAREWELL, called(stream)).await;
    stream.write_all(&INADEQUATE_SECURITY).await?;
    stream.shutdown().await?;
    // Closed before all of it is read, the connection would be reset, and the answer with it.
    let _ = tokio::time::timeout(FAREWELL, tokio::io::copy(stream, &mut tokio::io::sink())).await;
    Ok(())
}

/// Reads up to the first call.
async fn called(stream: &mut TcpStream) -> io::Result<()> {
    let mut skipped = PREFACE_BYTES as u64;
    loop {
        tokio::io::copy(&mut (&mut *stream).take(skipped), &mut tokio::io::sink()).await?;
        let mut header = [0; FRAME_HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        let [high, middle, low, kind, ..] = header;
        if kind == HEADERS {
            return Ok(());
        }
        skipped = u32::from_be_bytes([0, high, middle, low]).into();
    }
}
