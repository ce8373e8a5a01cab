//! `dwell outbox`: relays the rows of a PostgreSQL table.

mod delete;

use std::net::SocketAddr;

use clap::{Args, Subcommand};

use crate::arguments::{GlobalArguments, OutboxDatabaseArguments};
use crate::process::logging::LogFormat;

#[derive(Debug, Args)]
pub struct OutboxArguments {
    #[command(subcommand)]
    command: Option<OutboxCommand>,
    #[command(flatten)]
    database: OutboxDatabaseArguments,
    /// Address for /metrics and /healthz
    #[arg(long, value_name = "ADDRESS", env = "DWELL_OUTBOX_METRICS_LISTEN", default_value = "127.0.0.1:7690")]
    metrics_listen: SocketAddr,
    /// Relay the rows that are committed now, then exit
    ///
    /// Fails on the first error, and if a row was set aside or lacks a permission, a queue or an exchange. Serves no
    /// metrics.
    #[arg(long)]
    until_empty: bool,
    /// Log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum OutboxCommand {
    /// Print the SQL that creates or upgrades the outbox, or apply it
    Init {
        /// Run the SQL in the database; a current outbox is neither changed nor locked
        #[arg(long)]
        apply: bool,
    },
    /// Return the failed rows to the outbox, in order and with their original due times
    ///
    /// Deletes a row instead if a later row has recalled its message. Fails if rows stay in outbox_failed, because they
    /// are invalid or would undo a later row.
    Retry,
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
    use dwell_outbox::{Database, Metrics, Relay, Retried, Schema};
    use serde_json::json;

    use crate::output;
    use crate::process::signals::shutdown_signal;

    let OutboxArguments { command, database, metrics_listen, until_empty, .. } = arguments;
    let OutboxDatabaseArguments { database_url, database_ca, schema: name } = database;
    let schema = Schema::new(&name)?;
    if let Some(OutboxCommand::Init { apply: false }) = command {
        return output::print(global.output, schema.sql().trim_end(), json!({ "sql": schema.sql() }));
    }
    let database = Database::new(database_url.as_deref(), database_ca)?;
    if let Some(OutboxCommand::Init { apply: true }) = command {
        schema.initialize(&database).await?;
        return output::print(global.output, format!("table {name}.outbox: ready"), json!({ "schema": name }));
    }
    if let Some(OutboxCommand::Retry) = command {
        let Retried { retried, recalled, kept } = dwell_outbox::retry(database, schema).await?;
        let text = format!("{retried} returned to the outbox, {recalled} deleted because recalled since, {kept} kept");
        output::print(global.output, text, json!({ "retried": retried, "recalled": recalled, "kept": kept }))?;
        anyhow::ensure!(
            kept == 0,
            "rows stay in {name}.outbox_failed, because they are invalid or would undo a later row (see `error` and \
             `overtaken_by`); insert what is still needed into the outbox, and delete them"
        );
        return Ok(());
    }
    let metrics = Metrics::new()?;
    let relay = Relay::new(database, schema, global.streaming_client()?, metrics.clone());
    let result = if until_empty {
        relay.run_until_empty().await.map_err(anyhow::Error::from)
    } else {
        let listener = tokio::net::TcpListener::bind(metrics_listen).await.with_context(|| {
            format!("cannot listen on {metrics_listen}; choose another address with --metrics-listen")
        })?;
        tokio::select! {
            never = relay.run() => match never {},
            result = metrics.serve(listener) => result.map_err(anyhow::Error::from),
            result = shutdown_signal() => result.map_err(anyhow::Error::from),
        }
    };
    relay.step_down().await;
    result
}
