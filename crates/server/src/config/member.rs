//! An entry in the list of a cluster's initial members.

use std::str::FromStr;

use dwell_consensus::types::NodeId;
use serde::{Deserialize, Serialize};

/// An initial member of a cluster, written as `ID=PEER_ADDRESS,CLIENT_ADDRESS`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The node ID.
    pub node_id: NodeId,
    /// The `host:port` address that other nodes connect to.
    pub peer_address: String,
    /// The `host:port` address that clients connect to.
    pub client_address: String,
}

/// The error returned when a member is not in the form `ID=PEER_ADDRESS,CLIENT_ADDRESS`.
#[derive(Debug, thiserror::Error)]
#[error("expected ID=PEER_ADDRESS,CLIENT_ADDRESS, for example 1=10.0.0.1:7601,10.0.0.1:7600")]
pub struct MemberError;

impl FromStr for Member {
    type Err = MemberError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (node_id, addresses) = text.split_once('=').ok_or(MemberError)?;
        let (peer_address, client_address) = addresses.split_once(',').ok_or(MemberError)?;
        Ok(Member {
            node_id: node_id.trim().parse().map_err(|_| MemberError)?,
            peer_address: peer_address.trim().to_owned(),
            client_address: client_address.trim().to_owned(),
        })
    }
}
