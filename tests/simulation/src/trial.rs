//! One run: a cluster, its clients, faults, and a judgement.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::ValueEnum;
use dwell_client::{BrowseOptions, Client, ClientOptions, MessageState};
use dwell_jepsen::checkers::{Report, check_all};
use dwell_jepsen::history::{History, Recorder};
use dwell_jepsen::scenarios::Scenario;
use dwell_jepsen::workload::Workload;
use dwell_jepsen::workload::namespaces::{MAIN, Neighbours, check_settled, persist, restore};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::amqp::SimulatedDoors;
use crate::changes::Changes;
use crate::clock::true_time_of_day_ms;
use crate::disk::Behaviour;
use crate::epilogue::Epilogue;
use crate::faults::{Planned, plan};
use crate::node::{connect, host_name};
use crate::testbed::{SimulatedTestbed, draw_scenario};
use crate::world::World;

/// How long a run is, and how busy.
struct Pace {
    /// For how long faults may come.
    faults: Duration,
    /// For how long clients go on beginning new calls.
    load: Duration,
    /// Calls a second.
    rate: f64,
}

const USUAL: Pace = Pace { faults: Duration::from_millis(3500), load: Duration::from_secs(4), rate: 60.0 };
/// Resting and moving take seconds.
const WITH_NAMESPACES: Pace = Pace { faults: Duration::from_millis(6500), load: Duration::from_secs(7), rate: 35.0 };
/// Nothing is moved to nodes that have just started.
const ARRIVAL: Duration = Duration::from_millis(2500);
/// Processes of each kind.
const PROCESSES: u32 = 2;
/// Within this simulated time a run is over, or stands still.
const END: Duration = Duration::from_secs(240);
/// How long a first leader, and later a digest, may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// What is broken on purpose, to show that it is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Sabotage {
    /// The disks say that they have synced when they have not.
    LyingDisks,
    /// The checkers are told of one wrong clock, and take a wrong majority for a right one.
    HiddenClocks,
}

/// What to run.
#[derive(Debug, Clone, Copy)]
pub struct Trial {
    /// Everything is drawn from it.
    pub seed: u64,
    /// Without, nothing goes wrong.
    pub faults: bool,
    /// The workload is in a namespace that some node has no replica of.
    pub namespaces: bool,
    /// What is broken on purpose.
    pub sabotage: Option<Sabotage>,
    /// What it ends with, instead of what is drawn.
    pub epilogue: Option<Epilogue>,
    /// The scenario to end with, instead of a random epilogue or scenario.
    pub scenario: Option<Scenario>,
}

/// What came of it.
pub struct Outcome {
    /// How many nodes the cluster began with.
    pub nodes: u64,
    /// What went wrong when.
    pub plan: Vec<Planned>,
    /// How the cluster's members changed.
    pub changes: Changes,
    /// What clients saw.
    pub history: History,
    /// What is to be said of it.
    pub report: Report,
    /// Why the run did not come to its end, if it did not.
    pub failure: Option<String>,
    /// Simulated time.
    pub elapsed: Duration,
}

impl Outcome {
    /// True if nothing is wrong.
    pub fn is_valid(&self) -> bool {
        self.failure.is_none() && self.report.is_valid() && self.report.unchecked.is_empty()
    }

    /// A number that two runs have in common only if their histories are the same.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for event in &self.history.events {
            format!("{event:?}").hash(&mut hasher);
        }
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
        for violation in &self.report.violations {
            writeln!(formatter, "VIOLATION {violation}")?;
        }
        for unchecked in &self.report.unchecked {
            writeln!(formatter, "UNCHECKED {unchecked}")?;
        }
        Ok(())
    }
}

impl Trial {
    /// Runs it. `directory` is for the nodes' states. Errors: the simulation itself failed.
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

