//! The HTTP API, the monitoring routes of RabbitMQ's management API, and the web console.
//!
//! This crate is an adapter: it converts JSON requests to calls on a [`dwell_proto::api::Broker`], which authorizes,
//! validates and forwards them as it does for gRPC. A request passes through these steps:
//!
//! 1. `browser_policy` rejects foreign hosts and origins.
//! 2. `proxies` finds the client behind a trusted proxy.
//! 3. `authentication` identifies the user by credentials or by a session cookie, before the body is read.
//! 4. A handler in `v1` or `management` calls the broker through a `Caller`.

mod session_store;
mod single_sign_on;
mod backend;
mod problem;
mod json;
mod state;
mod sessions;
mod caller;
mod transit;
mod node_status;
mod extract;
mod browser_policy;
mod proxies;
mod authentication;
mod v1;
mod management;
mod console;
mod metrics;
mod keep_alive;
mod server;

pub use self::backend::{Account, Backend, Permissions, Reservation};
pub use self::browser_policy::{authority, is_own_host};
pub use self::server::{DEFAULT_PORT, Server};
pub use self::session_store::{Proof, SessionSecret, SessionStore};
pub use self::single_sign_on::SingleSignOn;
pub use self::state::Options;
pub use self::v1::resources;
