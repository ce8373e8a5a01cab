//! `dwell dev`: runs a local cluster with one process per node.

mod demo;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use dwell_client::{Client, ClientOptions, TlsFiles};
use dwell_credentials::local::{self, ADMINISTRATOR, Certificates};
use dwell_local_cluster::{FirstPort, LocalCluster, LocalClusterOptions, LocalNode};
use dwell_storage::data_directory::DataDirectory;
use futures::future::join_all;

use crate::arguments::local_directory;
use crate::arguments::password::first_line;
use crate::output;
use crate::process::extensions::LOCAL_PUSH_ALLOW;
use crate::process::signals::shutdown_signal;

/// The client port of node 1. This is also the port that clients use by default.
const FIRST_PORT: u16 = 7600;
/// The interval between node status checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait before restarting a node that has exited. The delay gives the user time to observe a failover.
const RESTART_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct DevArguments {
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Directory for data and logs, which persist across runs
    #[arg(long, value_name = "DIRECTORY", value_parser = local_directory(), default_value = "./dwell-dev")]
    data_dir: PathBuf,
    /// Client port of node 1 [default: 7600, or a free port if the default ports are in use]
    ///
    /// The next four ports are used for peers, metrics, AMQP and the web console. The port numbers increase by 10 for
    /// each additional node. All of these ports must be free.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Enable client and peer TLS, with certificates generated in the data directory
    #[arg(long)]
    tls: bool,
    /// Enable authentication and create an `admin` user with full access. The password is saved in the data directory
    #[arg(long)]
    users: bool,
    /// Run a sample web shop workload, with scheduled messages, schedules, dead letters and live traffic
    #[arg(long)]
    demo: bool,
    /// Environment variable for every node, such as DWELL_BODY_BYTES_MAX=1024 (repeatable)
    ///
    /// The nodes do not inherit the shell's DWELL_* variables.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<(OsString, OsString)>,
}

fn variable(text: &str) -> Result<(OsString, OsString), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

/// The files that a client needs in order to connect to the cluster.
#[derive(Debug, Default)]
struct ClientAccess {
    /// The CA certificate, if `--tls` was specified.
    authority: Option<PathBuf>,
    /// The administrator's password file, if `--users` was specified.
    password_file: Option<PathBuf>,
}

impl ClientAccess {
    /// Returns a shell `export` command with the variables that clients need to connect and authenticate.
    fn exports(&self, addresses: &[String]) -> String {
        let mut variables = vec![format!("DWELL_SERVER={}", addresses.join(","))];
        variables.extend(self.authority.iter().map(|file| format!("DWELL_TLS_CA={}", quoted(file))));
        if let Some(file) = &self.password_file {
            variables.push(format!("DWELL_USER={ADMINISTRATOR} DWELL_PASSWORD_FILE={}", quoted(file)));
        }
        format!("export {}", variables.join(" "))
    }

    fn console_url(&self, node: &LocalNode) -> String {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", node.api_address())
    }

    /// Creates a client for monitoring the nodes and running the demo.
    fn client(&self, addresses: &[String]) -> anyhow::Result<Client> {
        let mut options = ClientOptions::default();
        if let Some(authority) = &self.authority {
            options = options.tls(TlsFiles { authority: Some(authority.clone()), identity: None })?;
        }
        if let Some(file) = &self.password_file {
            options = options.login(ADMINISTRATOR, first_line(file)?);
        }
        Ok(Client::connect_with(addresses, options)?)
    }
}

/// Quotes a path as a single shell word.
fn quoted(path: &Path) -> String {
    output::shell_word(&path.display().to_string())
}

pub async fn run(arguments: DevArguments) -> anyhow::Result<()> {
    let binary = std::env::current_exe().context("cannot locate the dwell executable")?;
    // Make the path absolute, because it is saved in each node's files and must work from any working directory.
    let directory = std::path::absolute(&arguments.data_dir).context("invalid --data-dir")?;
    check_not_a_node(&directory)?;
    let mut options = LocalClusterOptions::new(binary, arguments.nodes, &directory);
    options.first_port = match arguments.port {
        Some(port) => FirstPort::Required(port),
        None => FirstPort::Preferred(FIRST_PORT),
    };
    options.amqp = true;
    options.api = true;
    let mut access = ClientAccess::default();
    if arguments.tls || arguments.users {
        std::fs::create_dir_all(&options.directory).with_context(|| options.directory.display().to_string())?;
    }
    if arguments.tls {
        let certificates = Certificates::load_or_create(&options.directory)?;
        options.environment.extend(certificates.environment());
        access.authority = Some(certificates.authority);
    }
    if arguments.users {
        let file = local::password_file(&options.directory)?;
        options.environment.extend(local::users_environment(&file));
        access.password_file = Some(file);
    }
    options.environment.push(("DWELL_PUSH_ALLOW".into(), serde_json::to_string(LOCAL_PUSH_ALLOW)?.into()));
    options.environment.extend(arguments.env);
    output::line(format!(
        "starting {} in {} ...",
        output::plural(arguments.nodes, "node"),
        options.directory.display()
    ))?;
    let starting = LocalCluster::start(options);
    let cluster = tokio::select! {
        cluster = starting => cluster?,
        _ = shutdown_signal() => return Ok(()),
    };
    describe(&cluster, &access)?;
    let client = access.client(&cluster.client_addresses())?;
    let watched = tokio::select! {
        result = watch(&cluster, &client) => result,
        result = demo::run(&client, &directory), if arguments.demo => result,
        _ = shutdown_signal() => Ok(()),
    };
    // Ignore write errors so that the nodes shut down cleanly even if standard output is closed.
    let _ = output::line("stopping the cluster; its data is kept");
    cluster.stop_all().await?;
    watched
}

