//! The parts of a connection that its links and requests share.

use std::sync::Arc;

use dwell_amqp::common::{Account, Login, Peer, Topology};
use dwell_pools::Flow;

/// The gateway, the user and the virtual host of an open connection.
pub struct Context {
    pub peer: Peer,
    pub account: Arc<Account>,
    pub topology: Topology,
    /// The client's address, formatted once for all of its publishes.
    pub client_address: String,
}

impl Context {
    pub fn new(peer: Peer, login: &Login) -> Context {
        let client_address = peer.address.map_or_default(|address| address.to_string());
        Context { peer, account: login.account.clone(), topology: login.topology.clone(), client_address }
    }

    /// Returns the namespace and the user, who share each memory pool with others.
    pub fn owner(&self) -> (&str, &str) {
        (self.account.client.namespace(), &self.account.user)
    }

    /// Creates a handle for reserving delivery memory.
    pub fn flow(&self) -> Flow {
        self.peer.shared.memory.flow(self.owner())
    }

    pub fn body_bytes_max(&self) -> usize {
        self.peer.shared.body_bytes_max as usize
    }
}
