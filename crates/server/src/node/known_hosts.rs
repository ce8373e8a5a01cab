//! Tracks the hosts of the cluster members, so that this node can distinguish its peers from other machines that have a
//! certificate from the same CA.

use std::sync::{Arc, OnceLock};

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_transport::{KnownHosts, host_of};

use crate::config::Config;

/// The hosts whose certificates identify a node.
#[derive(Clone)]
pub struct ClusterHosts {
    /// The hosts in `members` or `join_hosts`, which still list the nodes that have been removed.
    configured: Vec<String>,
    extra: Vec<String>,
    system: Arc<OnceLock<System>>,
}

struct System {
    group: Group,
    catalog_sync: CatalogSync,
    began_empty: bool,
}

/// This node's view of the members' hosts.
#[derive(Default)]
struct View {
    members: Vec<String>,
    /// The hosts that other members report from a newer membership.
    newer: Vec<String>,
    /// Whether the node began without a log and has not caught up. Its membership may then be arbitrarily old.
    is_replaying: bool,
}

impl ClusterHosts {
    /// Creates the set of hosts from the configuration.
    pub fn new(config: &Config) -> ClusterHosts {
        let configured = match config.join {
            true => config.join_hosts.clone(),
            false => config.first_members().into_values().map(|address| host_of(&address.peer).to_owned()).collect(),
        };
        ClusterHosts { configured, extra: config.peer_tls_extra_hosts.clone(), system: Arc::default() }
    }

    /// Starts tracking the membership of the system group. Call this before the node serves its peers.
    pub fn follow(&self, group: &Group, catalog_sync: &CatalogSync) {
        let began_empty = group.status().members.is_empty();
        let _ = self.system.set(System { group: group.clone(), catalog_sync: catalog_sync.clone(), began_empty });
    }

    /// Returns the hosts that may authenticate as a node on the client port.
    pub fn for_client_port(&self) -> KnownHosts {
        let hosts = self.clone();
        Arc::new(move || hosts.administrators(hosts.view()))
    }

    /// Returns the hosts that may call the peer port.
    pub fn for_peer_port(&self) -> KnownHosts {
        let hosts = self.clone();
        Arc::new(move || hosts.peers(hosts.view()))
    }

    fn view(&self) -> View {
        let Some(System { group, catalog_sync, began_empty }) = self.system.get() else { return View::default() };
        View {
            members: group.status().members.iter().map(|(_, address, _)| host_of(&address.peer).to_owned()).collect(),
            newer: group.reports.newer_members().iter().map(|address| host_of(address).to_owned()).collect(),
            is_replaying: *began_empty && !catalog_sync.has_caught_up(),
        }
    }

    fn administrators(&self, view: View) -> Vec<String> {
        if view.members.is_empty() { self.configured.clone() } else { view.members }
    }

    fn peers(&self, view: View) -> Vec<String> {
        let mut hosts = view.members;
        if hosts.is_empty() || view.is_replaying {
            hosts.extend_from_slice(&self.configured);
        }
        hosts.extend(view.newer);
        hosts.extend_from_slice(&self.extra);
        hosts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(hosts: &str) -> Vec<String> {
        hosts.split_whitespace().map(String::from).collect()
    }

    fn hosts(configured: &str, extra: &str) -> ClusterHosts {
        ClusterHosts { configured: list(configured), extra: list(extra), system: Arc::default() }
    }

    fn view(members: &str) -> View {
        View { members: list(members), ..View::default() }
    }

    #[test]
    fn configured_hosts_are_trusted_only_until_the_membership_is_known() {
        let hosts = hosts("kept removed", "");
        for (members, trusted) in [("", "kept removed"), ("kept added", "kept added")] {
            assert_eq!(hosts.administrators(view(members)), list(trusted));
            assert_eq!(hosts.peers(view(members)), list(trusted));
        }
    }

    #[test]
    fn reported_and_extra_hosts_are_trusted_only_as_peers() {
        let lagging = || View { newer: list("added"), ..view("kept") };
        assert_eq!(hosts("kept", "extra").peers(lagging()), list("kept added extra"));
        assert_eq!(hosts("kept", "extra").administrators(lagging()), list("kept"));
    }

    #[test]
    fn replaying_an_old_membership_does_not_lock_out_the_leader() {
        let replaying = View { is_replaying: true, ..view("old") };
        assert_eq!(hosts("leader", "").peers(replaying), list("old leader"));
    }

    #[test]
    fn a_joining_node_trusts_only_its_join_hosts() {
        let hosts = ClusterHosts::new(&Config { join: true, join_hosts: list("kept removed"), ..Config::default() });
        assert_eq!(hosts.peers(view("")), list("kept removed"));
        assert_eq!(hosts.peers(view("kept")), list("kept"));
    }
}
