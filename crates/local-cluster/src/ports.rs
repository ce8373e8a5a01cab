//! Free ports for servers.
//!
//! They are taken from outside the range that the kernel gives to outgoing connections: otherwise some client's
//! connection may sit on a server's port while that server is down, and the server cannot come back.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use parking_lot::Mutex;
use tokio::net::TcpSocket;

use crate::error::LocalClusterError;

/// Where to look: below the usual ephemeral range, above what well-known services use.
const CANDIDATES: Range<u16> = 15_000..32_000;

const COUNT: u16 = CANDIDATES.end - CANDIDATES.start;

/// So many neighbouring ports are one process's alone.
const BLOCK: u16 = 100;

/// The blocks of this process, by their first ports. It claims one by binding that number for UDP, which ends with the process.
static CLAIMED: Mutex<BTreeMap<u16, UdpSocket>> = Mutex::new(BTreeMap::new());

/// Offset of this process's first candidate. By lot, so that it seldom has the ports of one that has just ended.
static START: OnceLock<u16> = OnceLock::new();

/// How many candidates were looked at. With one start for the process, two clusters that start at the same time are
/// not given the same ports.
static NEXT: AtomicU16 = AtomicU16::new(0);

/// Picks `wanted` ports of 127.0.0.1 that are free now, for servers that are started soon.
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

/// False if another process picks from the block of this port: a port that is free may be meant for one of its servers.
fn claim(port: u16) -> bool {
    match CLAIMED.lock().entry(port - port % BLOCK) {
        Entry::Occupied(_) => true,
        Entry::Vacant(block) => UdpSocket::bind((Ipv4Addr::LOCALHOST, *block.key())).map(|it| block.insert(it)).is_ok(),
    }
}

/// True if a server could listen on this port of 127.0.0.1 now.
pub(crate) fn is_free(port: u16) -> bool {
    // Without listening, which would take the port: from another who looks at it, and for longer if a process is started meanwhile,
    // since that has all our sockets for a moment.
    let bind =
        |socket: TcpSocket| socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into()));
    TcpSocket::new_v4().and_then(bind).is_ok()
}

/// Empty when the system does not say, or gives so much to outgoing connections that it cannot be avoided.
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
    fn ports_of_a_block_that_somebody_else_has_claimed_are_passed_over() {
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
