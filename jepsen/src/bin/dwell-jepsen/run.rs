//! A single test run, which starts a cluster, injects faults under load and checks the history.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use clap::ValueEnum as _;
use dwell_checker::checkers::check_all;
use dwell_checker::history::Recorder;
use dwell_client::{Client, ClientOptions};
use dwell_jepsen::harness::ClusterGateways;
use dwell_jepsen::harness::{
    Cluster, ClusterOptions, Event, EventKind, Events, Fault, LOG_ENTRIES_KEPT, NodeId, Pace, Plan, Sandbox, Selection,
    watermark_bytes,
};
use dwell_jepsen::report::write_all;
use dwell_jepsen::scenarios::Scenario;
use dwell_jepsen::workload::Workload;
use dwell_jepsen::workload::namespaces::{MAIN, Neighbours, PARTITIONS};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;

use crate::arguments::{CommonArguments, RunArguments};
use crate::outcome::{RunOutcome, table};
use crate::scenarios;

/// The time limit for the cluster to become healthy, at startup and after the last fault.
const UP_TIMEOUT: Duration = Duration::from_secs(90);
/// The period at the end of the workload during which no new fault is injected.
const LAST_FAULT: Duration = Duration::from_secs(8);
/// The maximum number of nodes that can join the cluster during a run.
const NEW_NODES_MAX: u64 = 40;
/// The number of clients. Each has its own connections.
const CLIENTS: usize = 4;
/// The weight of the `moves` fault (moving replicas between nodes) in runs that choose a random mix of faults. Every
/// other fault has a weight of 1.
const MOVES_WEIGHT: usize = 10;

/// Runs the `run` subcommand. Returns `true` if the run passed.
pub async fn run(arguments: &RunArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let planned = PlannedRun {
        name: arguments.nemesis.join(","),
        selection: select(arguments)?,
        scenarios: arguments.scenarios.clone(),
        in_namespace: arguments.namespaces,
        is_partitioned: arguments.partitioned,
        pace: if arguments.together { Pace::FAST } else { Pace::USUAL },
        seed: arguments.common.seed.unwrap_or_else(rand::random),
        time_limit: arguments.time_limit,
        directory: arguments.common.directory.clone(),
    };
    let outcome = once(&arguments.common, &planned, sandbox).await?;
    print!("{}", outcome.text());
    println!("{}", table(std::slice::from_ref(&outcome)));
    Ok(outcome.passed())
}

/// Parses the `--nemesis` option into a selection of faults.
fn select(RunArguments { nemesis, together, namespaces, .. }: &RunArguments) -> anyhow::Result<Selection> {
    match nemesis.as_slice() {
        [name] if name == "mixed" => Ok(mix(Fault::without_namespaces(), *namespaces)),
        [name] if name == "none" => Ok(Selection::Alone(Vec::new())),
        names => {
            let fault = |name: &String| {
                let known = || Fault::all().iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
                Fault::from_str(name, false)
                    .map_err(|_| anyhow::anyhow!("unknown fault `{name}` in --nemesis; expected one of: {}", known()))
            };
            let faults: Vec<Fault> = names.iter().map(fault).collect::<Result<_, _>>()?;
            anyhow::ensure!(*namespaces || !faults.contains(&Fault::Moves), "the fault `moves` requires --namespaces");
            Ok(if *together { Selection::Mixed(faults) } else { Selection::Alone(faults) })
        }
    }
}

/// Selects `faults` for concurrent injection, and adds the `moves` fault if the run uses namespaces.
pub fn mix(mut faults: Vec<Fault>, in_namespace: bool) -> Selection {
    if in_namespace {
        faults.extend([Fault::Moves; MOVES_WEIGHT]);
    }
    Selection::Mixed(faults)
}

/// The configuration of one run.
#[derive(Debug)]
pub struct PlannedRun {
    pub name: String,
    pub selection: Selection,
    /// Scenarios to run before the faults in `selection`.
    pub scenarios: Vec<Scenario>,
    pub pace: Pace,
    /// Whether the workload runs in its own namespace.
    pub in_namespace: bool,
    /// Whether that namespace has partitions.
    pub is_partitioned: bool,
    pub seed: u64,
    /// The duration of the workload.
    pub time_limit: Duration,
    pub directory: PathBuf,
}

