//! DNS lookups that cannot exhaust the node's threads.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

/// The time for which new connections share the result of a DNS lookup.
const LOOKUP_TTL: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Lookup {
    addresses: Vec<SocketAddr>,
    expires_at: Instant,
}

/// The resolver of one host.
#[derive(Debug)]
pub struct Resolver {
    pub host: String,
    pub port: u16,
    lookup: Arc<Mutex<Lookup>>,
}

impl Resolver {
    pub fn new(host: String, port: u16) -> Resolver {
        let lookup = Lookup { addresses: Vec::new(), expires_at: Instant::now() };
        Resolver { host, port, lookup: Arc::new(Mutex::new(lookup)) }
    }

    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = self.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, self.port)]);
        }
        let mut lookup = self.lookup.clone().lock_owned().await;
        if Instant::now() < lookup.expires_at {
            return Ok(lookup.addresses.clone());
        }
        // A lookup cannot be cancelled, so a dead name server could fill the runtime's blocking pool. This thread holds
        // the lock instead, which limits each resolver to one lookup however many requests time out.
        let name = (self.host.clone(), self.port);
        let (answer, answered) = oneshot::channel();
        std::thread::Builder::new().name("push-dns".to_owned()).spawn(move || {
            let result: io::Result<Vec<SocketAddr>> = name.to_socket_addrs().map(Iterator::collect);
            if let Ok(addresses) = &result {
                *lookup = Lookup { addresses: addresses.clone(), expires_at: Instant::now() + LOOKUP_TTL };
            }
            let _ = answer.send(result);
        })?;
        answered.await.map_err(io::Error::other)?
    }
}
