//! A user-space switch that forwards, delays or drops IP packets between the tunnel devices of nodes and clients.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tun_rs::{AsyncDevice, DeviceBuilder};

use crate::harness::error::{HarnessError, system_error};
use crate::harness::network::rule::{LinkRule, PacketFilter, Verdict};

/// The maximum packet size. It is much larger than the standard Ethernet MTU to save CPU time, which the switch shares
/// with the servers. Forwarding has a fixed cost per packet.
pub(super) const MTU: u16 = 9000;
/// Maximum number of packets queued on a delayed link. Excess packets are dropped, as in a router.
const QUEUE_PACKETS_MAX: usize = 4096;

/// Cumulative packet counters for one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkTraffic {
    /// Number of packets delivered.
    pub passed: u64,
    /// Number of packets dropped, either because of the link's rule or because of a full queue.
    pub dropped: u64,
}

#[derive(Debug)]
struct Link {
    judge: Mutex<PacketFilter>,
    delayed: mpsc::Sender<DelayedPacket>,
    passed: AtomicU64,
    dropped: AtomicU64,
}

#[derive(Debug)]
struct DelayedPacket {
    due: Instant,
    packet: Box<[u8]>,
}

/// All links, indexed by sender and receiver.
#[derive(Debug)]
struct Links {
    places: usize,
    links: Vec<Link>,
}

impl Links {
    fn get(&self, from: usize, to: usize) -> Option<&Link> {
        (from < self.places && to < self.places).then(|| &self.links[from * self.places + to])
    }
}

/// A switch that forwards packets on a dedicated thread until it is dropped.
#[derive(Debug)]
pub(super) struct Switch {
    links: Arc<Links>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Switch {
    /// Creates a tunnel device for each endpoint and starts forwarding between them. `place_of` maps a destination
    /// address to the index of its endpoint.
    pub(super) fn start(
        device_names: &[String],
        seed: u64,
        place_of: fn(Ipv4Addr) -> Option<usize>,
    ) -> Result<Switch, HarnessError> {
        let places = device_names.len();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(system_error("start the switch's executor"))?;
        let entered = runtime.enter();
        let devices: Vec<Arc<AsyncDevice>> = device_names
            .iter()
            .map(|name| {
                let device = DeviceBuilder::new().name(name).mtu(MTU).enable(false).build_async();
                device.map(Arc::new).map_err(system_error(format!("create the tunnel device {name}")))
            })
            .collect::<Result<_, _>>()?;
        let (senders, receivers): (Vec<_>, Vec<_>) =
            (0..places * places).map(|_| mpsc::channel(QUEUE_PACKETS_MAX)).unzip();
        let links = senders.into_iter().enumerate().map(|(index, delayed)| Link {
            judge: Mutex::new(PacketFilter::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(index as u64))),
            delayed,
            passed: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
        });
        let links = Arc::new(Links { places, links: links.collect() });
        for (from, device) in devices.iter().enumerate() {
            runtime.spawn(forward(from, device.clone(), devices.clone(), links.clone(), place_of));
        }
        for (index, receiver) in receivers.into_iter().enumerate() {
            let from = index / places;
            let to = index % places;
            runtime.spawn(deliver_late(receiver, devices[to].clone(), links.clone(), (from, to)));
        }
        drop(entered);
        let (stop, stopped) = oneshot::channel();
        // Forward packets on one dedicated thread, so that they are not delayed by workload tasks or lock contention.
        let thread = std::thread::Builder::new().name("switch".to_owned()).spawn(move || {
            // Stop when the shutdown signal arrives or its sender is dropped.
            let _ = runtime.block_on(stopped);
        });
        let thread = thread.map_err(system_error("start the switch's thread"))?;
        Ok(Switch { links, stop: Some(stop), thread: Some(thread) })
    }

    /// Changes the faults applied to packets sent from `from` to `to`.
    pub(super) fn change(&self, from: usize, to: usize, change: impl FnOnce(&mut LinkRule)) {
        if let Some(link) = self.links.get(from, to) {
            change(&mut link.judge.lock().rule);
        }
    }

    /// Returns the packet counters of a link.
    pub(super) fn traffic(&self, from: usize, to: usize) -> LinkTraffic {
        self.links.get(from, to).map_or_else(LinkTraffic::default, |link| LinkTraffic {
            passed: link.passed.load(Ordering::Relaxed),
            dropped: link.dropped.load(Ordering::Relaxed),
        })
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // Ignore the result. The thread panics only if a forwarding task has panicked, and that panic has already
            // been reported.
            let _ = thread.join();
        }
    }
}

async fn forward(
    from: usize,
    device: Arc<AsyncDevice>,
    devices: Vec<Arc<AsyncDevice>>,
    links: Arc<Links>,
    place_of: fn(Ipv4Addr) -> Option<usize>,
) {
    let mut buffer = vec![0; usize::from(MTU) + 64];
    loop {
        let length = match device.recv(&mut buffer).await {
            Ok(length) => length,
            Err(error) => {
                // Reads fail while the device is down or moving to another namespace, so retry.
                tracing::debug!(from, %error, "cannot read from a tunnel device");
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        let packet = &buffer[..length];
        let Some(to) = destination(packet).and_then(place_of) else { continue };
        let Some(link) = links.get(from, to) else { continue };
        let verdict = link.judge.lock().judge(packet, Instant::now());
        match verdict {
            Verdict::Pass => send(link, &devices[to], packet).await,
            Verdict::Drop => count(&link.dropped),
            Verdict::Delay(delay) => {
                let late = DelayedPacket { due: Instant::now() + delay, packet: packet.into() };
                if link.delayed.try_send(late).is_err() {
                    count(&link.dropped);
                }
            }
        }
    }
}

/// Delivers delayed packets on a link as they become due, preserving their order.
async fn deliver_late(
    mut packets: mpsc::Receiver<DelayedPacket>,
    device: Arc<AsyncDevice>,
    links: Arc<Links>,
    (from, to): (usize, usize),
) {
    let Some(link) = links.get(from, to) else { return };
    while let Some(DelayedPacket { due, packet }) = packets.recv().await {
        tokio::time::sleep_until(due).await;
        // Packets that are in flight when the link is cut are lost.
        if link.judge.lock().rule.cut {
            count(&link.dropped);
        } else {
            send(link, &device, &packet).await;
        }
    }
}

async fn send(link: &Link, device: &AsyncDevice, packet: &[u8]) {
    match device.send(packet).await {
        Ok(_) => count(&link.passed),
        Err(error) => {
            tracing::debug!(%error, "cannot write to a tunnel device");
            count(&link.dropped);
        }
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Returns the destination address of a packet, or `None` if it is not IPv4.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let address: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    (packet[0] >> 4 == 4).then(|| Ipv4Addr::from(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_destination_of_ipv4_packets_only() {
        let mut packet = [0; 20];
        packet[0] = 0x45;
        packet[16..].copy_from_slice(&[10, 1, 2, 3]);
        assert_eq!(destination(&packet), Some(Ipv4Addr::new(10, 1, 2, 3)));
        packet[0] = 0x60;
        assert_eq!(destination(&packet), None);
        assert_eq!(destination(&packet[..12]), None);
    }
}