/// Starts a cluster, injects the planned faults under load, and checks the history.
pub async fn once(common: &CommonArguments, planned: &PlannedRun, sandbox: &Sandbox) -> anyhow::Result<RunOutcome> {
    println!("run {}, seed {}, {}", planned.name, planned.seed, planned.directory.display());
    let act = Act::plan(common, planned, sandbox);
    let recorder = Recorder::new(tokio::time::Instant::now());
    // A membership change may remove a node before adding its replacement, so the cluster can temporarily shrink by one
    // node.
    begin(&recorder, common.nodes - u64::from(act.plan.count(Fault::Membership) > 0));
    let spares = act.plan.count(Fault::Membership).min(NEW_NODES_MAX);
    let has_watermark = Fault::all().iter().any(|fault| fault.needs_watermark() && act.plan.count(*fault) > 0);
    let is_partitioned = planned.is_partitioned;
    let cast = Requirements { spares, has_watermark, is_partitioned, ..Requirements::default() };
    let cluster = start(common, &planned.directory, planned.seed, cast, &recorder, sandbox).await?;
    act.perform(common, planned, &cluster, &recorder).await
}

/// Records the wall-clock time and the minimum cluster size, which the checkers need at the start of a history.
pub fn begin(recorder: &Recorder, members: u64) {
    // Only the servers' clocks are faked, so this process's clock serves as the reference.
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    recorder.time_of_day(i64::try_from(now_ms).unwrap_or(i64::MAX));
    recorder.members(members);
}

/// The cluster settings required by the faults in a test run.
#[derive(Default)]
pub struct Requirements {
    /// The number of spare nodes that can join later.
    pub spares: u64,
    /// A node that is exempt from process and disk faults.
    pub spared: Option<NodeId>,
    /// Whether nodes reject publishes once their disk is half full. If `false`, the disks can fill completely.
    pub has_watermark: bool,
    /// Whether the namespace under test will have partitions.
    pub is_partitioned: bool,
    /// Additional environment variables for the servers.
    pub environment: Vec<(&'static str, String)>,
}

/// Starts a cluster and waits until it is healthy.
pub async fn start(
    common: &CommonArguments,
    directory: &Path,
    seed: u64,
    Requirements { spares, spared, has_watermark, is_partitioned, environment }: Requirements,
    recorder: &Recorder,
    sandbox: &Sandbox,
) -> anyhow::Result<Arc<Cluster>> {
    if directory.exists() {
        remove_earlier(directory)?;
    }
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    announce(sandbox);
    let events = listen(recorder, directory, is_partitioned)?;
    let disk_bytes = common.disk_mib << 20;
    let watermark_bytes = if has_watermark { watermark_bytes(disk_bytes) } else { 0 };
    let mut options = ClusterOptions {
        binary: common.binary.clone(),
        nodes: common.nodes,
        spares,
        spared,
        directory: directory.to_owned(),
        seed,
        disk_bytes,
        // Lower the thresholds so that snapshots and log purges occur within a minute instead of an hour.
        environment: vec![
            ("DWELL_SNAPSHOT_LOG_ENTRIES".into(), "2000".into()),
            ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT".into(), LOG_ENTRIES_KEPT.to_string().into()),
            ("DWELL_DISK_FREE_WATERMARK_BYTES".into(), watermark_bytes.to_string().into()),
        ],
    };
    options.environment.extend(environment.into_iter().map(|(name, value)| (name.into(), value.into())));
    let cluster = Cluster::start(options, sandbox, events).await?;
    let first = cluster.wait_recovered(UP_TIMEOUT, UP_TIMEOUT).await;
    anyhow::ensure!(first.missing.is_empty(), "the cluster failed to start: {}", first.missing.join(", "));
    println!("{} nodes up after {:.1?}", common.nodes, first.took);
    Ok(cluster)
}

/// The fault plan of a run, ready to execute against a cluster.
pub struct Act {
    selection: Selection,
    not_run: Vec<(Fault, String)>,
    plan: Plan,
}

impl Act {
    /// Builds the fault plan, skipping faults that the host or the server binary does not support.
    pub fn plan(common: &CommonArguments, planned: &PlannedRun, sandbox: &Sandbox) -> Act {
        let (selection, not_run) = possible(&planned.selection, sandbox, &common.binary);
        let plan = Plan::new(&selection, &planned.pace, planned.seed, planned.time_limit);
        Act { selection, not_run, plan }
    }

