//! Structured logging to standard error.

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::output::escape;

/// The default log filter for a node.
pub const SERVER_LEVELS: &str = "info";

/// The most verbose level of each library target, unless the filter names that library.
const LIBRARY_LEVELS: [(&str, LevelFilter); 7] = [
    // openraft warns about an unreachable member on every heartbeat. Dwell reports the member once instead.
    ("openraft", LevelFilter::ERROR),
    // These log an error for each call that they refuse or that finds the group stopped, as at every shutdown. The
    // caller gets that error. A fault that stops a group is logged by `openraft::core::raft_core`.
    ("openraft::core::heartbeat", LevelFilter::OFF),
    ("openraft::core::sm::handle", LevelFilter::OFF),
    ("openraft::raft::api", LevelFilter::OFF),
    ("openraft::raft::raft_inner", LevelFilter::OFF),
    ("openraft::raft::stream_append", LevelFilter::OFF),
    ("raft_engine", LevelFilter::WARN),
];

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
    let requested = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default_levels));
    let mut filter = quiet_libraries(requested);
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

/// Adds [`LIBRARY_LEVELS`] to `filter`, but no level that is more verbose than all of the filter's own.
fn quiet_libraries(mut filter: EnvFilter) -> EnvFilter {
    let requested = filter.to_string();
    let level_max = filter.max_level_hint().unwrap_or(LevelFilter::TRACE);

    for (target, level) in LIBRARY_LEVELS {
        let library = target.split_once("::").map_or(target, |(library, _)| library);
        let level = level.min(level_max);
        if !requested.contains(library)
            && let Ok(directive) = format!("{target}={level}").parse()
        {
            filter = filter.add_directive(directive);
        }
    }
    filter
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quieted(levels: &str) -> String {
        quiet_libraries(EnvFilter::new(levels)).to_string()
    }

    #[test]
    fn a_library_is_quiet_unless_the_filter_names_it() {
        assert!(quieted("debug").contains("openraft=error"));
        assert!(quieted("debug").contains("openraft::raft::raft_inner=off"));

        let named = quieted("info,openraft=debug");
        assert_eq!(named.matches("openraft").count(), 1, "{named}");
        assert!(named.contains("openraft=debug") && named.contains("raft_engine=warn"), "{named}");
    }

    #[test]
    fn a_library_logs_no_more_than_was_requested() {
        assert!(quieted("error").contains("raft_engine=error"));
    }
}