        // Between the steps of the simulation there is no time but that of the last step.
        let elapsed_us = Arc::new(AtomicU64::new(0));
        let at_last_step = elapsed_us.clone();
        let recorder = Recorder::with_clock(move || {
            let last = Duration::from_micros(at_last_step.load(Ordering::Relaxed));
            turmoil::sim_elapsed().map_or(last, |now| now.max(last))
        });
        recorder.time_of_day(true_time_of_day_ms(Duration::ZERO));
        recorder.members(members);
        world.record(recorder.clone(), self.sabotage == Some(Sabotage::HiddenClocks));
        // Clocks that are wrong from the beginning are wrong before there is a leader.
        world.follow(&plan, Duration::ZERO)?;
        let (begun, has_begun) = watch::channel(false);
        let (healed, is_healed) = watch::channel(false);
        let hosts: Vec<u64> = (1..=nodes + changes.added()).collect();
        let doors = SimulatedDoors { nodes: hosts.clone(), virtual_host: if self.namespaces { MAIN } else { "/" } };
        let workload = Workload::new(random.random(), pace.load, PROCESSES, pace.rate, Arc::new(doors));
        let epilogue = self.epilogue.or(Epilogue::draw(&mut random).filter(|_| self.faults));
        let scenario = self.scenario.or(draw_scenario(&mut random).filter(|_| self.faults && epilogue.is_none()));
        let clients = Clients {
            workload,
            epilogue,
            scenario,
            testbed: SimulatedTestbed::new(&world),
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

        let mut begin = None;
        while !world.step()? {
            let now = world.elapsed();
            elapsed_us.store(now.as_micros() as u64, Ordering::Relaxed);
            if now >= END {
                *failure.lock() = Some(anyhow::anyhow!("it still goes on"));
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
        Ok(Outcome { nodes, plan, changes, history, report, failure, elapsed })
    }
}

/// What runs on the clients' host.
struct Clients {
    workload: Workload,
    epilogue: Option<Epilogue>,
    /// Takes precedence over the epilogue.
    scenario: Option<Scenario>,
    testbed: SimulatedTestbed,
    recorder: Recorder,
    changes: Changes,
    /// What is asked of the namespaces, if there are any.
    operations: Changes,
    /// Where the nodes' states are.
    directory: PathBuf,
    /// Told when everything is prepared.
    begun: watch::Sender<bool>,
    /// Tells that no fault will come any more.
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
        // One of them has its calls passed on.
        let clients = (0..PROCESSES).map(|number| connect(&nodes, options.clone().follow_leader(number > 0)));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let administrator = connect(&nodes, options)?;
        let mut neighbours = persist("making the namespaces", || Neighbours::create(&administrator, true))
            .await
            .map_err(anyhow::Error::msg)?;
        sleep(ARRIVAL).await;
        self.prepare(&administrator).await?;

        let restoring = || persist("ending the drains", || restore(&administrator));
        let beside = async {
            let operating = self.operations.carry_out(&administrator, &self.recorder);
            tokio::join!(operating, neighbours.run(self.workload.seed, self.workload.duration));
            self.healed().await?;
            restoring().await.map_err(anyhow::Error::msg)
        };
        self.work(clients, &administrator, beside).await?;
        // Again: what was given up may have come late.
        restoring().await.map_err(anyhow::Error::msg)?;
        let looking = || check_settled(&administrator, |id| self.directory.join(host_name(id)));
        persist("settling", looking).await.map_err(anyhow::Error::msg)?;
        let wrong = neighbours.judge().await;
        anyhow::ensure!(wrong.is_empty(), wrong.join("; "));
        self.conclude(&administrator).await
    }

    async fn prepare(&self, client: &Client) -> anyhow::Result<()> {
        let prepared = tokio::time::timeout(PATIENCE, self.workload.prepare(client, &self.recorder)).await;
        prepared.context("no leader was elected")?.context("preparing")?;
        self.begun.send_replace(true);
        Ok(())
    }

    async fn healed(&self) -> anyhow::Result<()> {
        self.is_healed.clone().wait_for(|healed| *healed).await.map(drop).context("the simulation is over")
    }

    /// Runs the load and the changes of members, which are completed when `beside` has ended, and empties the queues.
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
            let (changed, ended) = tokio::join!(self.changes.carry_out(administrator, &self.recorder), beside);
            ended?;
            self.healed().await?;
            // What could not be done while things were broken, must be possible now.
            for change in changed {
                change.complete(administrator).await?;
            }
            anyhow::Ok(())
        };
        let ((), finished, changed) = tokio::join!(load.clone(), finishing, changing);
        changed?;
        let finished = finished?;
        if !finished {
            anyhow::bail!("the queues did not become empty: {}", standing(administrator).await?);
        }
        Ok(())
    }

    async fn conclude(&self, client: &Client) -> anyhow::Result<()> {
        self.compare(client).await?;
        if let Some(scenario) = self.scenario {
            let placement = persist("listing the members", || client.placement()).await.map_err(anyhow::Error::msg)?;
            let members: Vec<u64> = placement.nodes.iter().map(|node| node.node_id).collect();
            let testbed = self.testbed.clone().with_members(&members);
            return scenario.run(&testbed, self.workload.seed).await.with_context(|| format!("scenario {scenario}"));
        }
        let Some(epilogue) = self.epilogue else { return Ok(()) };
        epilogue.play(client).await.with_context(|| format!("{epilogue:?}"))
    }

    /// Records the digests of all members.
    async fn compare(&self, client: &Client) -> anyhow::Result<()> {
        let comparing = async {
            loop {
                match client.digest().await {
                    Ok(digest) if digest.nodes.iter().all(|node| node.result.is_ok()) => return digest,
                    // A node is busy, or has lost its connection.
                    _ => sleep(Duration::from_millis(100)).await,
                }
            }
        };
        let digest = tokio::time::timeout(PATIENCE, comparing).await.context("not all members gave their digests")?;
        for node in digest.nodes {
            let state = node.result?.digest;
            let hexadecimal: String = state.iter().map(|byte| format!("{byte:02x}")).collect();
            self.recorder.digest(host_name(node.member.node_id), digest.index, hexadecimal);
        }
        Ok(())
    }
}

/// What is leased, and until when.
async fn standing(client: &Client) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for queue in client.list_queues("").await? {
        let name = queue.name;
        let mut leased = client.browse(&name, MessageState::Leased, BrowseOptions::default()).boxed();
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