    /// Runs the workload and the faults, checks the history, and writes the results.
    pub async fn perform(
        self,
        common: &CommonArguments,
        planned: &PlannedRun,
        cluster: &Arc<Cluster>,
        recorder: &Recorder,
    ) -> anyhow::Result<RunOutcome> {
        let PlannedRun { name, seed, time_limit, directory, .. } = planned;
        let seed = *seed;
        let time_limit = *time_limit;
        let Act { selection, not_run, plan } = self;
        let workload =
            Workload::new(seed, time_limit, common.processes, common.rate, Arc::new(ClusterGateways(cluster.clone())));
        let mut neighbours = None;
        if planned.in_namespace {
            let corruptions = !planned.scenarios.is_empty()
                || Fault::all().iter().any(|fault| fault.is_corruption() && plan.count(*fault) > 0);
            let partitions = if planned.is_partitioned { PARTITIONS } else { 0 };
            let client = &clients(cluster)?[0];
            let created = Neighbours::create(client, !corruptions, partitions).await;
            neighbours = Some(created.context("cannot create the namespaces")?);
            // Faults aim at the leader of one partition.
            let groups = client.groups_of(MAIN).await?;
            cluster.enter(&groups[seed as usize % groups.len()].name);
        }
        let clients = clients(cluster)?;
        workload.prepare(&clients[0], recorder).await.context("cannot declare the workload's queues")?;
        let load_end = Instant::now() + time_limit;
        let deadline = load_end - LAST_FAULT.min(time_limit);
        let load = workload.run(clients.clone(), recorder).shared();
        let breaking = async {
            let scenarios = scenarios::run_all(&planned.scenarios, seed, cluster, recorder).await?;
            let outcome = plan.run(cluster, deadline).await?;
            tokio::time::sleep_until(load_end.into()).await;
            cluster.network().heal();
            // Record that all faults are healed. Delivery deadlines are measured from this point, even if some nodes
            // are not up yet.
            recorder.healed();
            let finishing = workload.finish(clients, recorder, load.clone());
            let (last, emptied) = tokio::join!(cluster.wait_recovered(UP_TIMEOUT, UP_TIMEOUT), finishing);
            anyhow::Ok((outcome, scenarios, last, emptied))
        };
        let beside = OptionFuture::from(neighbours.as_mut().map(|neighbours| neighbours.run(seed, time_limit)));
        let ((), _, broken) = tokio::join!(load.clone(), beside, breaking);
        let (mut outcome, scenarios, last, emptied) = broken?;
        if let Some(neighbours) = neighbours {
            outcome.violations.extend(neighbours.judge().await);
        }
        let mut not_compared = compare(cluster, recorder).await;
        let history = recorder.history();
        let report = tokio::task::block_in_place(|| {
            let mut report = check_all(&history);
            report.unchecked.append(&mut not_compared);
            write_all(directory, &history, &report).map(|()| report)
        })?;
        let mut remaining = if let Selection::Alone(planned) = selection { planned } else { Vec::new() };
        remaining.retain(|fault| outcome.injected.iter().all(|(injected, _)| injected != fault));
        let gone = last.gone.iter().map(|node| format!("node {node} did not recover: {}", cluster.exit_message(*node)));
        let outcome = RunOutcome {
            name: name.clone(),
            seed,
            report,
            faults: outcome,
            scenarios,
            not_run,
            remaining,
            not_back: last.missing.into_iter().chain(gone).collect(),
            emptied,
            exits: cluster.exits(),
        };
        let path = directory.join("results.txt");
        let table = table(std::slice::from_ref(&outcome));
        let text = format!("{}{table}\n\n{}", outcome.text(), dwell_jepsen::report::text(&outcome.report));
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(outcome)
    }
}

/// Prints a warning for each class of faults that the host does not support.
fn announce(sandbox: &Sandbox) {
    let abilities = sandbox.abilities();
    let clocks = abilities.clocks.as_ref().map(drop).map_err(Clone::clone);
    for (what, able) in [("network", &abilities.network), ("disk", &abilities.disks), ("clock", &clocks)] {
        if let Err(reason) = able {
            println!("WARNING: {what} faults are unavailable on this host and will be skipped: {reason}");
        }
    }
}

/// Splits `selection` into supported and unsupported faults. Each unsupported fault is returned with an explanation.
pub fn possible(selection: &Selection, sandbox: &Sandbox, binary: &Path) -> (Selection, Vec<(Fault, String)>) {
    let mut not_run = Vec::new();
    let mut filter = |faults: &[Fault]| {
        let possible = faults.iter().copied().filter(|fault| match fault.possible(sandbox.abilities(), binary) {
            Ok(()) => true,
            Err(reason) => {
                not_run.push((*fault, reason));
                false
            }
        });
        possible.collect()
    };
    let selection = match selection {
        Selection::Alone(faults) => Selection::Alone(filter(faults)),
        Selection::Mixed(faults) => Selection::Mixed(filter(faults)),
    };
    (selection, not_run)
}

/// Creates the workload's clients, each with its own connections.
pub fn clients(cluster: &Arc<Cluster>) -> anyhow::Result<Vec<Client>> {
    let options =
        ClientOptions::default().retry_deadline(Duration::from_secs(10)).attempt_timeout(Duration::from_secs(2));
    let options = options.namespace(cluster.namespace());
    let client = |_| Client::connect_with(cluster.client_addresses(), options.clone());
    Ok((0..CLIENTS).map(client).collect::<Result<_, _>>()?)
}

/// Returns a sink that writes harness events to the history, `nemesis.log` and standard output.
fn listen(recorder: &Recorder, directory: &Path, is_partitioned: bool) -> anyhow::Result<Events> {
    let path = directory.join("nemesis.log");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let recorder = recorder.clone();
    let file = Mutex::new(file);
    Ok(Events::new(move |event| {
        record(&recorder, event, is_partitioned);
        if event.kind == EventKind::Started {
            return;
        }
        let line = line(&recorder, event);
        println!("{line}");
        if let Err(error) = writeln!(file.lock(), "{line}") {
            tracing::warn!(%error, "cannot write nemesis.log");
        }
    }))
}

fn record(recorder: &Recorder, event: &Event, is_partitioned: bool) {
    let nodes = event.nodes.iter().map(|node| format!("n{node}"));
    let fault = event.fault.map(Fault::name).unwrap_or_default();
    if matches!(event.kind, EventKind::FaultStarted | EventKind::FaultStopped)
        && event.fault.is_some_and(|fault| fault.may_stop_schedules(is_partitioned))
    {
        recorder.watermark(event.kind == EventKind::FaultStarted);
    }
    match event.kind {
        EventKind::FaultStarted => recorder.fault_started(fault, &event.text, nodes),
        EventKind::FaultStopped => recorder.fault_stopped(fault, &event.text),
        EventKind::Clock(error_ms) => nodes.for_each(|node| recorder.clock_error(node, error_ms)),
        EventKind::Started => nodes.for_each(|node| recorder.started(node)),
        _ => {}
    }
}

fn line(recorder: &Recorder, event: &Event) -> String {
    let fault = event.fault.map(Fault::name).unwrap_or_default();
    let nodes: Vec<String> = event.nodes.iter().map(|node| format!("n{node}")).collect();
    let time = recorder.now().as_secs_f64();
    format!("{time:8.3} {:<11} {fault} [{}] {}", event.kind.name(), nodes.join(" "), event.text)
}

/// Records each member's state digest in the history. Returns an explanation for each missing digest.
async fn compare(cluster: &Cluster, recorder: &Recorder) -> Vec<String> {
    match cluster.digests().await {
        Ok((index, nodes)) => {
            let mut missing = Vec::new();
            for (node, result) in nodes {
                match result {
                    Ok(digest) => recorder.digest(format!("n{node}"), index, digest),
                    Err(reason) => missing.push(format!("n{node} returned no digest: {reason}")),
                }
            }
            missing
        }
        Err(error) => vec![format!("cannot fetch the digests: {error}")],
    }
}

/// Deletes the results of an earlier run. As a safeguard, refuses to delete a non-empty directory that has no
/// `nemesis.log`.
fn remove_earlier(directory: &Path) -> anyhow::Result<()> {
    let is_empty = std::fs::read_dir(directory)?.next().is_none();
    let is_ours = directory.join("nemesis.log").exists();
    anyhow::ensure!(
        is_empty || is_ours,
        "{} is not empty and does not contain an earlier run; choose another --directory",
        directory.display()
    );
    std::fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))
}
