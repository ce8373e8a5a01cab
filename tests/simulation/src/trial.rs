//! A single simulation run, which starts a cluster and clients, injects faults and checks the history.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::ValueEnum;
use dwell_checker::checkers::{Report, check_all};
use dwell_checker::history::{History, Recorder};
use dwell_client::{BrowseOptions, Client, ClientOptions, MessageState};
use dwell_jepsen::scenarios::Scenario;
use dwell_jepsen::workload::Workload;
use dwell_jepsen::workload::namespaces::{MAIN, Neighbours, PARTITIONS, check_settled, persist, restore};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::amqp::SimulatedGateways;
use crate::clock::true_time_of_day_ms;
use crate::disk::Behaviour;
use crate::epilogue::Epilogue;
use crate::faults::{Planned, plan};
use crate::firewall::Firewall;
use crate::jobs::{self, Jobs, Observations};
use crate::node::{connect, host_name};
use crate::reconfiguration::Changes;
use crate::testbed::{SimulatedTestbed, draw_scenario};
use crate::world::World;

/// The duration and request rate of a run.
struct Pace {
    /// The length of the period in which faults are injected.
    faults: Duration,
    /// The duration of the workload. Clients start no new requests after this time.
    load: Duration,
    /// The number of requests per second.
    rate: f64,
}

const USUAL: Pace = Pace { faults: Duration::from_millis(3500), load: Duration::from_secs(4), rate: 60.0 };
/// The timing parameters for runs that use namespaces. These runs are longer because it takes several seconds for an
/// idle namespace to hibernate or for a replica to move.
const WITH_NAMESPACES: Pace = Pace { faults: Duration::from_millis(6500), load: Duration::from_secs(7), rate: 35.0 };
/// The delay before the workload starts. The workload moves replicas, and a node that has only just started cannot be
/// the target of a move.
const ARRIVAL: Duration = Duration::from_millis(2500);
/// The number of workload processes of each kind.
const PROCESSES: u32 = 2;
/// The simulated time after which a run is considered stuck. A run with several scenarios has this long for each.
const END: Duration = Duration::from_secs(240);
/// The timeout for the first leader election. Also used when collecting the replicas' state digests.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A deliberate defect, used to verify that the checkers detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Sabotage {
    /// The disks report that syncs succeeded without actually persisting the data.
    LyingDisks,
    /// The history records the clock faults of only one node, so the checkers wrongly assume that a majority of the
    /// clocks are correct.
    HiddenClocks,
}

/// The parameters of a simulation run.
#[derive(Debug, Clone)]
pub struct Trial {
    /// The seed for all random choices.
    pub seed: u64,
    /// Whether to inject random faults.
    pub faults: bool,
    /// Whether the workload runs in a namespace that has replicas on only some of the nodes.
    pub namespaces: bool,
    /// Whether that namespace has partitions.
    pub is_partitioned: bool,
    /// The deliberate defect to introduce, if any.
    pub sabotage: Option<Sabotage>,
    /// The fault to inject at the end of the run. Overrides the random choice.
    pub epilogue: Option<Epilogue>,
    /// The scripted failure scenarios to run at the end, in order. They override the randomly chosen final fault or
    /// scenario.
    pub scenarios: Vec<Scenario>,
}

/// The result of a simulation run.
pub struct Outcome {
    /// The initial number of nodes.
    pub nodes: u64,
    /// The fault schedule.
    pub plan: Vec<Planned>,
    /// The membership changes and namespace operations.
    pub changes: Changes,
    /// The events that clients observed.
    pub history: History,
    /// The result of checking the history for violations.
    pub report: Report,
    /// The observations of the jobs workload. Empty if that workload did not finish.
    pub jobs: Vec<Observations>,
    /// The reason that the run did not finish, or `None` if it finished.
    pub failure: Option<String>,
    /// The duration of the run, in simulated time.
    pub elapsed: Duration,
}

impl Outcome {
    /// Returns true if the run finished, no checks were skipped, and all checks passed.
    pub fn is_valid(&self) -> bool {
        self.failure.is_none() && self.violations().is_empty() && self.report.unchecked.is_empty()
    }

    /// Returns a description of each violation in either workload.
    pub fn violations(&self) -> Vec<String> {
        self.report.violations.iter().map(ToString::to_string).chain(self.jobs.iter().flat_map(jobs::check)).collect()
    }

