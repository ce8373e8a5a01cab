//! The manifest file, which persists a cluster's member list across restarts.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{LocalClusterError, file_error};
use crate::options::{FirstPort, LocalClusterOptions};
use crate::ports::{self, NodePorts};

const VERSION: u32 = 1;
const FILE_NAME: &str = "cluster.json";
/// The difference between the port numbers of consecutive nodes, when ports are assigned from a base port.
const PORT_STRIDE: u16 = 10;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    version: u32,
    /// The ports of each node, ordered by node ID.
    pub(crate) nodes: Vec<NodePorts>,
}

impl Manifest {
    /// Loads the manifest from the cluster's directory. If there is none, chooses ports and writes a new manifest.
    pub(crate) fn load_or_create(options: &LocalClusterOptions) -> Result<Self, LocalClusterError> {
        if options.nodes == 0 || options.nodes > LocalClusterError::NODES_MAX {
            return Err(LocalClusterError::Nodes(options.nodes));
        }
        let path = options.directory.join(FILE_NAME);
        if !path.exists() {
            let manifest = Self { version: VERSION, nodes: choose_ports(options)? };
            manifest.write(&path)?;
            return Ok(manifest);
        }
        let manifest = Self::read(&path)?;
        if manifest.nodes.len() != options.nodes {
            return Err(LocalClusterError::SizeMismatch {
                directory: options.directory.clone(),
                found: manifest.nodes.len(),
                wanted: options.nodes,
            });
        }
        if let FirstPort::Required(wanted) = options.first_port
            && consecutive_ports(wanted, options.nodes)?[0].client != manifest.nodes[0].client
        {
            let directory = options.directory.clone();
            return Err(LocalClusterError::PortMismatch { directory, found: manifest.nodes[0].client, wanted });
        }
        Ok(manifest)
    }

    fn read(path: &Path) -> Result<Self, LocalClusterError> {
        let text = std::fs::read_to_string(path).map_err(file_error("read", path))?;
        let broken = |reason: String| LocalClusterError::Manifest { path: path.to_owned(), reason };
        let manifest: Self = serde_json::from_str(&text).map_err(|error| broken(error.to_string()))?;
        if manifest.version != VERSION {
            return Err(broken(format!("unsupported version {} (expected {VERSION})", manifest.version)));
        }
        Ok(manifest)
    }

    /// Writes the manifest to a temporary file and renames it, so that a crash cannot leave a partial file.
    fn write(&self, path: &Path) -> Result<(), LocalClusterError> {
        let temporary = path.with_extension("json.new");
        let text = serde_json::to_string_pretty(self)
            .map_err(|error| LocalClusterError::Manifest { path: path.to_owned(), reason: error.to_string() })?;
        std::fs::write(&temporary, text + "\n").map_err(file_error("write", &temporary))?;
        std::fs::rename(&temporary, path).map_err(file_error("write", path))
    }
}

fn choose_ports(options: &LocalClusterOptions) -> Result<Vec<NodePorts>, LocalClusterError> {
    match options.first_port {
        FirstPort::Any => {}
        FirstPort::Preferred(first) => {
            if let Ok(nodes) = consecutive_ports(first, options.nodes)
                && first_port_in_use(&nodes).is_none()
                && ports::claim(first)
            {
                return Ok(nodes);
            }
        }
        FirstPort::Required(first) => {
            let nodes = consecutive_ports(first, options.nodes)?;
            return match first_port_in_use(&nodes) {
                Some(port) => Err(LocalClusterError::PortTaken { port }),
                None => Ok(nodes),
            };
        }
    }
    (0..options.nodes).map(|_| NodePorts::free()).collect()
}

/// Assigns consecutive ports to the nodes, starting at port `first`.
fn consecutive_ports(first: u16, nodes: usize) -> Result<Vec<NodePorts>, LocalClusterError> {
    let port = |offset: usize| {
        let port = usize::from(first) + offset;
        u16::try_from(port).ok().filter(|_| first > 0).ok_or(LocalClusterError::NoPort { first, nodes })
    };
    let stride = usize::from(PORT_STRIDE);
    let ports = |node: usize| -> Result<NodePorts, LocalClusterError> {
        let port = |place| port(node * stride + place);
        Ok(NodePorts { client: port(0)?, peer: port(1)?, http: port(2)?, amqp: port(3)?, api: port(4)? })
    };
    (0..nodes).map(ports).collect()
}

