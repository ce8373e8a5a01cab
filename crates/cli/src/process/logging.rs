//! Structured logging to standard error.

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;

use crate::output::escape;

/// The default log filter for a node. It suppresses openraft's warnings, because openraft warns about an unreachable
/// member on every heartbeat (16 times per second). Dwell logs its own message once instead.
pub const SERVER_LEVELS: &str = "info,openraft=error,raft_engine=warn";

/// The value of `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// Initializes logging with the filter in `RUST_LOG`, falling back to `default_levels`.
pub fn start(format: LogFormat, default_levels: &str) {
    let mut filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default_levels));
    // h2 warns about the acknowledgement of every ping that `dwell_transport::KeepAlive` sends.
    if let Ok(directive) = "h2::proto::ping_pong=off".parse() {
        filter = filter.add_directive(directive);
    }
    // Lowering the log level must not turn off the audit log by accident.
    if !filter.to_string().contains("dwell::audit")
        && let Ok(directive) = "dwell::audit=info".parse()
    {
        filter = filter.add_directive(directive);
    }
    // The writer could not tell the log's colors from a client's. The library's own escapes would make the JSON of an
    // audit record invalid.
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| escape::Events(std::io::stderr()))
        .with_ansi(false)
        .with_ansi_sanitization(false);
    // This fails only if logging is already initialized, which happens in tests.
    let _ = match format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
}