    /// Returns a hash of the history, used to check that two runs are identical.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for event in &self.history.events {
            format!("{event:?}").hash(&mut hasher);
        }
        format!("{:?}", self.jobs).hash(&mut hasher);
        hasher.finish()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{} nodes, {:.3} s of simulated time", self.nodes, self.elapsed.as_secs_f64())?;
        for planned in &self.plan {
            writeln!(formatter, "  {planned}")?;
        }
        for change in &self.changes.0 {
            writeln!(formatter, "  {change}")?;
        }
        if let Some(failure) = &self.failure {
            writeln!(formatter, "UNFINISHED {failure}")?;
        }
        for violation in self.violations() {
            writeln!(formatter, "VIOLATION {violation}")?;
        }
        for unchecked in &self.report.unchecked {
            writeln!(formatter, "UNCHECKED {unchecked}")?;
        }
        Ok(())
    }
}

impl Trial {
    /// Runs the simulation, storing node data under `directory`.
    ///
    /// # Errors
    /// Fails if the simulator itself fails. Violations are reported in the outcome instead.
    pub fn run(&self, directory: &Path) -> anyhow::Result<Outcome> {
        let mut random = StdRng::seed_from_u64(self.seed);
        let (pace, fewest) = if self.namespaces { (WITH_NAMESPACES, 4) } else { (USUAL, 3) };
        let nodes = if random.random_bool(0.7) { fewest } else { 5 };
        let mut changes = if self.faults { Changes::draw(&mut random, nodes, pace.faults) } else { Changes::default() };
        let mut operations = Changes::default();
        if self.faults && self.namespaces {
            changes = changes.with_drains();
            operations = Changes::draw_operations(&mut random, nodes, pace.faults);
        }
        let members = changes.members_min(nodes);
        let plan = if self.faults { plan(&mut random, nodes, members, pace.faults) } else { Vec::new() };
        let mut world = World::new(random.random(), nodes, changes.added(), directory);
        if self.sabotage == Some(Sabotage::LyingDisks) {
            world.nodes().for_each(|node| node.disk.set(Behaviour { lies: true, ..Behaviour::default() }));
        }

        // Simulated time cannot be read between simulation steps, so keep the time of the last step as a fallback.
        let elapsed_us = Arc::new(AtomicU64::new(0));
        let at_last_step = elapsed_us.clone();
        let recorder = Recorder::with_clock(move || {
            let last = Duration::from_micros(at_last_step.load(Ordering::Relaxed));
            turmoil::sim_elapsed().map_or(last, |now| now.max(last))
        });
        recorder.time_of_day(true_time_of_day_ms(Duration::ZERO));
        recorder.members(members);
        world.record(recorder.clone(), self.sabotage == Some(Sabotage::HiddenClocks));
        // Apply the initial clock faults before the first leader is elected.
        world.follow(&plan, Duration::ZERO)?;
        let (begun, has_begun) = watch::channel(false);
        let (healed, is_healed) = watch::channel(false);
        let hosts: Vec<u64> = (1..=nodes + changes.added()).collect();
        let gateways =
            SimulatedGateways { nodes: hosts.clone(), virtual_host: if self.namespaces { MAIN } else { "/" } };
        let workload = Workload::new(random.random(), pace.load, PROCESSES, pace.rate, Arc::new(gateways));
        let epilogue = self.epilogue.or(Epilogue::draw(&mut random).filter(|_| self.faults && !self.is_partitioned));
        let drawn = draw_scenario(&mut random).filter(|_| self.faults && epilogue.is_none());
        let scenarios = if self.scenarios.is_empty() { Vec::from_iter(drawn) } else { self.scenarios.clone() };
        let observed_jobs = Arc::new(Mutex::new(Vec::new()));
        let clients = Clients {
            seed: self.seed,
            partitions: if self.is_partitioned { PARTITIONS } else { 0 },
            workload,
            jobs: Jobs::draw(&mut random, pace.load, hosts.clone(), self.is_partitioned),
            observed_jobs: observed_jobs.clone(),
            epilogue,
            scenarios,
            testbed: SimulatedTestbed::new(&world),
            firewall: world.firewall.clone(),
            recorder: recorder.clone(),
            changes: changes.clone(),
            operations: operations.clone(),
            directory: directory.to_owned(),
            begun,
            is_healed,
        };
        changes.0.extend(operations.0);
        let namespaces = self.namespaces;
        let failure = Arc::new(Mutex::new(None));
        let ended = failure.clone();
        world.clients(async move {
            let outcome = if namespaces { clients.run_in_namespace(hosts).await } else { clients.run(hosts).await };
            *ended.lock() = outcome.err();
            Ok(())
        });

        let parts = if epilogue == Some(Epilogue::EveryLink) { 4 } else { self.scenarios.len().max(1) };
        let mut begin = None;
        let end = END * parts as u32;
        while !world.step()? {
            let now = world.elapsed();
            elapsed_us.store(now.as_micros() as u64, Ordering::Relaxed);
            if now >= end {
                *failure.lock() = Some(anyhow::anyhow!("timed out after {end:?} of simulated time"));
                break;
            }
            if begin.is_none() && *has_begun.borrow() {
                begin = Some(now);
            }
            let Some(begin) = begin else { continue };
            world.follow(&plan, now - begin)?;
            if now - begin >= pace.load && !*healed.borrow() && world.is_whole() {
                recorder.healed();
                healed.send_replace(true);
            }
        }
        let elapsed = world.elapsed();
        let history = recorder.history();
        let report = check_all(&history);
        let failure = failure.lock().take().map(|error| format!("{error:#}"));
        let jobs = std::mem::take(&mut *observed_jobs.lock());
        Ok(Outcome { nodes, plan, changes, history, report, jobs, failure, elapsed })
    }
}

