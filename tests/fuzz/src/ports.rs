//! Fuzzes a node's plaintext ports as an unauthenticated client. The node must keep running and must release the
//! connection. The first input byte selects the port.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dwell_server::{Config, Extensions};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

use crate::target::Target;
use crate::{amqp, amqp1};

const CLIENTS: u8 = 0;
const PEERS: u8 = 1;
const HTTP: u8 = 2;
pub const AMQP: u8 = 3;
/// The time to wait for more response bytes before closing the connection. If the client disconnected immediately, the
/// server would ignore its input.
const QUIET: Duration = Duration::from_millis(2);
/// How long to wait for a response before the server is considered hung. This is longer than any of the server's own
/// timeouts on these ports.
const TIMEOUT: Duration = Duration::from_secs(60);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

static PORTS: LazyLock<[SocketAddr; 4]> = LazyLock::new(|| start_node(true));

/// Starts a node, and returns its addresses, indexed by the port constants above.
pub fn start_node(authentication: bool) -> [SocketAddr; 4] {
    // libFuzzer exits without running destructors, so each run removes the previous run's directory.
    let name = if authentication { "fuzzed-node" } else { "fuzzed-open-node" };
    let directory = std::env::current_exe().unwrap().with_file_name(name);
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
        api_enabled: false,
        authentication,
        initial_password_file: authentication.then(|| directory.join("password")),
        ..Config::default()
    };
    std::thread::spawn(|| {
        let extensions = Extensions { serve_amqp1: Some(dwell_amqp1::serve), ..Extensions::default() };
        RUNTIME.block_on(dwell_server::run(config, extensions)).unwrap();
        // The server caught a termination signal and stopped. Exit the process here, because the server's signal
        // handler has replaced libFuzzer's.
        std::process::exit(0);
    });
    while !answer(http_address, b"GET /readyz HTTP/1.0\r\n\r\n").is_some_and(|answer| answer.ends_with(b"\nready\n")) {
        std::thread::sleep(QUIET);
    }
    addresses
}

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Returns the bytes that an HTTP/2 client sends to make one gRPC call with an empty request and uncompressed metadata.
fn call(method: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    let usual = [(":method", "POST"), (":scheme", "http"), (":path", method), ("content-type", "application/grpc")];
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let fields = usual.iter().chain(metadata).flat_map(|(name, value)| [vec![0], text(name), text(value)].concat());
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    [preface, frame(4, 0, 0, &[]), frame(1, 4, 1, &fields.collect::<Vec<_>>()), frame(0, 1, 1, &[0; 5])].concat()
}

pub fn target() -> Target {
    let list = "/dwell.v1.Queues/ListQueues";
    let forwarded = [("dwell-passed-on-by", "2"), ("dwell-caller", "nobody"), ("dwell-caller-address", "127.0.0.2:1")];
    let requests = [
        (CLIENTS, call("/grpc.health.v1.Health/Check", &[("grpc-timeout", "100m")])),
        (CLIENTS, call(list, &[("authorization", "Basic YTpi"), ("dwell-consistency", "stale")])),
        (CLIENTS, call(list, &[("authorization", "Bearer a.b.c")])),
        (PEERS, call(list, &forwarded)),
        (HTTP, b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\nGET /healthz HTTP/1.1\r\n\r\n".to_vec()),
        (AMQP, [b"AMQP\0\0\x09\x01", &amqp::target().samples[0][..]].concat()),
        (AMQP, amqp1::login().to_vec()),
    ];
    let samples = requests.into_iter().map(|(port, request)| Bytes::from([vec![port], request].concat())).collect();
    Target { samples, protobuf_offset: None, read }
}

fn read(input: &[u8]) {
    if let Some((port, request)) = input.split_first() {
        assert!(answer(PORTS[usize::from(*port) % PORTS.len()], request).is_some(), "cannot connect to the port");
    }
}

/// Sends `request` to a port and returns the complete response, or `None` if the connection cannot be established.
pub fn answer(port: SocketAddr, request: &[u8]) -> Option<Vec<u8>> {
    let mut stream = connect(port)?;
    let mut answer = Vec::new();
    // The server may close the connection partway through an invalid request.
    let _ = stream.write_all(request);
    stream.set_read_timeout(Some(QUIET)).unwrap();
    let _ = stream.read_to_end(&mut answer);
    let _ = stream.shutdown(Shutdown::Write);
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let hangs = stream.read_to_end(&mut answer).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    assert!(!hangs, "the server kept the connection open after the client closed it");
    Some(answer)
}

/// Connects to `port` from a new source address. This avoids login throttling, which delays responses to an address by
/// several seconds after failed logins.
fn connect(port: SocketAddr) -> Option<TcpStream> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, high, low, 1), 0).into()).unwrap();
    let stream = RUNTIME.block_on(socket.connect(port)).ok()?.into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    Some(stream)
}
