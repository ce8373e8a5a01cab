//! One run.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use clap::ValueEnum as _;
use dwell_client::{Client, ClientOptions};
use dwell_jepsen::checkers::check_all;
use dwell_jepsen::harness::ClusterDoors;
use dwell_jepsen::harness::{
    Cluster, ClusterOptions, Event, EventKind, Events, Fault, LOG_ENTRIES_KEPT, NodeId, Pace, Plan, Sandbox, Selection,
};
use dwell_jepsen::history::Recorder;
use dwell_jepsen::report::write_all;
use dwell_jepsen::scenarios::Scenario;
use dwell_jepsen::workload::Workload;
use dwell_jepsen::workload::namespaces::{MAIN, Neighbours};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;

use crate::arguments::{CommonArguments, RunArguments};
use crate::outcome::{RunOutcome, table};
use crate::scenarios;

/// How long all nodes may take to be up and to agree: at first, and after the last fault.
const UP_TIMEOUT: Duration = Duration::from_secs(90);
/// No fault begins this short a time before the workload ends.
const LAST_FAULT: Duration = Duration::from_secs(8);
/// How many nodes a run has at most that become members during it.
const NEW_NODES_MAX: u64 = 40;
/// Clients, each with connections of its own.
const CLIENTS: usize = 4;
/// So many times as likely as another fault are moves, where several come at a time.
const MOVES_WEIGHT: usize = 10;

