//! What one user who means harm does to the others: how long their publishes take meanwhile.
//!
//! Each attack meets a cluster of its own, beside a user who publishes at a steady rate by way of a follower. What is at stake is told in
//! docs/security.md.

mod bystander;
mod caller;
mod kinds;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum as _};
use dwell_client::{Client, ClientOptions, Permission, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_tests::certificates::{Authority, environment};
use dwell_transport::{Tcp, Tls, Transport};
use tokio::runtime::{Builder, Handle};

use self::bystander::{Bystander, Waits};
use self::kinds::Kind;

const PASSWORD: &str = "a password of everybody";
/// The memory limit of each node. The memory watermark is then about 1 GiB.
const MEMORY_LIMIT_BYTES: u64 = 1365 << 20;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// A first login is slow, and the nodes write what was prepared: that would make any attack look harmless.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long the publishes are looked at, before the attack and during it.
const CALM: Duration = Duration::from_secs(4);
const TROUBLED: Duration = Duration::from_secs(8);

/// Arguments of `attacks`.
#[derive(Debug, Clone, Args)]
pub struct AttackArguments {
    /// Only these
    #[arg(long, value_delimiter = ',')]
    only: Vec<Kind>,
    /// Another build's `dwell` binary, which is attacked first
    #[arg(long)]
    before: Option<PathBuf>,
    /// How many times as hard as each was seen
    #[arg(long, default_value_t = 1)]
    times: usize,
}

/// What an attack needs to know of the cluster.
struct Scene {
    cluster: LocalCluster,
    /// Whom everybody calls here.
    follower: String,
    /// Has everything that begins with `eve-`, and nothing else.
    eve: Client,
    /// Has not connected yet.
    newcomer: Client,
    transport: Arc<dyn Transport>,
}

/// Attacks, and prints a line of a table for each.
pub async fn run(arguments: &AttackArguments, dwell: &Path) -> anyhow::Result<()> {
    println!(
        "| attack | build | confirms before, p99 | meanwhile, p99 | longest | failed | a newcomer receives | memory | nodes |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    let kinds = if arguments.only.is_empty() { Kind::value_variants() } else { &arguments.only };
    let builds = arguments.before.iter().map(|before| ("before", before.as_path())).chain([("now", dwell)]);
    // The bystander is to wait for the nodes, and not for the attack's tasks.
    let apart = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    for kind in kinds {
        for (label, binary) in builds.clone() {
            let line = attack(*kind, binary, arguments.times, apart.handle()).await;
            let line = line.unwrap_or_else(|error| format!("it failed: {error:#}"));
            println!("| {kind} x{} | {label} | {line} |", arguments.times);
        }
    }
    apart.shutdown_background();
    Ok(())
}

async fn attack(kind: Kind, binary: &Path, times: usize, apart: &Handle) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    let scene = Scene::set(binary, directory.path(), kind == Kind::Handshakes).await?;
    let bystander =
        apart.spawn(Bystander::connect(scene.follower.clone(), scene.transport.clone(), "ann", PASSWORD)).await??;
    let publish = |period| apart.spawn(bystander.clone().publish(period));
    kind.prepare(&scene).await.context("the attack was not prepared")?;
    publish(WARM_UP).await?;
    let before = publish(CALM).await?;
    let harm = kind.begin(&scene, times).await?;
    let meanwhile = publish(TROUBLED).await?;
    let received =
        tokio::time::timeout(Duration::from_secs(2), scene.newcomer.receive("ann-jobs", 1, Duration::ZERO)).await;
    drop(harm);
    let Waits { p99, longest, failed, reason, all } = meanwhile;
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let standing = scene.cluster.nodes().iter().filter(|node| node.is_running()).count();
    let memory = scene.memory() >> 20;
    let receives = if matches!(received, Ok(Ok(_))) { "yes" } else { "no" };
    Ok(format!(
        "{:.1?} | {p99:.1?} | {longest:.1?} | {failed} of {all}{reason} | {receives} | {memory} MiB | {standing} of 3",
        before.p99
    ))
}

impl Scene {
    async fn set(binary: &Path, directory: &Path, has_tls: bool) -> anyhow::Result<Scene> {
        let file = directory.join("password");
        std::fs::write(&file, PASSWORD)?;
        let mut options = LocalClusterOptions::new(binary, 3, directory.join("cluster"))
            .with_environment("DWELL_MEMORY_LIMIT_BYTES", MEMORY_LIMIT_BYTES.to_string())
            .with_environment("DWELL_AUTHENTICATION", "true")
            .with_environment("DWELL_INITIAL_PASSWORD_FILE", &file);
        let mut of_clients = ClientOptions::default();
        let mut transport: Arc<dyn Transport> = Arc::new(Tcp::default());
        if has_tls {
            let authority = Authority::new()?;
            let files = authority.sign(&[&authority], 2090, directory)?;
            for (name, value) in environment(&files, &["CLIENT", "PEER"]) {
                options = options.with_environment(name, value);
            }
            (of_clients, transport) = (of_clients.tls(files.clone())?, Arc::new(Tls::open(files)?));
        }
        let cluster = LocalCluster::start(options).await?;
        let client =
            |user: &str| Client::connect_with(cluster.client_addresses(), of_clients.clone().login(user, PASSWORD));
        let admin = client("admin")?;
        known(&admin).await?;
        for user in ["eve", "ann"] {
            let own = || format!("{user}-.*");
            let permission = Permission { configure: own(), write: own(), read: own(), recall: None };
            admin.add_user(user, Some(PASSWORD.to_owned()), false, permission, None).await?;
        }
        let (eve, ann) = (client("eve")?, client("ann")?);
        known(&eve).await?;
        known(&ann).await?;
        ann.declare_queue("ann-jobs", QueueSettings::default()).await?;
        let leader = ann.leader_status().await?.node_id;
        let follower = cluster.nodes().iter().find(|node| node.id() != leader).context("there is no follower")?;
        let follower = follower.client_address();
        let newcomer = client("ann")?;
        Ok(Scene { cluster, follower, eve, newcomer, transport })
    }

    /// The most that a node has had, in bytes.
    fn memory(&self) -> u64 {
        self.cluster.nodes().iter().filter_map(|node| node.memory_peak_bytes().ok()).max().unwrap_or(0)
    }
}

/// Waits until the nodes know the user.
async fn known(client: &Client) -> anyhow::Result<()> {
    let wait = async {
        while client.list_queues("").await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(READY_TIMEOUT, wait).await.context("a user is not known to the nodes")
}
