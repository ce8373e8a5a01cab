//! Finds free ports for servers.
//!
//! Ports are chosen outside the kernel's ephemeral range. Otherwise, an outgoing connection could take a stopped
//! server's port and prevent it from restarting.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::net::TcpSocket;

use crate::error::LocalClusterError;

/// The range from which ports are chosen. It lies above the ports of well-known services and below the usual ephemeral
/// range.
const CANDIDATES: Range<u16> = 15_000..32_000;

const COUNT: u16 = CANDIDATES.end - CANDIDATES.start;

/// The number of consecutive ports that a process reserves at a time.
const BLOCK: u16 = 100;

/// The blocks of ports that this process has reserved, keyed by each block's first port. A UDP socket bound to that
/// port acts as a lock on the block until the process exits.
static CLAIMED: Mutex<BTreeMap<u16, UdpSocket>> = Mutex::new(BTreeMap::new());

/// The offset of the first port that this process tries. It is chosen at random, to avoid reusing the ports of a
/// process that has just exited.
static START: OnceLock<u16> = OnceLock::new();

/// The number of ports tried so far. The counter is process-wide, so that clusters started concurrently get different
/// ports.
static NEXT: AtomicU16 = AtomicU16::new(0);

/// The ports of one node, all on 127.0.0.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePorts {
    /// The gRPC port for clients.
    pub client: u16,
    /// The gRPC port for other nodes.
    pub peer: u16,
    /// The HTTP port for metrics and health checks.
    pub http: u16,
    /// The AMQP port.
    pub amqp: u16,
    /// The port of the HTTP API and the web console.
    pub api: u16,
}

impl NodePorts {
    /// Picks ports that are currently free.
    pub(crate) fn free() -> Result<Self, LocalClusterError> {
        let ports = free_ports(5)?;
        Ok(Self { client: ports[0], peer: ports[1], http: ports[2], api: ports[3], amqp: ports[4] })
    }

    pub(crate) fn all(&self) -> [u16; 5] {
        [self.client, self.peer, self.http, self.api, self.amqp]
    }
}

/// Picks `wanted` ports that are currently free on 127.0.0.1. The caller should bind them soon.
pub fn free_ports(wanted: usize) -> Result<Vec<u16>, LocalClusterError> {
    let start = START.get_or_init(|| rand::random_range(0..COUNT));
    let ephemeral = ephemeral_range();
    let mut picked = Vec::with_capacity(wanted);
    for _ in 0..COUNT {
        if picked.len() == wanted {
            break;
        }
        let offset = (start + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT;
        let port = CANDIDATES.start + offset;
        if !ephemeral.contains(&port) && !picked.contains(&port) && claim(port) && is_free(port) {
            picked.push(port);
        }
    }
    if picked.len() < wanted {
        return Err(LocalClusterError::NoFreePorts { wanted });
    }
    Ok(picked)
}

/// Reserves the block of ports that contains `port`. Returns false if another process has reserved the block. In that
/// case the port is unsafe to use even if it looks free, because it may be assigned to a server that is still starting.
pub(crate) fn claim(port: u16) -> bool {
    match CLAIMED.lock().entry(port - port % BLOCK) {
        Entry::Occupied(_) => true,
        Entry::Vacant(block) => UdpSocket::bind((Ipv4Addr::LOCALHOST, *block.key())).map(|it| block.insert(it)).is_ok(),
    }
}

/// Returns true if a server could currently listen on this port on 127.0.0.1.
pub(crate) fn is_free(port: u16) -> bool {
    // Bind without listening, because a listening socket would make the port appear busy to concurrent checks. The
    // socket can even outlive this function, since a child process spawned in the meantime briefly inherits it.
    let bind =
        |socket: TcpSocket| socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into()));
    TcpSocket::new_v4().and_then(bind).is_ok()
}

/// Returns the kernel's ephemeral port range. Returns an empty range if the setting cannot be read, or if avoiding
/// ephemeral ports would leave too few ports to choose from.
fn ephemeral_range() -> Range<u16> {
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|text| parse_range(&text))
        .filter(|range| range.start > CANDIDATES.start + 1000)
        .unwrap_or(0..0)
}

fn parse_range(text: &str) -> Option<Range<u16>> {
    let mut numbers = text.split_whitespace().map(str::parse::<u16>);
    let first = numbers.next()?.ok()?;
    let last = numbers.next()?.ok()?;
    Some(first..last.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_in_use_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!is_free(listener.local_addr().unwrap().port()));
    }

    #[test]
    fn blocks_claimed_by_other_processes_are_skipped() {
        let mut blocks = CANDIDATES.step_by(BLOCK.into());
        let other = blocks.find_map(|first| UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()).unwrap();
        assert!(!claim(other.local_addr().unwrap().port() + 7));
        let own = free_ports(1).unwrap()[0];
        assert!(UdpSocket::bind((Ipv4Addr::LOCALHOST, own - own % BLOCK)).is_err());
    }

    #[test]
    fn picked_ports_are_distinct_and_outside_the_ephemeral_range() {
        let ports = free_ports(9).unwrap();
        let distinct: std::collections::BTreeSet<_> = ports.iter().collect();
        assert_eq!(distinct.len(), 9);
        assert!(ports.iter().all(|port| !ephemeral_range().contains(port)), "{ports:?}");
    }

    #[test]
    fn reads_the_range_as_the_kernel_writes_it() {
        assert_eq!(parse_range("32768\t60999\n"), Some(32768..61000));
        assert_eq!(parse_range("nonsense"), None);
    }
}
