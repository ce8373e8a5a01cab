//! Options that locate an outbox.

use std::path::PathBuf;

use clap::Args;

/// The PostgreSQL database and schema of an outbox.
#[derive(Debug, Args)]
pub struct OutboxDatabaseArguments {
    /// PostgreSQL connection URL, such as postgres://user:password@host/database
    ///
    /// The URL takes libpq's parameters, and variables such as PGHOST and PGPASSWORD supply what it omits. The
    /// connection uses TLS and verifies the server, unless the server is local or `sslmode` is `disable`.
    #[arg(long, global = true, value_name = "URL", env = "DWELL_OUTBOX_DATABASE_URL", hide_env_values = true)]
    pub database_url: Option<String>,
    /// CA certificates (PEM) for verifying PostgreSQL [default: `sslrootcert`, or the system trust store]
    #[arg(long, global = true, value_name = "FILE", env = "DWELL_OUTBOX_DATABASE_CA")]
    pub database_ca: Option<PathBuf>,
    /// PostgreSQL schema of the outbox; use one for each namespace
    #[arg(long, global = true, value_name = "NAME", env = "DWELL_OUTBOX_SCHEMA", default_value = "dwell")]
    pub schema: String,
}
