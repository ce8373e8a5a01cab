//! Identifies clients for the purpose of resource limits.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use dwell_consensus::proposer::FairnessKey;
use dwell_proto::metadata;
use dwell_transport::{Remote, source_network};
use http::{HeaderValue, Request};

/// The identity whose resource limits apply to a call, usually a user or a source address.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Principal {
    /// An authenticated user.
    User(Box<str>),
    /// All clients that connect from the same IP address. Used when authentication is disabled or the client has not
    /// authenticated.
    Address(IpAddr),
    /// The identity that all administrators share when they set a password.
    Administrator,
}

impl Principal {
    /// Identifies the client that made a call, based on metadata added by the node that first received the call.
    pub fn of<B>(request: &Request<B>) -> Principal {
        let header = |key| request.headers().get(key).and_then(|value| value.to_str().ok());
        if let Some(user) = header(metadata::CALLER) {
            return Principal::User(user.into());
        }
        match header(metadata::CALLER_ADDRESS).and_then(|address| address.parse::<SocketAddr>().ok()) {
            Some(address) => Principal::Address(source_network(address.ip())),
            None => Principal::at(request.extensions().get::<Remote>()),
        }
    }

    /// Returns the principal for a connection's source address.
    pub fn at(remote: Option<&Remote>) -> Principal {
        Principal::Address(address_of(remote))
    }
}

/// Adds the client's address to the request metadata, so that it is still available if the request is forwarded.
pub fn set_address_header<B>(request: &mut Request<B>) {
    let address = request.extensions().get::<Remote>().and_then(|remote| remote.address);
    if let Some(address) = address.and_then(|address| HeaderValue::try_from(address.to_string()).ok()) {
        request.headers_mut().insert(metadata::CALLER_ADDRESS, address);
    }
}

tokio::task_local! {
    static FAIRNESS_KEY: FairnessKey;
}

/// Runs `work` and attributes its Raft proposals to `fairness_key` for fair queuing. Spawned tasks do not inherit the
/// key.
pub fn on_behalf_of<F: Future>(fairness_key: FairnessKey, work: F) -> impl Future<Output = F::Output> {
    FAIRNESS_KEY.scope(fairness_key, work)
}

/// Returns the key that identifies the current client for fair queuing. Outside a request handler, returns the key for
/// the node's internal work.
pub fn fairness_key() -> FairnessKey {
    FAIRNESS_KEY.try_with(|fairness_key| *fairness_key).unwrap_or_default()
}

/// Returns the client's source network, to which per-address limits apply. Returns the unspecified address if the
/// source is unknown.
pub fn address_of(remote: Option<&Remote>) -> IpAddr {
    let address = remote.and_then(|remote| remote.address);
    address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| source_network(address.ip()))
}
