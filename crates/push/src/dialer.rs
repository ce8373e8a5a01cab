//! Sockets to the allowed addresses of a destination, opened directly or through the proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::allow_list::Allowance;
use crate::destination::Destination;
use crate::error::Failure;
use crate::proxy::Proxy;
use crate::resolver::Resolver;

/// The time after which the host's next address is tried, if it has another.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The time allowed for looking up a name that the proxy may resolve. A node behind a proxy often has no external DNS.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A socket or a tunnel.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A way to reach a destination.
#[derive(Debug)]
pub enum Route {
    Direct(SocketAddr),
    /// A tunnel to this `HOST:PORT`.
    Tunnel(Arc<Proxy>, String),
}

impl Route {
    async fn open(&self) -> Result<Box<dyn Stream>, Failure> {
        match self {
            Route::Direct(address) => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                Ok(Box::new(stream))
            }
            Route::Tunnel(proxy, authority) => Ok(Box::new(proxy.tunnel(authority).await.map_err(Failure::Proxy)?)),
        }
    }
}

/// The source of one queue's connections.
pub struct Dialer {
    pub allowance: Allowance,
    resolver: Resolver,
    proxy: Option<Arc<Proxy>>,
}

impl Dialer {
    pub fn new(to: &Destination, allowance: Allowance, proxy: Option<Arc<Proxy>>) -> Dialer {
        Dialer { allowance, resolver: Resolver::new(to.host.clone(), to.port), proxy }
    }

    /// Opens the first route that works.
    pub async fn dial(&self) -> Result<Box<dyn Stream>, Failure> {
        let (first, last) = self.routes().await?;
        for route in first {
            if let Ok(Ok(stream)) = timeout(ADDRESS_TIMEOUT, route.open()).await {
                return Ok(stream);
            }
        }
        last.open().await
    }

    /// Returns the routes that pass the allow list, with the last one apart. Unless an entry leaves the name to the
    /// proxy, they lead to addresses, so the name is not resolved again after the check.
    pub async fn routes(&self) -> Result<(Vec<Route>, Route), Failure> {
        if let Some(route) = self.route_by_name().await {
            return Ok((Vec::new(), route));
        }
        let mut addresses = self.resolver.resolve().await?;
        addresses.retain(|address| self.allowance.allows_address(address.ip()));
        let route = |address: SocketAddr| match &self.proxy {
            Some(proxy) if !self.allowance.bypasses_proxy(address.ip()) => {
                Route::Tunnel(proxy.clone(), address.to_string())
            }
            _ => Route::Direct(address),
        };
        let mut routes: Vec<Route> = addresses.into_iter().map(route).collect();
        let last = routes.pop().ok_or_else(|| Failure::NotAllowed(self.resolver.host.clone()))?;
        Ok((routes, last))
    }

    /// Returns a tunnel to the host's name, if an entry permits that and this node knows no address against it.
    async fn route_by_name(&self) -> Option<Route> {
        let Resolver { host, port, .. } = &self.resolver;
        let is_name = host.parse::<IpAddr>().is_err();
        let proxy = self.proxy.clone().filter(|_| is_name && self.allowance.lets_proxy_resolve())?;
        let lookup = timeout(OPTIONAL_LOOKUP_TIMEOUT, self.resolver.resolve()).await;
        let known = lookup.ok().and_then(Result::ok).unwrap_or_default();
        let is_proxied = |address| self.allowance.allows_address(address) && !self.allowance.bypasses_proxy(address);
        known.iter().map(SocketAddr::ip).all(is_proxied).then(|| Route::Tunnel(proxy, format!("{host}:{port}")))
    }
}
