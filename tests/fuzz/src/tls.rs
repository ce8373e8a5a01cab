//! Fuzzes the first bytes that a client sends to a TLS port. A plaintext client must receive an HTTP/2 error.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::time::Duration;

use dwell_transport::{Tls, TlsFiles, Transport as _};
use futures::StreamExt as _;
use tokio::io::AsyncReadExt as _;
use tokio::runtime::Runtime;

use crate::target::Target;

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;
/// The expected response to a plaintext client: SETTINGS, then GOAWAY with INADEQUATE_SECURITY.
const SPEAKS_TLS: [u8; 26] = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc];
/// How long to wait for a response before the listener is considered hung. This is longer than any of the listener's
/// own timeouts.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of attempts per input. The server keeps a rejected connection open for only one second, so the client can
/// miss the response if the host stalls.
const TRIES: u32 = 5;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// The address of a TLS listener that reads and discards all data after the handshake.
static PORT: LazyLock<SocketAddr> = LazyLock::new(|| {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = |file: &str| directory.path().join(file);
    std::fs::write(path("cert.pem"), own.cert.pem()).unwrap();
    std::fs::write(path("key.pem"), own.signing_key.serialize_pem()).unwrap();
    let identity = Some((path("cert.pem"), path("key.pem")));
    let tls = Tls::open(TlsFiles { identity, authority: None }).unwrap();
    let address = (Ipv4Addr::LOCALHOST, dwell_local_cluster::free_ports(1).unwrap()[0]).into();
    let mut incoming = RUNTIME.block_on(tls.listen(address)).unwrap();
    RUNTIME.spawn(async move {
        while let Some(connection) = incoming.next().await {
            let _ = connection.unwrap().read_to_end(&mut Vec::new()).await;
        }
    });
    address
});

pub fn target() -> Target {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0];
    let call = [0, 0, 1, 1, 4, 0, 0, 0, 1, 0x82];
    let plain = [&preface[..], &settings, &call].concat();
    // This is a truncated handshake record.
    let handshake = vec![HANDSHAKE, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    Target { samples: vec![plain.into(), handshake.into()], protobuf_offset: None, read }
}

fn read(input: &[u8]) {
    match input.first() {
        Some(&HANDSHAKE) | None => {
            let hangs = answer(input).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            assert!(!hangs, "the server kept the connection open after the client closed it");
        }
        Some(_) => {
            let is_rejected = |_| answer(input).is_ok_and(|answer| answer == SPEAKS_TLS);
            assert!((0..TRIES).any(is_rejected), "a plaintext client did not receive INADEQUATE_SECURITY");
        }
    }
}

/// Sends `input` to the port and returns the complete response.
fn answer(input: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(*PORT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(input)?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(answer)
}
