//! Byte transport between clients and nodes: TCP, TLS, or a simulated network.
//!
//! The [`logging`], `log_throttle`, `write_gate` and `connection_limiter` modules are low-level building blocks.
//! `connection` defines the [`Transport`] trait, which `tcp`, `tls` and `checksummed` implement. `keepalive` detects
//! dead peers, and `channel`, `forwarding_channel` and `server` run gRPC over any transport.

pub mod logging;
mod log_throttle;
mod write_gate;
mod connection_limiter;
mod resolver;
mod node_certificate;
mod verified_password;
mod labels;
mod connection;
mod trusted_proxies;
mod tcp;
mod tls;
mod checksummed;
mod keepalive;
mod metered_reads;
mod incoming_body;
mod outgoing_body;
mod channel;
mod forwarding_channel;
mod server;

pub use channel::{FRAME_BYTES_MAX, connect, connect_lazily};
pub use checksummed::Checksummed;
pub use connection::{CertificateName, Connection, Incoming, Remote, Transport};
pub use connection_limiter::{ConnectionLimiter, ConnectionSlot, OnRefusal, source_network};
pub use forwarding_channel::{ForwardingChannel, ForwardingOptions};
pub use keepalive::{KeepAlive, LIBRARY_PING_TIMEOUT, Link, watched, watched_strictly};
pub use labels::ConnectionLabels;
pub use log_throttle::LogThrottle;
pub use node_certificate::{KnownHosts, NodeCertificate, PeerCertificate};
pub use resolver::{discovered_address, set_discovered_addresses};
pub use server::{ServerLimits, serve_grpc};
pub use tcp::Tcp;
pub use tls::{ClientAuth, HandshakeFailures, Tls, TlsError, TlsFiles, crypto_provider, host_of, is_tls_mismatch};
pub use trusted_proxies::{InvalidProxy, TrustedProxies};
pub use verified_password::{PasswordDigest, VerifiedPassword};
pub use write_gate::{WriteGate, WritePolicy};