/// The client side of a run, which executes on its own simulated host.
struct Clients {
    seed: u64,
    /// The number of partitions in the workload's namespace, or 0.
    partitions: u32,
    workload: Workload,
    jobs: Jobs,
    observed_jobs: Arc<Mutex<Vec<Observations>>>,
    epilogue: Option<Epilogue>,
    /// The scripted failure scenarios to run at the end. If there are any, they run instead of `epilogue`.
    scenarios: Vec<Scenario>,
    testbed: SimulatedTestbed,
    firewall: Firewall,
    recorder: Recorder,
    changes: Changes,
    /// The planned namespace operations. Empty in a run without namespaces.
    operations: Changes,
    /// The parent of the nodes' data directories.
    directory: PathBuf,
    /// A flag that is set once the workload is ready to start.
    begun: watch::Sender<bool>,
    /// A flag that is set once the last fault has healed.
    is_healed: watch::Receiver<bool>,
}

impl Clients {
    async fn run(self, nodes: Vec<u64>) -> anyhow::Result<()> {
        let connect = || connect(&nodes, ClientOptions::default());
        let clients = (0..PROCESSES).map(|_| connect()).collect::<Result<Vec<_>, _>>()?;
        let administrator = connect()?;
        self.prepare(&administrator).await?;
        self.work(clients, &administrator, async { Ok(()) }).await?;
        self.conclude(&administrator).await
    }

    async fn run_in_namespace(self, nodes: Vec<u64>) -> anyhow::Result<()> {
        let options = ClientOptions::default().namespace(MAIN);
        // The first client stays connected to its node instead of switching to the leader, so that the run also tests
        // how followers forward requests.
        let clients = (0..PROCESSES).map(|number| connect(&nodes, options.clone().follow_leader(number > 0)));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let administrator = connect(&nodes, options)?;
        let mut neighbours =
            persist("creating the namespaces", || Neighbours::create(&administrator, true, self.partitions))
                .await
                .map_err(anyhow::Error::msg)?;
        sleep(ARRIVAL).await;
        self.prepare(&administrator).await?;

        let restoring = || persist("cancelling the drains", || restore(&administrator));
        let beside = async {
            let operating = self.operations.execute(&administrator, &self.recorder);
            tokio::join!(operating, neighbours.run(self.workload.seed, self.workload.duration));
            self.healed().await?;
            restoring().await.map_err(anyhow::Error::msg)
        };
        self.work(clients, &administrator, beside).await?;
        // Cancel all node drains a second time, because a drain request that timed out may have taken effect since the
        // first cancellation.
        restoring().await.map_err(anyhow::Error::msg)?;
        let checking = || check_settled(&administrator, |id| self.directory.join(host_name(id)));
        persist("waiting for replica placement to settle", checking).await.map_err(anyhow::Error::msg)?;
        let wrong = neighbours.judge().await;
        anyhow::ensure!(wrong.is_empty(), wrong.join("; "));
        self.conclude(&administrator).await
    }

