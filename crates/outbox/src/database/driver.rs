//! The parameters that the driver implements, and that are the same for every server.

use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslNegotiation, TargetSessionAttrs};

use super::parameters::Parameters;
use crate::connect_error::ConnectError;

/// Returns the driver's configuration, without a server. It always has a user and a database.
pub(super) fn config(parameters: &Parameters) -> Result<Config, ConnectError> {
    let mut config = Config::new();
    let user = match parameters.text("user") {
        Some(user) => user.to_owned(),
        None => whoami::username().map_err(|_| parameters.invalid("user", "set, because this account has no name"))?,
    };
    config.dbname(parameters.text("dbname").unwrap_or(&user));
    config.user(user);
    if let Some(password) = parameters.text("password") {
        config.password(password);
    }
    if let Some(options) = parameters.text("options") {
        config.options(options);
    }
    let name = parameters.text("application_name").or(parameters.text("fallback_application_name"));
    config.application_name(name.unwrap_or("dwell-outbox"));

    // The relay writes, so it skips standbys even for `any`.
    let writable = [("any", ()), ("read-write", ()), ("primary", ())];
    parameters.choice("target_session_attrs", &writable, "any, read-write or primary, because the relay writes")?;
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);

    set_security(&mut config, parameters)?;
    set_tcp_options(&mut config, parameters)?;
    Ok(config)
}

fn set_security(config: &mut Config, parameters: &Parameters) -> Result<(), ConnectError> {
    let without_gssapi = [("disable", ()), ("prefer", ())];
    parameters.choice("gssencmode", &without_gssapi, "disable or prefer; encrypt with `sslmode=verify-full`")?;

    let bindings = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    if let Some(binding) = parameters.choice("channel_binding", &bindings, "disable, prefer or require")? {
        config.channel_binding(binding);
    }
    let negotiations = [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
    if let Some(negotiation) = parameters.choice("sslnegotiation", &negotiations, "postgres or direct")? {
        config.ssl_negotiation(negotiation);
    }
    Ok(())
}

fn set_tcp_options(config: &mut Config, parameters: &Parameters) -> Result<(), ConnectError> {
    // Zero selects the system's default.
    let positive = |name| parameters.number(name).map(|number| number.filter(|&number| number > 0));
    config.keepalives(parameters.number("keepalives")? != Some(0));
    if let Some(seconds) = positive("keepalives_idle")? {
        config.keepalives_idle(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = positive("keepalives_interval")? {
        config.keepalives_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = positive("keepalives_count")? {
        config.keepalives_retries(count);
    }
    if let Some(milliseconds) = positive("tcp_user_timeout")? {
        config.tcp_user_timeout(Duration::from_millis(milliseconds.into()));
    }
    Ok(())
}
