//! Assembles a node's optional components.

use dwell_amqp::ServeAmqp1;
use dwell_server::{Config, Extensions};

use super::identity_provider;

/// The `push_allow` of development and test servers: loopback, if this build can push.
pub const LOCAL_PUSH_ALLOW: &[&str] = if cfg!(feature = "push") { &["127.0.0.0/8", "::1"] } else { &[] };

/// The server for AMQP 1.0 clients, if this build has one.
pub const SERVE_AMQP1: Option<ServeAmqp1> = cfg_select! {
    feature = "amqp1" => Some(dwell_amqp1::serve),
    _ => None,
};

/// Returns the components that `config` enables. Fails if this build lacks one.
pub fn open(config: &Config) -> anyhow::Result<Extensions> {
    let extensions = Extensions {
        identity_provider: identity_provider::open(config)?,
        serve_amqp1: SERVE_AMQP1,
        ..Extensions::default()
    };
    if config.push_allow.is_empty() { Ok(extensions) } else { with_pusher(extensions, config) }
}

#[cfg(feature = "push")]
fn with_pusher(extensions: Extensions, config: &Config) -> anyhow::Result<Extensions> {
    Ok(Extensions { pusher: Some(super::pusher::open(config, &extensions.registry)?), ..extensions })
}

#[cfg(not(feature = "push"))]
fn with_pusher(_: Extensions, _: &Config) -> anyhow::Result<Extensions> {
    anyhow::bail!("`push_allow` needs the `push` feature, which this build lacks; build with `make full`")
}
