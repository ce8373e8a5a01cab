//! The first bytes that come to each port of a whole node without TLS, from somebody who has no login: the node goes on, and lets go of
//! the connection. The first byte of an input chooses the port.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dwell_server::Config;
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

use crate::conversations;
use crate::subject::Subject;

const CLIENTS: u8 = 0;
const PEERS: u8 = 1;
const HTTP: u8 = 2;
const AMQP: u8 = 3;
/// Who hangs up at once is not listened to. So long it is waited for more of an answer.
const QUIET: Duration = Duration::from_millis(2);
/// Nothing that a port waits for takes as long. Then it hangs.
const PATIENCE: Duration = Duration::from_secs(60);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Of a node that serves, by their numbers.
static PORTS: LazyLock<[SocketAddr; 4]> = LazyLock::new(|| {
    // libFuzzer ends the process without dropping anything: the next run clears this away.
    let directory = std::env::current_exe().unwrap().with_file_name("fuzzed-node");
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("password"), "a password of nobody here").unwrap();
    let ports: [u16; 4] = dwell_local_cluster::free_ports(4).unwrap().try_into().unwrap();
    let addresses @ [client_address, peer_address, http_address, amqp_address] =
        ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let config = Config {
        data_dir: directory.join("data"),
        client_address,
        peer_address,
        http_address,
        amqp_address: Some(amqp_address),
        authentication: true,
        initial_password_file: Some(directory.join("password")),
        ..Config::default()
    };
    std::thread::spawn(|| {
        RUNTIME.block_on(dwell_server::run(config)).unwrap();
        // It was told to stop, by a signal that libFuzzer does not see any more.
        std::process::exit(0);
    });
    while !answer(http_address, b"GET /readyz HTTP/1.0\r\n\r\n").is_some_and(|answer| answer.ends_with(b"\nready\n")) {
        std::thread::sleep(QUIET);
    }
    addresses
});

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// A connection with one call of gRPC, whose request is empty. Its metadata are not compressed.
fn call(method: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    let usual = [(":method", "POST"), (":scheme", "http"), (":path", method), ("content-type", "application/grpc")];
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let fields = usual.iter().chain(metadata).flat_map(|(name, value)| [vec![0], text(name), text(value)].concat());
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    [preface, frame(4, 0, 0, &[]), frame(1, 4, 1, &fields.collect::<Vec<_>>()), frame(0, 1, 1, &[0; 5])].concat()
}

pub fn subject() -> Subject {
    let list = "/dwell.v1.Queues/ListQueues";
    let passed_on = [("dwell-passed-on-by", "2"), ("dwell-caller", "nobody"), ("dwell-caller-address", "127.0.0.2:1")];
    let said = [
        (CLIENTS, call("/grpc.health.v1.Health/Check", &[("grpc-timeout", "100m")])),
        (CLIENTS, call(list, &[("authorization", "Basic YTpi"), ("dwell-consistency", "stale")])),
        (CLIENTS, call(list, &[("authorization", "Bearer a.b.c")])),
        (PEERS, call(list, &passed_on)),
        (HTTP, b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\nGET /healthz HTTP/1.1\r\n\r\n".to_vec()),
        (AMQP, [b"AMQP\0\0\x09\x01", &conversations::subject().samples[0][..]].concat()),
    ];
    let samples = said.into_iter().map(|(port, said)| Bytes::from([vec![port], said].concat())).collect();
    Subject { samples, protobuf_from: None, read }
}

fn read(input: &[u8]) {
    if let Some((port, said)) = input.split_first() {
        assert!(answer(PORTS[usize::from(*port) % PORTS.len()], said).is_some(), "the port takes no connection");
    }
}

/// All that a port answers to who says this, and nothing more. None if it is not there.
fn answer(port: SocketAddr, said: &[u8]) -> Option<Vec<u8>> {
    let mut stream = connect(port)?;
    let mut answer = Vec::new();
    // Whoever says nonsense may be cut off in the middle of it.
    let _ = stream.write_all(said);
    stream.set_read_timeout(Some(QUIET)).unwrap();
    let _ = stream.read_to_end(&mut answer);
    let _ = stream.shutdown(Shutdown::Write);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let hangs = stream.read_to_end(&mut answer).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    assert!(!hangs, "the port does not end a connection whose other end is closed");
    Some(answer)
}

/// From another address each time: one that has had wrong passwords waits seconds for its next answer.
fn connect(port: SocketAddr) -> Option<TcpStream> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, high, low, 1), 0).into()).unwrap();
    let stream = RUNTIME.block_on(socket.connect(port)).ok()?.into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    Some(stream)
}
