//! Who asks for something of which there is only so much.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use dwell_consensus::proposer::Party;
use dwell_proto::metadata;
use dwell_transport::{Remote, source_of};
use http::{HeaderValue, Request};

/// Whom a share belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Asker {
    /// A user, who has proved to be it.
    User(Box<str>),
    /// Whoever calls from this address, where users are not told apart, or this one has not proved to be any.
    Address(IpAddr),
    /// An administrator who sets a password.
    Administrator,
}

impl Asker {
    /// Of a call, by what the node that was called has put into its metadata.
    pub fn of<B>(request: &Request<B>) -> Asker {
        let said = |key| request.headers().get(key).and_then(|value| value.to_str().ok());
        if let Some(user) = said(metadata::CALLER) {
            return Asker::User(user.into());
        }
        match said(metadata::CALLER_ADDRESS).and_then(|address| address.parse::<SocketAddr>().ok()) {
            Some(address) => Asker::Address(source_of(address.ip())),
            None => Asker::at(request.extensions().get::<Remote>()),
        }
    }

    /// Whoever is there.
    pub fn at(remote: Option<&Remote>) -> Asker {
        Asker::Address(address_of(remote))
    }
}

/// Says where a client's call comes from, to whoever answers it.
pub fn name_address<B>(request: &mut Request<B>) {
    let address = request.extensions().get::<Remote>().and_then(|remote| remote.address);
    if let Some(address) = address.and_then(|address| HeaderValue::try_from(address.to_string()).ok()) {
        request.headers_mut().insert(metadata::CALLER_ADDRESS, address);
    }
}

tokio::task_local! {
    static PARTY: Party;
}

/// Does the work of a call: whatever it proposes takes the turns of this party. A task that it spawns has to say so again.
pub fn on_behalf_of<F: Future>(party: Party, work: F) -> impl Future<Output = F::Output> {
    PARTY.scope(party, work)
}

/// On whose behalf this task works; outside of calls, the node's own.
pub fn party() -> Party {
    PARTY.try_with(|party| *party).unwrap_or_default()
}

/// By which address somebody counts as one, as far as it is known.
pub fn address_of(remote: Option<&Remote>) -> IpAddr {
    let address = remote.and_then(|remote| remote.address);
    address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| source_of(address.ip()))
}
