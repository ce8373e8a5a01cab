//! `dwell outbox`: relays the rows of a PostgreSQL table.

mod delete;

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
    /// Stop expecting a relay for an outbox that is no longer in use
    ///
    /// Removes the outbox from `dwell status` and the console until a relay reports it again. Deletes no rows or messages.
    Delete(delete::DeleteArguments),
}

pub async fn run(global: &GlobalArguments, arguments: OutboxArguments) -> anyhow::Result<()> {
    match &arguments.command {
        Some(OutboxCommand::Delete(arguments)) => delete::run(global, arguments).await,
        _ => run_with_database(global, arguments).await,
    }
}

#[cfg(not(feature = "outbox"))]
async fn run_with_database(_: &GlobalArguments, _: OutboxArguments) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "outbox", feature: "outbox" }.into())
}

#[cfg(feature = "outbox")]
async fn run_with_database(global: &GlobalArguments, arguments: OutboxArguments) -> anyhow::Result<()> {
    use anyhow::Context as _;
    use dwell_outbox::{Database, Metrics, Relay, Schema};
    use serde_json::json;

    use crate::output;
    use crate::process::signals::shutdown_signal;

    let OutboxArguments { command, database_url, database_ca, schema: name, metrics_listen, until_empty, .. } =
        arguments;
    let schema = Schema::new(&name)?;
    if let Some(OutboxCommand::Init { apply: false }) = command {
        return output::print(global.output, schema.sql().trim_end(), json!({ "sql": schema.sql() }));
    }
    let url = database_url.context("no database is set; use --database-url or DWELL_OUTBOX_DATABASE_URL")?;
    let database = Database::new(url.trim(), database_ca, schema)?;
    if let Some(OutboxCommand::Init { apply: true }) = command {
        database.initialize().await?;
        return output::print(global.output, format!("table {name}.outbox: ready"), json!({ "schema": name }));
    }
    let metrics = Metrics::new()?;
    let relay = Relay::new(database, global.streaming_client()?, metrics.clone());
    if until_empty {
        return Ok(relay.run_until_empty().await?);
    }
    let listener = tokio::net::TcpListener::bind(metrics_listen)
        .await
        .with_context(|| format!("cannot listen on {metrics_listen}; choose another address with --metrics-listen"))?;
    tokio::select! {
        never = relay.run() => match never {},
        result = metrics.serve(listener) => Ok(result?),
        result = shutdown_signal() => Ok(result?),
    }
}