/// Refuses the data directory of a single server, such as a restored one, beside whose files an empty cluster would start.
fn check_not_a_node(directory: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !DataDirectory::new(directory).groups().exists(),
        "{0} is the data directory of one server; run `dwell server --data-dir {0}`, or choose another --data-dir",
        quoted(directory)
    );
    Ok(())
}

fn describe(cluster: &LocalCluster, access: &ClientAccess) -> anyhow::Result<()> {
    let mut table = output::table(&["node", "address", "AMQP", "metrics", "PID", "log"]);
    for node in cluster.nodes() {
        table.add_row([
            node.id().to_string(),
            node.client_address(),
            node.amqp_address(),
            format!("http://{}/metrics", node.http_address()),
            process(node),
            node.log_path().display().to_string(),
        ]);
    }
    output::print_table(&table)?;
    // The URLs are not a column of the table, because scripts and the Python SDK parse its rows.
    for (index, node) in cluster.nodes().iter().enumerate() {
        let label = if index == 0 { "\nWeb console:" } else { "          or" };
        output::line(format!("{label} {}", access.console_url(node)))?;
    }
    if let Some(file) = &access.password_file {
        output::line(format!("Sign in as `{ADMINISTRATOR}` with the password in {}", file.display()))?;
    }
    let exports = access.exports(&cluster.client_addresses());
    output::line(format!("\nTo connect from another shell:\n\n{exports}\n\nPress Ctrl-C to stop the cluster."))
}

fn process(node: &LocalNode) -> String {
    node.process_id().map_or_else(|| "-".into(), |id| id.to_string())
}

/// Reports leader changes and restarts nodes that have exited.
async fn watch(cluster: &LocalCluster, client: &Client) -> anyhow::Result<()> {
    let mut leader = None;
    let mut ended: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        for node in cluster.nodes() {
            let exited_at = ended.get(&node.id()).copied();
            match (node.is_running(), exited_at) {
                (false, None) => {
                    output::line(format!("node {} exited; restarting it in {RESTART_DELAY:?}", node.id()))?;
                    ended.insert(node.id(), Instant::now());
                }
                (false, Some(since)) if since.elapsed() >= RESTART_DELAY => {
                    ended.remove(&node.id());
                    node.start()?;
                    output::line(format!("node {} restarted (PID {})", node.id(), process(node)))?;
                }
                _ => {}
            }
        }
        // Nodes may disagree about the leader, so trust the node with the highest Raft term.
        let running = cluster.nodes().iter().filter(|node| node.is_running()).map(LocalNode::client_address);
        let statuses = running.map(|address| async move { client.cluster_status(&address).await });
        let statuses: Vec<_> = join_all(statuses).await.into_iter().flatten().collect();
        let latest = statuses.iter().filter(|status| status.leader_id.is_some()).max_by_key(|status| status.term);
        let now = latest.and_then(|status| Some((status.leader_id?, status.term)));
        if let Some((id, term)) = now.filter(|_| now != leader) {
            let process = cluster.node(id).map_or_else(|_| "-".into(), process);
            output::line(format!(
                "node {id} leads the cluster (term {term}); run `kill -9 {process}` to test failover"
            ))?;
            leader = now;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_directory_of_a_server_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        check_not_a_node(directory.path()).unwrap();
        std::fs::create_dir(DataDirectory::new(directory.path()).groups()).unwrap();
        check_not_a_node(directory.path()).unwrap_err();
    }

    #[test]
    fn client_variables_fit_one_export_line() {
        let addresses = ["127.0.0.1:7600".to_owned(), "127.0.0.1:7610".to_owned()];
        let plain = ClientAccess::default();
        assert_eq!(plain.exports(&addresses), "export DWELL_SERVER=127.0.0.1:7600,127.0.0.1:7610");
        let access =
            ClientAccess { authority: Some("/tmp/my dev/ca.pem".into()), password_file: Some("/tmp/password".into()) };
        assert_eq!(
            access.exports(&addresses[..1]),
            "export DWELL_SERVER=127.0.0.1:7600 DWELL_TLS_CA='/tmp/my dev/ca.pem' DWELL_USER=admin \
             DWELL_PASSWORD_FILE=/tmp/password"
        );
    }
}
