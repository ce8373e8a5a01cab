//! The network between nodes and clients, with injectable partitions, latency and packet loss.

mod rule;
mod switch;

use std::net::Ipv4Addr;

use dwell_local_cluster::run;

pub use self::rule::LinkRule;
pub use self::switch::LinkTraffic;
use self::switch::Switch;
use super::node_id::NodeId;
use crate::harness::error::HarnessError;
use crate::harness::sandbox::{Capabilities, NAME_PREFIX};

/// The endpoint number that represents all clients in the test network. Nodes use their node IDs as endpoint numbers.
pub const CLIENTS: u64 = 0;
/// The first three bytes of every IP address in the test network.
const NETWORK: [u8; 3] = [10, 213, 77];
/// The last byte of the clients' IP address.
const CLIENTS_HOST: u8 = 254;

/// The network between nodes and clients. Dropping this value removes its network namespaces and devices.
#[derive(Debug)]
pub struct Network {
    nodes: u64,
    /// The switch, or `None` if all traffic uses the loopback device and network faults are unavailable.
    switch: Option<Switch>,
    namespaces: Vec<String>,
}

impl Network {
    /// Creates a network for nodes 1 to `nodes`. Each node gets its own network namespace if the host permits it, and a
    /// loopback address otherwise.
    pub(crate) fn create(nodes: u64, seed: u64, abilities: &Capabilities) -> Result<Network, HarnessError> {
        let mut network = Network { nodes, switch: None, namespaces: Vec::new() };
        if abilities.network.is_err() {
            return Ok(network);
        }
        let device = |place: u64| format!("{NAME_PREFIX}-{place}");
        let devices: Vec<String> = (0..=nodes).map(device).collect();
        let switch = Switch::start(&devices, seed, place_of)?;
        network.switch = Some(switch);
        for node in 1..=nodes {
            let namespace = namespace_name(node);
            let device = device(node);
            run("ip", &["netns", "add", &namespace])?;
            network.namespaces.push(namespace.clone());
            run("ip", &["link", "set", &device, "netns", &namespace])?;
            let inside = ["-n", &namespace];
            set_up(&inside, "lo", None)?;
            set_up(&inside, &device, Some(network.address(node)))?;
        }
        set_up(&[], &device(CLIENTS), Some(network.address(CLIENTS)))?;
        Ok(network)
    }

    /// Returns the IP address of a node or of the clients.
    pub fn address(&self, place: u64) -> Ipv4Addr {
        let host = if place == CLIENTS { CLIENTS_HOST } else { u8::try_from(place).unwrap_or(CLIENTS_HOST - 1) };
        host_address(host, self.is_switched())
    }

    /// Returns the IP address that the clients will have once the network exists.
    pub fn clients_address(abilities: &Capabilities) -> Ipv4Addr {
        host_address(CLIENTS_HOST, abilities.network.is_ok())
    }

    /// Returns true if traffic passes through the user-space switch. Network faults can only be injected in that case.
    pub fn is_switched(&self) -> bool {
        self.switch.is_some()
    }

    /// Returns the name of a node's network namespace, if it has one.
    pub(crate) fn namespace(&self, node: NodeId) -> Option<String> {
        self.is_switched().then(|| namespace_name(node))
    }

    /// Changes the faults applied to packets sent from `from` to `to`. The opposite direction is not affected.
    pub fn change(&self, from: u64, to: u64, change: impl FnOnce(&mut LinkRule)) {
        if let Some(switch) = &self.switch {
            switch.change(from as usize, to as usize, change);
        }
    }

    /// Changes the faults applied to every link, including the links to and from clients.
    pub fn change_all(&self, mut change: impl FnMut(&mut LinkRule)) {
        for from in 0..=self.nodes {
            for to in 0..=self.nodes {
                self.change(from, to, &mut change);
            }
        }
    }

    /// Returns whether `from` can open a connection to `to`.
    pub(crate) fn can_connect(&self, from: u64, to: u64) -> bool {
        let mut is_open = true;
        self.change(from, to, |rule| is_open &= !rule.cut && !rule.firewalled);
        self.change(to, from, |rule| is_open &= !rule.cut);
        is_open
    }

    /// Removes all faults from all links.
    pub fn heal(&self) {
        self.change_all(|rule| *rule = LinkRule::default());
    }

    /// Returns the packet counters for one direction of a link.
    pub fn traffic(&self, from: u64, to: u64) -> LinkTraffic {
        self.switch.as_ref().map(|switch| switch.traffic(from as usize, to as usize)).unwrap_or_default()
    }

    /// Returns the packet counters summed over all links.
    pub fn traffic_total(&self) -> LinkTraffic {
        let mut total = LinkTraffic::default();
        for from in 0..=self.nodes {
            for to in 0..=self.nodes {
                let traffic = self.traffic(from, to);
                total.passed += traffic.passed;
                total.dropped += traffic.dropped;
            }
        }
        total
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Dropping the switch closes the tunnel devices, which removes them.
        drop(self.switch.take());
        for namespace in &self.namespaces {
            if let Err(error) = run("ip", &["netns", "delete", namespace]) {
                tracing::warn!(%error, "cannot delete a network namespace");
            }
        }
    }
}

fn host_address(host: u8, is_switched: bool) -> Ipv4Addr {
    let [first, second, third] = NETWORK;
    if is_switched { Ipv4Addr::new(first, second, third, host) } else { Ipv4Addr::new(127, first, third, host) }
}

fn namespace_name(node: NodeId) -> String {
    format!("{NAME_PREFIX}-{node}")
}

fn set_up(namespace: &[&str], device: &str, address: Option<Ipv4Addr>) -> Result<(), HarnessError> {
    let ip = |arguments: &[&str]| run("ip", &[namespace, arguments].concat());
    if let Some(address) = address {
        ip(&["address", "add", &format!("{address}/24"), "dev", device])?;
    }
    ip(&["link", "set", device, "up"])?;
    Ok(())
}

fn place_of(address: Ipv4Addr) -> Option<usize> {
    let [first, second, third, host] = address.octets();
    let place = if host == CLIENTS_HOST { CLIENTS as usize } else { usize::from(host) };
    ([first, second, third] == NETWORK).then_some(place)
}
