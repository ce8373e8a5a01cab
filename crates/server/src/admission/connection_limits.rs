//! Connection limits per port, derived from the open file limit.
//!
//! A node exits if it cannot get a file descriptor for its log, state or snapshots. Connections may therefore use only
//! a fraction of the process's descriptors, and the rest is reserved for storage.

use std::sync::Arc;

use dwell_metrics::RegistryExt as _;
use dwell_transport::{ConnectionLimiter, LogThrottle};
use prometheus::{IntGaugeVec, Opts, Registry};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// The maximum number of connections to the peer port. Each peer opens a few connections.
const PEER_CONNECTIONS_MAX: usize = 1000;
/// The maximum number of connections to the HTTP port, which serves metrics and health checks.
const HTTP_CONNECTIONS_MAX: usize = 500;
/// The maximum number of connections to the HTTP API. A browser opens up to six.
const API_CONNECTIONS_MAX: usize = 2000;
/// The recommended open file limit. With a lower limit, a busy node rejects clients that it could otherwise serve.
const FILES_RECOMMENDED: usize = 8192;
/// The minimum number of file descriptors that the storage layer requires.
pub const FILES_MIN: usize = 1024;

/// Returns the process's hard limit on open files.
pub fn files_max() -> usize {
    known(getrlimit(Resource::Nofile).maximum)
}

/// Returns the number of files that the state database may keep open.
pub fn state_files_max() -> i32 {
    i32::try_from(known(getrlimit(Resource::Nofile).current) / 4).unwrap_or(i32::MAX)
}

/// Returns the connection limit of the HTTP API.
pub fn api_connections_max(config: &Config) -> usize {
    API_CONNECTIONS_MAX.min(config.connections_max).min(known(getrlimit(Resource::Nofile).current) / 16)
}

fn known(limit: Option<u64>) -> usize {
    limit.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
}

/// Raises the soft limit on open files to match the hard limit, and returns the resulting limit. This is safe, because
/// the soft limit exists only to protect programs that cannot handle large file descriptor numbers.
fn raise_file_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
    {
        tracing::warn!(%error, current, maximum, "failed to raise the open file limit");
    }
    known(getrlimit(Resource::Nofile).current)
}

/// The connection limiters for a node's ports.
pub struct ConnectionLimits {
    /// The limiter for the gRPC client port.
    pub clients: ConnectionLimiter,
    /// The limiter for the AMQP port.
    pub amqp: ConnectionLimiter,
    /// The limiter for the port of the HTTP API.
    pub api: ConnectionLimiter,
    /// The limiter for the peer port.
    pub peers: ConnectionLimiter,
    /// The limiter for the HTTP port, which serves metrics and health checks.
    pub http: ConnectionLimiter,
}

impl ConnectionLimits {
    /// Raises the open file limit and derives each port's connection limit from it.
    pub fn open(config: &Config, registry: &Registry) -> Result<ConnectionLimits, prometheus::Error> {
        let files = raise_file_limit();
        if files < FILES_RECOMMENDED {
            tracing::warn!(
                files,
                "low open file limit restricts the number of connections; raise the limit (`ulimit -Hn`, or \
                 `LimitNOFILE` in systemd)"
            );
        }
        let help = "Connections refused because the port was at its connection limit or the source address had used \
            its share, by port: `clients`, `amqp`, `api`, `peers` or `http`.";
        let refused = registry.counter_vec("dwell_connections_refused_total", help, &["port"])?;
        let limiter = |port: &'static str, slots: usize| {
            let refused = refused.with_label_values(&[port]);
            let throttle = LogThrottle::default();
            let refusal = move || {
                refused.inc();
                if let Some(times) = throttle.should_log() {
                    tracing::warn!(
                        port,
                        slots,
                        times,
                        "per-port or per-address connection limit reached; connection rejected"
                    );
                }
            };
            ConnectionLimiter::new(slots).on_refusal(Arc::new(refusal))
        };
        let clients = limiter("clients", config.connections_max.min(files / 4));
        let amqp = limiter("amqp", config.connections_max.min(files / 4));
        let api = limiter("api", api_connections_max(config));
        let peers = limiter("peers", PEER_CONNECTIONS_MAX.min(files / 16));
        let http = limiter("http", HTTP_CONNECTIONS_MAX.min(files / 32));
        let help = "Open connections, by port: `clients`, `amqp`, `api`, `peers` or `http`.";
        let taken = IntGaugeVec::new(Opts::new("dwell_connections", help), &["port"])?;
        let ports = [("clients", &clients), ("amqp", &amqp), ("api", &api), ("peers", &peers), ("http", &http)];
        let ports = ports.map(|(port, limiter)| (port, limiter.clone()));
        registry.on_scrape(taken, move |gauge| {
            for (port, limiter) in &ports {
                gauge.with_label_values(&[port]).set(limiter.used() as i64);
            }
        })?;
        Ok(ConnectionLimits { clients, amqp, api, peers, http })
    }
}
