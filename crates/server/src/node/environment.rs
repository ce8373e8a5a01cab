//! A node's clock, network and log. A simulation can replace each of them.

use std::sync::Arc;

use dwell_consensus::clock::{Clock, SystemClock};
use dwell_machine::COMMAND_FORMAT;
use dwell_storage::log::GroupLogs;
use dwell_transport::{Tcp, Transport};
use prometheus::Registry;

use crate::push::pusher::Pusher;
use crate::single_sign_on::provider::IdentityProvider;

/// The optional components of a node, which other crates implement.
#[derive(Default)]
pub struct Extensions {
    /// The client for `oidc_issuer`. If `None`, single sign-on is not offered.
    pub identity_provider: Option<Arc<dyn IdentityProvider>>,
    /// The client for the destinations in `push_allow`. If `None`, push URLs are refused.
    pub pusher: Option<Arc<dyn Pusher>>,
    /// The server for AMQP 1.0 clients. If `None`, they are refused.
    pub serve_amqp1: Option<dwell_amqp::ServeAmqp1>,
    /// The metrics of these components. [`run`](crate::run) adds the node's own, and serves them together.
    pub registry: Registry,
}

/// The external dependencies of a node. A simulation supplies its own implementations.
pub struct Environment {
    /// The source of this node's local time.
    pub clock: Arc<dyn Clock>,
    /// The transport for gRPC clients.
    pub client_transport: Arc<dyn Transport>,
    /// The transport for AMQP clients.
    pub amqp_transport: Arc<dyn Transport>,
    /// The transport for clients of the HTTP API. If `None`, the API is not served.
    pub api_transport: Option<Arc<dyn Transport>>,
    /// The transport for connections to and from peers.
    pub peer_transport: Arc<dyn Transport>,
    /// The optional components.
    pub extensions: Extensions,
    /// The Raft logs. If `None`, they are stored in the data directory.
    pub logs: Option<Arc<dyn GroupLogs>>,
    /// See [`dwell_storage::state::StateOptions::compacts`].
    pub state_compacts: bool,
    /// The newest format that the node supports and announces. Only tests of rolling upgrades change it.
    pub newest_format: u32,
}

impl Default for Environment {
    /// Returns an environment that uses the system clock, TCP and the log on disk.
    fn default() -> Environment {
        Environment {
            clock: Arc::new(SystemClock),
            client_transport: Arc::new(Tcp::default()),
            amqp_transport: Arc::new(Tcp::default()),
            api_transport: None,
            peer_transport: Arc::new(Tcp::default()),
            extensions: Extensions::default(),
            logs: None,
            state_compacts: true,
            newest_format: COMMAND_FORMAT,
        }
    }
}
