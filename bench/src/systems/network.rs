//! Cluster networking: either loopback, or one network namespace per node so that nodes can be partitioned.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::Context as _;

use super::interface::NODES;

/// The prefix for network namespace and device names.
const PREFIX: &str = "dwell-bn";
/// The first three octets of the subnet.
const NET: [u8; 3] = [10, 213, 78];
/// The last octet of the host's IP address. Clients connect from this address.
const CLIENTS: u8 = 254;

/// The network that the nodes run on.
#[derive(Debug)]
pub enum Network {
    /// All nodes use 127.0.0.1.
    Loopback,
    /// Each node has its own network namespace, connected to the others and to the clients by a bridge.
    Namespaces(Namespaces),
}

/// A guard that removes the network namespaces and devices on drop.
#[derive(Debug)]
pub struct Namespaces(());

impl Network {
    /// Creates a network namespace for each node. Requires root and iproute2.
    pub fn namespaces() -> anyhow::Result<Network> {
        remove();
        let namespaces = Namespaces(());
        let bridge = format!("{PREFIX}-br");
        let [a, b, c] = NET;
        ip(&["link", "add", &bridge, "type", "bridge"])?;
        ip(&["address", "add", &format!("{a}.{b}.{c}.{CLIENTS}/24"), "dev", &bridge])?;
        ip(&["link", "set", &bridge, "up"])?;
        for node in 0..NODES {
            let name = namespace(node);
            let outside = device(node);
            ip(&["netns", "add", &name])?;
            ip(&["link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
            ip(&["link", "set", &outside, "master", &bridge, "up"])?;
            ip(&["-n", &name, "address", "add", &format!("{}/24", address(node)), "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
        }
        Ok(Network::Namespaces(namespaces))
    }

    /// Returns the IP address of a node.
    pub fn address(&self, node: usize) -> Ipv4Addr {
        match self {
            Network::Loopback => Ipv4Addr::LOCALHOST,
            Network::Namespaces(_) => address(node),
        }
    }

    /// Returns the requested number of free ports.
    pub fn ports(&self, wanted: usize) -> anyhow::Result<Vec<u16>> {
        Ok(dwell_local_cluster::free_ports(wanted)?)
    }

    /// Wraps `command` to run in the node's network namespace, if it has one.
    pub fn inside(&self, node: usize, command: Command) -> Command {
        let Network::Namespaces(_) = self else { return command };
        // `ip` replaces itself with the program, so the wrapper does not add a process.
        let mut wrapped = Command::new("ip");
        wrapped.args(["netns", "exec", &namespace(node)]).arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => wrapped.env(name, value),
                None => wrapped.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            wrapped.current_dir(directory);
        }
        wrapped
    }

    /// If `cut` is true, isolates a node from its peers and clients by silently dropping its packets. Otherwise,
    /// reconnects the node.
    pub fn set_cut(&self, node: usize, cut: bool) -> anyhow::Result<()> {
        anyhow::ensure!(matches!(self, Network::Namespaces(_)), "partitioning a node requires network namespaces");
        // Detach the link from the bridge but leave it up, so that the node detects no change.
        let outside = device(node);
        match cut {
            true => ip(&["link", "set", &outside, "nomaster"]),
            false => ip(&["link", "set", &outside, "master", &format!("{PREFIX}-br")]),
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        remove();
    }
}

/// Removes the network namespaces and devices, including any left behind by a killed run.
fn remove() {
    let quietly = |arguments: &[&str]| {
        // Ignore errors, because there is usually nothing to remove.
        let _ = Command::new("ip").args(arguments).output();
    };
    for node in 0..NODES {
        quietly(&["netns", "delete", &namespace(node)]);
        quietly(&["link", "delete", &device(node)]);
    }
    quietly(&["link", "delete", &format!("{PREFIX}-br")]);
}

fn address(node: usize) -> Ipv4Addr {
    let [a, b, c] = NET;
    Ipv4Addr::new(a, b, c, u8::try_from(node + 1).unwrap_or(CLIENTS - 1))
}

fn namespace(node: usize) -> String {
    format!("{PREFIX}-{}", node + 1)
}

fn device(node: usize) -> String {
    format!("{PREFIX}-v{}", node + 1)
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments).output().context("cannot run `ip` (iproute2)")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "`ip {}`: {}", arguments.join(" "), errors.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_leaves_commands_unchanged_and_cannot_be_partitioned() {
        let command = Network::Loopback.inside(1, Command::new("true"));
        assert_eq!(command.get_program(), "true");
        assert!(Network::Loopback.set_cut(0, true).is_err());
    }
}
