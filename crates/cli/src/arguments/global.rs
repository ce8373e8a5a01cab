//! Options that every client command accepts.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use dwell_client::{Client, ClientOptions, Consistency, DEFAULT_NAMESPACE, Error, IncompleteReads, TlsFiles};

use super::password;
use super::time::LocalZone;
use crate::output::OutputFormat;
use crate::time::parse_duration;

/// The help heading that separates global options from a command's own options.
pub const GLOBAL_HEADING: &str = "Global options";

/// Connection, authentication and output options for all client commands.
#[derive(Debug, Clone, Args)]
pub struct GlobalArguments {
    /// Comma-separated addresses of one or more nodes in the cluster
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL_HEADING,
        env = "DWELL_SERVER",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        default_value = "127.0.0.1:7600"
    )]
    pub server: Vec<String>,
    /// Namespace to operate on [default: default]
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "DWELL_NAMESPACE", value_name = "NAME")]
    namespace: Option<String>,
    /// Output format
    #[arg(short, long, global = true, help_heading = GLOBAL_HEADING, value_enum, default_value = "table")]
    pub output: OutputFormat,
    /// Same as --output json
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, conflicts_with = "output")]
    json: bool,
    /// Time zone of a TIME that has no zone or offset, such as Europe/Berlin [default: this machine's zone]
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Maximum time to retry while the cluster is unavailable [default: 10s; 30s for publish and bench; consume
    /// tries for 30s to start, and then reconnects without a limit]
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// User name to authenticate as
    ///
    /// The password is read from --password-file, DWELL_PASSWORD or an interactive prompt, in that order.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "DWELL_USER", value_name = "NAME")]
    pub user: Option<String>,
    /// Read the password from the first line of this file instead of DWELL_PASSWORD
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "DWELL_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Authenticate with the token (JWT) in this file; the file is reread to pick up renewed tokens
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL_HEADING,
        env = "DWELL_TOKEN_FILE",
        value_name = "FILE",
        conflicts_with = "user"
    )]
    pub token_file: Option<PathBuf>,
    /// Allow sending credentials unencrypted to remote hosts (insecure)
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "DWELL_LOGIN_WITHOUT_TLS")]
    pub login_without_tls: bool,
    #[command(flatten)]
    pub tls: TlsArguments,
    /// Whether `--stale` has read from an incomplete replica.
    #[arg(skip)]
    pub incomplete_reads: IncompleteReads,
}

/// Client TLS options. TLS is enabled if any of these options is set or if an address starts with `https://`.
#[derive(Debug, Clone, Default, Args)]
pub struct TlsArguments {
    /// CA certificates (PEM) to verify the server with [default: the system trust store]
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "DWELL_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate (PEM) for mutual TLS
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL_HEADING,
        env = "DWELL_TLS_CERTIFICATE",
        value_name = "FILE",
        requires = "tls_key"
    )]
    tls_certificate: Option<PathBuf>,
    /// Private key (PEM) for --tls-certificate
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL_HEADING,
        env = "DWELL_TLS_KEY",
        value_name = "FILE",
        requires = "tls_certificate"
    )]
    tls_key: Option<PathBuf>,
}

impl TlsArguments {
    /// Returns the paths of the TLS certificate and key files, or `None` if TLS is disabled.
    fn files(&self, servers: &[String]) -> Option<TlsFiles> {
        let is_enabled = self.tls_ca.is_some()
            || self.tls_certificate.is_some()
            || servers.iter().any(|server| server.starts_with("https://"));
        let identity = self.tls_certificate.clone().zip(self.tls_key.clone());
        is_enabled.then(|| TlsFiles { identity, authority: self.tls_ca.clone() })
    }
}

/// The retry deadline for one-off requests, kept short for interactive use.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// The retry deadline for long-running commands, long enough to survive a cluster restart.
const STREAM_DEADLINE: Duration = Duration::from_secs(30);

impl GlobalArguments {
    /// Applies `--json` to `output`. A conditional default would miss a `--json` that precedes the subcommand.
    pub fn apply_json_flag(&mut self) {
        if self.json {
            self.output = OutputFormat::Json;
        }
    }

    /// Returns the namespace if one was specified explicitly.
    pub fn named_namespace(&self) -> Option<&str> {
        self.namespace.as_deref().filter(|namespace| !namespace.is_empty())
    }

    /// Returns the specified namespace, or the default namespace.
    pub fn namespace(&self) -> &str {
        self.named_namespace().unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns these options without the namespace, for cluster-wide commands.
    pub fn without_namespace(&self) -> GlobalArguments {
        GlobalArguments { namespace: None, ..self.clone() }
    }

    /// Returns the time zone of local times.
    pub fn zone(&self) -> LocalZone<'_> {
        LocalZone { name: self.time_zone.as_deref(), output: self.output }
    }

    /// Creates a client for one-off requests. It stays with the first cluster that answers.
    pub fn client(&self) -> Result<Client, Error> {
        Client::connect_with(&self.server, self.options(CALL_DEADLINE)?.pin_cluster(true))
    }

    /// Creates a client for a long task that must not continue in another cluster.
    pub fn task_client(&self) -> Result<Client, Error> {
        Client::connect_with(&self.server, self.streaming_options()?.pin_cluster(true))
    }

    /// Creates a client for long-running commands. It follows a restore.
    pub fn streaming_client(&self) -> Result<Client, Error> {
        Client::connect_with(&self.server, self.streaming_options()?)
    }

    /// Returns the client options for long-running commands.
    pub fn streaming_options(&self) -> Result<ClientOptions, Error> {
        self.options(STREAM_DEADLINE)
    }

    fn options(&self, deadline: Duration) -> Result<ClientOptions, Error> {
        let options =
            ClientOptions::default().namespace(self.namespace()).retry_deadline(self.timeout.unwrap_or(deadline));
        let options = match self.tls.files(&self.server) {
            Some(files) => options.tls(files)?,
            None => options,
        };
        let options = if self.login_without_tls { options.login_without_tls() } else { options };
        if let Some(file) = &self.token_file {
            return Ok(options.token_file(file));
        }
        let Some(user) = &self.user else { return Ok(options) };
        let password = password::login(user, self.password_file.as_deref())?;
        Ok(options.login(user, password))
    }
}

/// Options for read-only commands.
#[derive(Debug, Clone, Copy, Args)]
pub struct ReadArguments {
    /// Read from one node's local state, which may be out of date (works without a leader)
    ///
    /// If the node knows that it lacks data, prints what it has, reports why, and exits with status 4.
    #[arg(long)]
    stale: bool,
}

impl ReadArguments {
    /// Creates a client with the requested read consistency.
    pub fn client(self, global: &GlobalArguments) -> Result<Client, Error> {
        let consistency = if self.stale { Consistency::Stale } else { Consistency::Linearizable };
        Ok(global.client()?.with_consistency(consistency).allow_incomplete(&global.incomplete_reads))
    }
}