    async fn prepare(&self, client: &Client) -> anyhow::Result<()> {
        let prepared = tokio::time::timeout(TIMEOUT, self.workload.prepare(client, &self.recorder)).await;
        prepared.context("no leader was elected")?.context("cannot prepare the workload")?;
        self.jobs.prepare(client).await?;
        self.begun.send_replace(true);
        Ok(())
    }

    async fn healed(&self) -> anyhow::Result<()> {
        self.is_healed.clone().wait_for(|healed| *healed).await.map(drop).context("the simulation is over")
    }

    /// Runs the workloads concurrently with the membership changes and `beside`, then consumes all remaining messages.
    /// Unfinished membership changes are retried after `beside` completes.
    async fn work(
        &self,
        clients: Vec<Client>,
        administrator: &Client,
        beside: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let load = self.workload.run(clients.clone(), &self.recorder).shared();
        let finishing = async {
            self.healed().await?;
            anyhow::Ok(self.workload.finish(clients, &self.recorder, load.clone()).await)
        };
        let changing = async {
            let (changed, ended) = tokio::join!(self.changes.execute(administrator, &self.recorder), beside);
            ended?;
            self.healed().await?;
            // Retry the unfinished membership changes. They must succeed now that all faults have healed.
            for change in changed {
                change.complete(administrator).await?;
            }
            anyhow::Ok(())
        };
        let jobs = self.jobs.run(administrator.namespace(), &self.is_healed);
        let ((), finished, changed, observed) = tokio::join!(load.clone(), finishing, changing, jobs);
        changed?;
        *self.observed_jobs.lock() = observed?;
        let finished = finished?;
        if !finished {
            anyhow::bail!("the queues failed to drain: {}", describe_leases(administrator).await?);
        }
        Ok(())
    }

    async fn conclude(&self, client: &Client) -> anyhow::Result<()> {
        // The history has room for the digests of one Raft group. The check of the namespaces compares all others.
        let group = if self.partitions == 0 { client.namespace().to_owned() } else { format!("{MAIN}#0") };
        self.compare(&client.with_namespace(group)).await?;
        for scenario in &self.scenarios {
            let placement = persist("listing the members", || client.placement()).await.map_err(anyhow::Error::msg)?;
            let members: Vec<u64> = placement.nodes.iter().map(|node| node.node_id).collect();
            let testbed = self.testbed.clone().with_members(&members);
            scenario.run(&testbed, self.workload.seed).await.with_context(|| format!("scenario {scenario}"))?;
        }
        let Some(epilogue) = self.epilogue.filter(|_| self.scenarios.is_empty()) else { return Ok(()) };
        epilogue.play(client, &self.firewall, self.seed).await.with_context(|| format!("{epilogue:?}"))
    }

    /// Records each cluster member's state digest, so that the replicas can be compared.
    async fn compare(&self, client: &Client) -> anyhow::Result<()> {
        let comparing = async {
            loop {
                match client.digest().await {
                    Ok(digest) if digest.nodes.iter().all(|node| node.result.is_ok()) => return digest,
                    // Retry, because a node is busy or has lost its connection.
                    _ => sleep(Duration::from_millis(100)).await,
                }
            }
        };
        let digest = tokio::time::timeout(TIMEOUT, comparing).await.context("timed out collecting digests")?;
        for node in digest.nodes {
            let state = node.result?.digest;
            let hexadecimal: String = state.iter().map(|byte| format!("{byte:02x}")).collect();
            self.recorder.digest(host_name(node.member.node_id), digest.index, hexadecimal);
        }
        Ok(())
    }
}

/// Lists the leased messages with their consumers and deadlines, for use in an error message.
async fn describe_leases(client: &Client) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for queue in client.list_queues("").await? {
        let name = queue.name;
        let mut leased =
            client.browse(&name, MessageState::Leased, BrowseOptions::default().with_bodies(false)).boxed();
        while let Some(stored) = leased.try_next().await? {
            let sequence = stored.handle.map_or(0, |handle| handle.sequence);
            lines.push(format!(
                "{name}/{sequence} leased to {:?} until {}",
                stored.consumer_id, stored.lease_deadline_ms
            ));
        }
    }
    Ok(lines.join(", "))
}
