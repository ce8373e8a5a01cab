//! Destroys a whole cluster under load and faults, and checks what its archive restores.

mod ledger;
pub mod restore;
pub mod tenant;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_checker::history::Recorder;
use dwell_jepsen::harness::{Cluster, Fault, Network, Pace, Plan, Sandbox, Selection};
use dwell_jepsen::scenarios::Testbed;
use dwell_local_cluster::free_ports;
use dwell_test_s3::{Proxy, S3Server, environment, url};
use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::restore::{AGE_MAX, READY_TIMEOUT, Restore};
use self::tenant::Tenant;
use crate::arguments::{CommonArguments, DisasterArguments};
use crate::run::{Requirements, clients, possible, start};

const OUTAGE: Duration = Duration::from_secs(12);
const ARCHIVE: &str = "archive";
/// There are no clock faults, because the recovery point is compared with the harness's clock.
const FAULTS: [Fault; 8] = [
    Fault::KillOne,
    Fault::KillAll,
    Fault::Pause,
    Fault::PowerAll,
    Fault::PartitionLeader,
    Fault::Loss,
    Fault::HandOver,
    Fault::Snapshots,
];

/// Runs the `disaster` subcommand. A violation is an error.
pub async fn run(arguments: &DisasterArguments, sandbox: &Sandbox) -> anyhow::Result<()> {
    let common = &arguments.common;
    let seed = common.seed.unwrap_or_else(rand::random);
    println!("run disaster, seed {seed}, {}", common.directory.display());
    let s3 = S3Server::start().await?;
    let (cluster, proxy) = start_archiving(common, seed, &s3, sandbox).await?;

    let client = &clients(&cluster)?[0];
    let busy = [Tenant::create(client, "default").await?, Tenant::create(client, "busy").await?];
    let idle = Tenant::create(client, "idle").await?;
    let mut load = JoinSet::new();
    let interval = Duration::try_from_secs_f64(f64::from(common.processes) / common.rate)?;
    for tenant in busy.iter().cycle().take(common.processes as usize) {
        load.spawn(tenant.clone().work(interval));
    }

    let (selection, _) = possible(&Selection::Mixed(FAULTS.to_vec()), sandbox, &common.binary);
    let plan = Plan::new(&selection, &Pace::FAST, seed, arguments.time_limit);
    let outcome = plan.run(&cluster, Instant::now() + arguments.time_limit).await?;
    ensure!(outcome.violations.is_empty(), "{}", outcome.violations.join("; "));
    let during_outage = fail_over_during_outage(&cluster, &proxy).await?;
    let destroyed = destroy(cluster, seed).await?;
    load.shutdown().await;

    let tenants: Vec<_> = busy.into_iter().chain([idle]).collect();
    let restore = Restore { binary: &common.binary, directory: &common.directory, s3: &s3, archive: ARCHIVE };
    let age = restore.check_latest(&tenants, destroyed).await?;
    restore.check_time(&tenants, during_outage).await?;
    println!("passed: the recovery point was {age:.1?} old");
    Ok(())
}

/// Starts a cluster that reaches `s3` through a proxy on the test network.
async fn start_archiving(
    common: &CommonArguments,
    seed: u64,
    s3: &S3Server,
    sandbox: &Sandbox,
) -> anyhow::Result<(Arc<Cluster>, Proxy)> {
    let address = SocketAddr::from((Network::clients_address(sandbox.abilities()), free_ports(1)?[0]));
    let mut environment = environment(address);
    environment.push(("DWELL_ARCHIVE_URL", url(ARCHIVE)));
    environment.push(("DWELL_ARCHIVE_ALLOW_UNENCRYPTED", "true".to_owned()));
    let requirements = Requirements { environment, ..Requirements::default() };
    let recorder = Recorder::new(tokio::time::Instant::now());
    let cluster = start(common, &common.directory, seed, requirements, &recorder, sandbox).await?;
    Ok((cluster, Proxy::start_at(address, s3.address()).await?))
}

/// Kills the leader while the bucket is unreachable. Returns a time whose entries that leader could not upload.
async fn fail_over_during_outage(cluster: &Cluster, proxy: &Proxy) -> anyhow::Result<SystemTime> {
    println!("the bucket is unreachable for {OUTAGE:?}");
    proxy.set_reachable(false);
    sleep(OUTAGE / 2).await;
    let time = SystemTime::now();
    let leader = kill_leader(cluster).await?;
    sleep(OUTAGE / 2).await;
    proxy.set_reachable(true);
    sleep(AGE_MAX).await;
    Testbed::start(cluster, leader).await?;
    let recovery = cluster.wait_recovered(READY_TIMEOUT, READY_TIMEOUT).await;
    ensure!(recovery.missing.is_empty(), "the cluster did not recover: {}", recovery.missing.join(", "));
    Ok(time)
}

/// Kills the leader and, at a random moment during or after the failover, all other nodes. Returns that moment.
async fn destroy(cluster: Arc<Cluster>, seed: u64) -> anyhow::Result<SystemTime> {
    kill_leader(&cluster).await?;
    sleep(AGE_MAX.mul_f64(StdRng::seed_from_u64(seed).random_range(0.0..2.0))).await;
    println!("destroying all nodes");
    let time = SystemTime::now();
    try_join_all(cluster.members().into_iter().map(|node| Testbed::kill(&*cluster, node))).await?;
    for node in cluster.members() {
        std::fs::remove_dir_all(cluster.data_directory(node))?;
    }
    Ok(time)
}

async fn kill_leader(cluster: &Cluster) -> anyhow::Result<u64> {
    let leader = cluster.leader().await.context("the cluster has no leader")?;
    println!("killing the leader, n{leader}");
    Testbed::kill(cluster, leader).await?;
    Ok(leader)
}
