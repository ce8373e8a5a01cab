//! Tracks the hosts of the cluster members, so that this node can distinguish its peers from other machines that have a
//! certificate from the same CA.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use dwell_consensus::group::Group;
use dwell_transport::host_of;

use crate::config::Config;

/// The hosts of the bootstrap members and of the current members. Cheap to clone.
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

    /// Starts tracking the membership of `group`, so that the known hosts always include the group's current members.
    pub fn follow(&self, group: &Group) {
        let _ = self.group.set(group.clone());
    }

    /// Returns all known hosts, without duplicates.
    pub fn all(&self) -> Vec<String> {
        let members = self.group.get().map(|group| group.status().members).unwrap_or_default();
        let members = members.iter().map(|(_, address, _)| host_of(&address.peer).to_owned());
        let all: BTreeSet<String> = members.chain(self.configured.iter().cloned()).collect();
        all.into_iter().collect()
    }
}