/// Runs once, and says whether nothing was found.
pub async fn run(arguments: &RunArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let planned = PlannedRun {
        name: arguments.nemesis.join(","),
        selection: select(arguments)?,
        scenarios: arguments.scenarios.clone(),
        in_namespace: arguments.namespaces,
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

/// The faults of a `--nemesis`.
fn select(RunArguments { nemesis, together, namespaces, .. }: &RunArguments) -> anyhow::Result<Selection> {
    match nemesis.as_slice() {
        [name] if name == "mixed" => Ok(mix(Fault::without_namespaces(), *namespaces)),
        [name] if name == "none" => Ok(Selection::Alone(Vec::new())),
        names => {
            let fault = |name: &String| {
                let known = || Fault::all().iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
                Fault::from_str(name, false).map_err(|_| anyhow::anyhow!("there is no fault {name}, but {}", known()))
            };
            let faults: Vec<Fault> = names.iter().map(fault).collect::<Result<_, _>>()?;
            anyhow::ensure!(*namespaces || !faults.contains(&Fault::Moves), "the fault `moves` needs --namespaces");
            Ok(if *together { Selection::Mixed(faults) } else { Selection::Alone(faults) })
        }
    }
}

/// These faults, several at a time; and moves, if there are namespaces.
pub fn mix(mut faults: Vec<Fault>, in_namespace: bool) -> Selection {
    if in_namespace {
        faults.extend([Fault::Moves; MOVES_WEIGHT]);
    }
    Selection::Mixed(faults)
}

/// What one run is to do.
#[derive(Debug)]
pub struct PlannedRun {
    pub name: String,
    pub selection: Selection,
    /// Staged faults, which run before the selection.
    pub scenarios: Vec<Scenario>,
    pub pace: Pace,
    /// The workload is in a namespace of its own.
    pub in_namespace: bool,
    pub seed: u64,
    /// For how long the workload runs.
    pub time_limit: Duration,
    pub directory: PathBuf,
}

/// Starts a cluster, breaks it, and checks what its clients saw.
pub async fn once(common: &CommonArguments, planned: &PlannedRun, sandbox: &Sandbox) -> anyhow::Result<RunOutcome> {
    println!("run {}, seed {}, {}", planned.name, planned.seed, planned.directory.display());
    let act = Act::plan(common, planned, sandbox);
    let recorder = Recorder::new(tokio::time::Instant::now());
    // One node may be removed before another one is added.
    begin(&recorder, common.nodes - u64::from(act.plan.count(Fault::Membership) > 0));
    let spares = act.plan.count(Fault::Membership).min(NEW_NODES_MAX);
    let cast = Cast { spares, spared: None, has_watermark: act.plan.count(Fault::Backlog) > 0 };
    let cluster = start(common, &planned.directory, planned.seed, cast, &recorder, sandbox).await?;
    act.perform(common, planned, &cluster, &recorder).await
}

/// Writes down what the checkers have to know of a history from its beginning.
pub fn begin(recorder: &Recorder, members: u64) {
    // This process's clock is right, and the servers' differ from it.
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    recorder.time_of_day(i64::try_from(now_ms).unwrap_or(i64::MAX));
    recorder.members(members);
}

/// What the faults of a run need of its cluster.
#[derive(Default)]
pub struct Cast {
    /// Nodes that may be added later.
    pub spares: u64,
    /// One that is spared faults.
    pub spared: Option<NodeId>,
    /// Publishes are refused when half of a disk is taken. Otherwise disks are to become full, and not only nearly so.
    pub has_watermark: bool,
}

/// Starts a cluster.
pub async fn start(
    common: &CommonArguments,
    directory: &Path,
    seed: u64,
    Cast { spares, spared, has_watermark }: Cast,
    recorder: &Recorder,
    sandbox: &Sandbox,
) -> anyhow::Result<Arc<Cluster>> {
    if directory.exists() {
        remove_earlier(directory)?;
    }
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    announce(sandbox);
    let events = listen(recorder, directory)?;
    let disk_bytes = common.disk_mib << 20;
    let watermark_bytes = if has_watermark { disk_bytes / 2 } else { 0 };
    let options = ClusterOptions {
        binary: common.binary.clone(),
        nodes: common.nodes,
        spares,
        spared,
        directory: directory.to_owned(),
        seed,
        disk_bytes,
        // Snapshots and purges within a minute, and not in an hour.
        environment: vec![
            ("DWELL_SNAPSHOT_LOG_ENTRIES".into(), "2000".into()),
            ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT".into(), LOG_ENTRIES_KEPT.to_string().into()),
            ("DWELL_DISK_FREE_WATERMARK_BYTES".into(), watermark_bytes.to_string().into()),
        ],
    };
    let cluster = Cluster::start(options, sandbox, events).await?;
    let first = cluster.wait_recovered(UP_TIMEOUT, UP_TIMEOUT).await;
    anyhow::ensure!(first.missing.is_empty(), "the cluster does not come up: {}", first.missing.join(", "));
    println!("{} nodes up after {:.1?}", common.nodes, first.took);
    let overhead = tokio::task::block_in_place(|| cluster.network().measure())?;
    println!(
        "network: a round trip takes {:.0?}, one connection carries {:.0} MB/s",
        overhead.round_trip,
        overhead.bytes_per_second / 1e6
    );
    Ok(cluster)
}

/// What clients and faults are to do to a cluster.
pub struct Act {
    selection: Selection,
    not_run: Vec<(Fault, String)>,
    plan: Plan,
}

impl Act {
    /// Leaves out what cannot be tried here.
    pub fn plan(common: &CommonArguments, planned: &PlannedRun, sandbox: &Sandbox) -> Act {
        let (selection, not_run) = possible(&planned.selection, sandbox, &common.binary);
        let plan = Plan::new(&selection, &planned.pace, planned.seed, planned.time_limit);
        Act { selection, not_run, plan }
    }

    /// Does it, and checks what clients saw.
    pub async fn perform(
        self,
        common: &CommonArguments,
        planned: &PlannedRun,
        cluster: &Arc<Cluster>,
        recorder: &Recorder,
    ) -> anyhow::Result<RunOutcome> {
        let PlannedRun { name, seed, time_limit, directory, .. } = planned;
        let (seed, time_limit) = (*seed, *time_limit);
        let Act { selection, mut not_run, plan } = self;
        let workload =
            Workload::new(seed, time_limit, common.processes, common.rate, Arc::new(ClusterDoors(cluster.clone())));
        let mut neighbours = None;
        if planned.in_namespace {
            let damages = !planned.scenarios.is_empty()
                || Fault::all().iter().any(|fault| fault.is_corruption() && plan.count(*fault) > 0);
            let created = Neighbours::create(&clients(cluster)?[0], !damages).await;
            neighbours = Some(created.context("cannot make the namespaces")?);
            cluster.enter(MAIN);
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
            // Everything must come out from now on, and not only once all nodes are up.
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
        if let Selection::Alone(planned) = &selection {
            let injected: Vec<Fault> = outcome.injected.iter().map(|(fault, _)| *fault).collect();
            let left_out = planned.iter().filter(|fault| !injected.contains(fault));
            not_run.extend(left_out.map(|fault| (*fault, "there was no time left".to_owned())));
        }
        let gone = last.gone.iter().map(|node| format!("node {node} did not come back: {}", cluster.last_words(*node)));
        let outcome = RunOutcome {
            name: name.clone(),
            seed,
            report,
            faults: outcome,
            scenarios,
            not_run,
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

/// Says loudly what this machine does not permit.
fn announce(sandbox: &Sandbox) {
    let abilities = sandbox.abilities();
    let clocks = abilities.clocks.as_ref().map(drop).map_err(Clone::clone);
    for (what, able) in [("networks", &abilities.network), ("disks", &abilities.disks), ("clocks", &clocks)] {
        if let Err(reason) = able {
            println!("WARNING: nodes have no {what} of their own, faults of these are NOT RUN: {reason}");
        }
    }
}

/// What can be tried here, and what cannot, with the reason.
fn possible(selection: &Selection, sandbox: &Sandbox, binary: &Path) -> (Selection, Vec<(Fault, String)>) {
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

/// Clients, each with connections of its own.
pub fn clients(cluster: &Arc<Cluster>) -> anyhow::Result<Vec<Client>> {
    let options =
        ClientOptions::default().retry_deadline(Duration::from_secs(10)).attempt_timeout(Duration::from_secs(2));
    let options = options.namespace(cluster.namespace());
    let client = |_| Client::connect_with(cluster.client_addresses(), options.clone());
    Ok((0..CLIENTS).map(client).collect::<Result<_, _>>()?)
}

/// Writes what the harness does and sees into the history and a file, and prints it.
fn listen(recorder: &Recorder, directory: &Path) -> anyhow::Result<Events> {
    let path = directory.join("nemesis.log");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let (recorder, file) = (recorder.clone(), Mutex::new(file));
    Ok(Events::new(move |event| {
        record(&recorder, event);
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

fn record(recorder: &Recorder, event: &Event) {
    let nodes = event.nodes.iter().map(|node| format!("n{node}"));
    let fault = event.fault.map(Fault::name).unwrap_or_default();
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

/// Writes the members' digests into the history. Answers which members gave none, and why.
async fn compare(cluster: &Cluster, recorder: &Recorder) -> Vec<String> {
    match cluster.digests().await {
        Ok((index, nodes)) => {
            let mut missing = Vec::new();
            for (node, told) in nodes {
                match told {
                    Ok(digest) => recorder.digest(format!("n{node}"), index, digest),
                    Err(reason) => missing.push(format!("n{node} gave no digest: {reason}")),
                }
            }
            missing
        }
        Err(error) => vec![format!("there are no digests: {error}")],
    }
}

/// Removes what an earlier run wrote, and refuses a directory with anything else.
fn remove_earlier(directory: &Path) -> anyhow::Result<()> {
    let is_empty = std::fs::read_dir(directory)?.next().is_none();
    let is_ours = directory.join("nemesis.log").exists();
    anyhow::ensure!(is_empty || is_ours, "{} is neither empty nor of an earlier run", directory.display());
    std::fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))
}
