//! Tracks the hosts of the cluster members, so that this node can distinguish its peers from other machines that have a
//! certificate from the same CA.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use dwell_consensus::group::Group;
use dwell_transport::host_of;

use crate::config::Config;

/// The hosts of the current members or, until those are known, of the bootstrap members. Cheap to clone.
#[derive(Clone)]
pub struct ClusterHosts {
    configured: Arc<[String]>,
    group: Arc<OnceLock<Group>>,
}

impl ClusterHosts {
    /// Creates the set of hosts from the configured members. On a node that is joining a cluster, the set is initially
    /// empty.
    pub fn new(config: &Config) -> ClusterHosts {
        let configured =
            config.first_members().into_values().map(|address| host_of(&address.peer).to_owned()).collect();
        ClusterHosts { configured, group: Arc::default() }
    }

    /// Starts tracking the membership of `group`.
    pub fn follow(&self, group: &Group) {
        let _ = self.group.set(group.clone());
    }

    /// Returns all known hosts.
    pub fn all(&self) -> Vec<String> {
        let members = self.group.get().map(|group| group.status().members).unwrap_or_default();
        self.trusted(members.iter().map(|(_, address, _)| host_of(&address.peer).to_owned()).collect())
    }

    fn trusted(&self, members: BTreeSet<String>) -> Vec<String> {
        // The configuration still lists the members that have been removed since the bootstrap.
        if members.is_empty() { self.configured.to_vec() } else { members.into_iter().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_hosts_are_trusted_only_until_the_membership_is_known() {
        let hosts = ClusterHosts { configured: ["kept", "removed"].map(String::from).into(), group: Arc::default() };
        assert_eq!(hosts.all(), ["kept", "removed"]);
        assert_eq!(hosts.trusted(["added", "kept"].map(String::from).into()), ["added", "kept"]);
    }
}
