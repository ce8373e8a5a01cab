//! Pod ordinals and addresses.

use std::str::FromStr;

/// The number of pod ordinals to probe for an existing cluster. An initial member that has lost its data must be able
/// to discover the cluster through any pod, including pods that were added later.
pub const PODS_PROBED_MAX: u32 = 16;
/// The placeholder for the pod ordinal in a host name template.
const ORDINAL: &str = "{ordinal}";

/// An invalid pod name or host template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    /// The pod name does not end with an ordinal.
    #[error("--pod-name must end with a hyphen and the pod's ordinal, as in dwell-0 (got `{0}`)")]
    PodName(String),
    /// The template's ordinal placeholder is missing or appears more than once.
    #[error("the host template must contain {ORDINAL} exactly once, as in dwell-{ORDINAL}.dwell-peers (got `{0}`)")]
    Host(String),
}

/// A template for pod host names, with a placeholder for the ordinal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostTemplate {
    before: String,
    after: String,
}

impl FromStr for HostTemplate {
    type Err = TopologyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(ORDINAL) {
            Some((before, after)) if !after.contains(ORDINAL) => {
                Ok(HostTemplate { before: before.to_owned(), after: after.to_owned() })
            }
            _ => Err(TopologyError::Host(text.to_owned())),
        }
    }
}

impl HostTemplate {
    /// Returns the host name of a pod.
    pub fn host(&self, ordinal: u32) -> String {
        format!("{}{ordinal}{}", self.before, self.after)
    }

    /// Returns the ordinal of the pod at `address`, or `None` if the address does not match the template.
    pub fn ordinal(&self, address: &str) -> Option<u32> {
        let (host, _port) = address.rsplit_once(':')?;
        let ordinal = host.strip_prefix(&self.before)?.strip_suffix(&self.after)?;
        // Reject `+1` and `01`, which parse as 1 but are different host names.
        ordinal.parse().ok().filter(|number: &u32| number.to_string() == ordinal)
    }
}

/// The ports that every pod listens on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// The port for clients.
    pub client: u16,
    /// The port for connections from other nodes.
    pub peer: u16,
    /// The port for metrics and health checks.
    pub http: u16,
}

/// This pod's ordinal and the addresses of all pods.
#[derive(Debug, Clone)]
pub struct Topology {
    /// This pod's ordinal, starting at 0.
    pub ordinal: u32,
    /// The number of pods that bootstrap the cluster.
    pub bootstrap_nodes: u32,
    /// The template for pod host names.
    pub hosts: HostTemplate,
    /// The ports that every pod listens on.
    pub ports: Ports,
}

impl Topology {
    /// Parses the ordinal at the end of a pod name.
    pub fn parse_ordinal(pod_name: &str) -> Result<u32, TopologyError> {
        let number = pod_name.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        number.ok_or_else(|| TopologyError::PodName(pod_name.to_owned()))
    }

    /// Returns the address at which other nodes reach a pod.
    pub fn peer_address(&self, ordinal: u32) -> String {
        format!("{}:{}", self.hosts.host(ordinal), self.ports.peer)
    }

    /// Returns the address at which clients reach a pod.
    pub fn client_address(&self, ordinal: u32) -> String {
        format!("{}:{}", self.hosts.host(ordinal), self.ports.client)
    }

    /// Returns the address at which a pod serves metrics and health checks.
    pub fn http_address(&self, ordinal: u32) -> String {
        format!("{}:{}", self.hosts.host(ordinal), self.ports.http)
    }

    /// Returns the ordinals of all other pods that may exist.
    pub fn others(&self) -> impl Iterator<Item = u32> + use<> {
        let own = self.ordinal;
        (0..PODS_PROBED_MAX.max(self.bootstrap_nodes)).filter(move |ordinal| *ordinal != own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ordinal_is_parsed_from_the_pod_name() {
        assert_eq!(Topology::parse_ordinal("my-dwell-12"), Ok(12));
        for wrong in ["dwell", "dwell-", "dwell-x", ""] {
            assert_eq!(Topology::parse_ordinal(wrong), Err(TopologyError::PodName(wrong.into())));
        }
    }

    #[test]
    fn addresses_round_trip_the_ordinal() {
        let hosts: HostTemplate = "dwell-{ordinal}.peers.ns.svc".parse().unwrap();
        assert_eq!(hosts.host(3), "dwell-3.peers.ns.svc");
        assert_eq!(hosts.ordinal("dwell-3.peers.ns.svc:7601"), Some(3));
        for other in ["dwell-3.peers.ns.svc", "dwell-3.peers:7601", "dwell-03.peers.ns.svc:1", "dwell-x.peers.ns.svc:1"]
        {
            assert_eq!(hosts.ordinal(other), None, "{other}");
        }
        for wrong in ["dwell-0.peers", "{ordinal}-{ordinal}"] {
            assert_eq!(wrong.parse::<HostTemplate>(), Err(TopologyError::Host(wrong.into())));
        }
    }
}