fn first_port_in_use(nodes: &[NodePorts]) -> Option<u16> {
    nodes.iter().flat_map(NodePorts::all).find(|port| !ports::is_free(*port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(directory: &Path, nodes: usize) -> LocalClusterOptions {
        LocalClusterOptions::new("dwell", nodes, directory)
    }

    #[test]
    fn a_second_start_finds_the_same_members() {
        let directory = tempfile::tempdir().unwrap();
        let first = Manifest::load_or_create(&options(directory.path(), 3)).unwrap();
        let second = Manifest::load_or_create(&options(directory.path(), 3)).unwrap();
        assert_eq!(first.nodes.len(), 3);
        assert_eq!(first, second);
    }

    #[test]
    fn a_different_node_count_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        Manifest::load_or_create(&options(directory.path(), 3)).unwrap();
        let error = Manifest::load_or_create(&options(directory.path(), 5)).unwrap_err();
        assert!(matches!(error, LocalClusterError::SizeMismatch { found: 3, wanted: 5, .. }), "{error}");
    }

    #[test]
    fn a_node_count_of_zero_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let error = Manifest::load_or_create(&options(directory.path(), 0)).unwrap_err();
        assert!(matches!(error, LocalClusterError::Nodes(0)), "{error}");
    }

    #[test]
    fn a_corrupt_file_is_named_and_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        std::fs::write(&path, "{ \"version\": 1, \"no").unwrap();
        let error = Manifest::load_or_create(&options(directory.path(), 3)).unwrap_err();
        assert!(error.to_string().contains(FILE_NAME), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{ \"version\": 1, \"no");
    }

    /// Finds the start of a range of free ports for a two-node cluster. This may take several attempts, because the
    /// ports that follow a free port may be in use.
    fn free_first_port() -> u16 {
        let is_free = |first: &u16| consecutive_ports(*first, 2).is_ok_and(|nodes| first_port_in_use(&nodes).is_none());
        (0..50).find_map(|_| Some(ports::free_ports(1).ok()?[0]).filter(is_free)).unwrap()
    }

    #[test]
    fn preferred_ports_are_used_when_they_are_free() {
        let directory = tempfile::tempdir().unwrap();
        let first = free_first_port();
        let options = LocalClusterOptions { first_port: FirstPort::Preferred(first), ..options(directory.path(), 2) };
        let nodes = Manifest::load_or_create(&options).unwrap().nodes;
        assert_eq!(
            nodes[0],
            NodePorts { client: first, peer: first + 1, http: first + 2, amqp: first + 3, api: first + 4 }
        );
        assert_eq!(nodes[1].client, first + PORT_STRIDE);
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let in_use = listener.local_addr().unwrap().port();
        let options = LocalClusterOptions { first_port: FirstPort::Preferred(in_use), ..options };
        assert_ne!(choose_ports(&options).unwrap()[0].client, in_use);
    }

    #[test]
    fn preferred_ports_are_left_to_a_cluster_that_is_still_starting() {
        let directory = tempfile::tempdir().unwrap();
        let mut blocks = (15_000..32_000_u16).step_by(100);
        let claim = blocks.find_map(|first| std::net::UdpSocket::bind(("127.0.0.1", first)).ok()).unwrap();
        let first = claim.local_addr().unwrap().port();
        let options = LocalClusterOptions { first_port: FirstPort::Preferred(first), ..options(directory.path(), 1) };
        assert_ne!(choose_ports(&options).unwrap()[0].client, first);
    }

    #[test]
    fn required_ports_are_used_or_refused() {
        let directory = tempfile::tempdir().unwrap();
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let in_use = listener.local_addr().unwrap().port();
        let required =
            |port| LocalClusterOptions { first_port: FirstPort::Required(port), ..options(directory.path(), 2) };
        let error = Manifest::load_or_create(&required(in_use)).unwrap_err().to_string();
        assert!(error.contains(&format!("port {in_use} is already in use")), "{error}");
        assert!(matches!(Manifest::load_or_create(&required(65_530)), Err(LocalClusterError::NoPort { .. })));
        assert!(matches!(Manifest::load_or_create(&required(0)), Err(LocalClusterError::NoPort { .. })));

        let first = free_first_port();
        let made = Manifest::load_or_create(&required(first)).unwrap();
        assert_eq!(Manifest::load_or_create(&required(first)).unwrap(), made);
        assert_eq!(Manifest::load_or_create(&options(directory.path(), 2)).unwrap(), made);
        let error = Manifest::load_or_create(&required(first + 100)).unwrap_err().to_string();
        assert!(error.contains(&format!("base port is {first}")), "{error}");
    }
}
