//! `dwell outbox`: relays the rows of a PostgreSQL table.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::arguments::GlobalArguments;
use crate::process::logging::LogFormat;

#[derive(Debug, Args)]
pub struct OutboxArguments {
    #[command(subcommand)]
    command: Option<OutboxCommand>,
    /// PostgreSQL connection URL, such as postgres://user:password@host/database
    ///
    /// The connection uses TLS and verifies the server, unless the server is local or the URL has `sslmode=disable`.
    #[arg(long, global = true, value_name = "URL", env = "DWELL_OUTBOX_DATABASE_URL", hide_env_values = true)]
    database_url: Option<String>,
    /// CA certificates (PEM) for verifying PostgreSQL [default: the system trust store]
    #[arg(long, global = true, value_name = "FILE", env = "DWELL_OUTBOX_DATABASE_CA")]
    database_ca: Option<PathBuf>,
    /// PostgreSQL schema of the outbox; use one for each namespace
    #[arg(long, global = true, value_name = "NAME", env = "DWELL_OUTBOX_SCHEMA", default_value = "dwell")]
    schema: String,
    /// Address for /metrics and /healthz
    #[arg(long, value_name = "ADDRESS", env = "DWELL_OUTBOX_METRICS_LISTEN", default_value = "127.0.0.1:7690")]
    metrics_listen: SocketAddr,
    /// Exit when the outbox is empty or on the first error, and serve no metrics
    #[arg(long)]
    until_empty: bool,
    /// Log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum OutboxCommand {
    /// Print the SQL that creates the outbox, or apply it
    Init {
        /// Run the SQL in the database; this is safe to repeat
        #[arg(long)]
        apply: bool,
    },
}

#[cfg(not(feature = "outbox"))]
pub async fn run(_: &GlobalArguments, _: OutboxArguments) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "outbox", feature: "outbox" }.into())
}
