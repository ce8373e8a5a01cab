//! The simulated cluster and its clients, with fault injection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dwell_checker::history::Recorder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, oneshot};
use turmoil::Sim;

use crate::disk::Behaviour;
use crate::faults::{Fault, Planned};
use crate::firewall::Firewall;
use crate::node::{SimulatedNode, host_name};

/// The delay before the simulated supervisor restarts a process that has exited.
const RESTART_PAUSE: Duration = Duration::from_millis(300);
/// The length of a simulation step. Clocks advance and network messages are delivered once per step.
const TICK: Duration = Duration::from_millis(2);
/// The host that all clients run on.
const CLIENTS: &str = "clients";

/// An action that stops or starts a node's process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    Kill,
    /// Stops the process cleanly. Any data that its databases flush on close is preserved.
    ShutDown,
    Start,
}

/// A request from inside the simulation to stop or start a node. It is queued because hosts can be stopped and started
/// only between simulation steps.
pub(crate) struct Request {
    pub node: u64,
    pub action: Action,
    pub done: oneshot::Sender<()>,
}

/// A simulated cluster and its active faults.
pub struct World<'a> {
    sim: Sim<'a>,
    /// The rules for the links between nodes.
    pub firewall: Firewall,
    nodes: BTreeMap<u64, SimulatedNode>,
    /// The restart time of each node that is down. `None` means that the node stays down until the fault ends.
    down: BTreeMap<u64, Option<Duration>>,
    /// The active faults, as indexes into the fault schedule.
    on: BTreeSet<usize>,
    /// The number of planned faults that have started.
    begun: usize,
    /// The number of processes killed so far.
    crashes: u64,
    recorder: Option<Recorder>,
    /// If true, clock faults are recorded only for the first node that experiences one (see `recorded_clock`).
    clocks_are_hidden: bool,
    recorded_clock: Option<u64>,
    requests: mpsc::UnboundedSender<Request>,
    requested: mpsc::UnboundedReceiver<Request>,
}

impl World<'_> {
    /// Creates a cluster of `count` nodes, plus `spare` nodes that can be added later. All nodes store their data under
    /// `directory`. Nothing runs until [`World::step`] is called.
    pub fn new(seed: u64, count: u64, spare: u64, directory: &Path) -> World<'static> {
        let mut random = StdRng::seed_from_u64(seed);
        let mut sim = turmoil::Builder::new()
            .rng_seed(random.random())
            .tick_duration(TICK)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(Duration::from_millis(2))
            .simulation_duration(Duration::MAX)
            .tcp_capacity(1 << 16)
            .repair_rate(0.2)
            .enable_random_order()
            .build();
        let disks_seed = random.random();
        let mut nodes = BTreeMap::new();
        let firewall = Firewall::default();
        for id in 1..=count + spare {
            let node = SimulatedNode::new(id, count, directory, disks_seed, firewall.clone());
            nodes.insert(id, node.clone());
            sim.host(node.host(), move || {
                let node = node.clone();
                async move {
                    node.run().await;
                    Ok(())
                }
            });
        }
        let (requests, requested) = mpsc::unbounded_channel();
        World {
            sim,
            firewall,
            nodes,
            down: BTreeMap::new(),
            on: BTreeSet::new(),
            begun: 0,
            crashes: 0,
            recorder: None,
            clocks_are_hidden: false,
            recorded_clock: None,
            requests,
            requested,
        }
    }

    /// Starts recording faults and clock errors. If `clocks_are_hidden` is set, only one node's clock errors are
    /// recorded.
    pub fn record(&mut self, recorder: Recorder, clocks_are_hidden: bool) {
        self.nodes().for_each(|node| recorder.started(node.host()));
        self.recorder = Some(recorder);
        self.clocks_are_hidden = clocks_are_hidden;
    }

    /// Returns whether all faults have healed and every node is running.
    pub fn is_whole(&self) -> bool {
        self.on.is_empty() && self.down.is_empty()
    }

    /// Returns all nodes, including spares.
    pub fn nodes(&self) -> impl Iterator<Item = &SimulatedNode> {
        self.nodes.values()
    }

    /// Adds the host that runs `clients`.
    pub fn clients(&mut self, clients: impl Future<Output = anyhow::Result<()>> + 'static) {
        self.sim.client(CLIENTS, async move { Ok(clients.await?) });
    }

    /// Returns the simulated time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Advances the simulation by one step. Returns `true` once the clients have finished.
    pub fn step(&mut self) -> anyhow::Result<bool> {
        let done = self.sim.step().map_err(|error| anyhow::anyhow!("{error}"))?;
        let now = self.elapsed();
        let ended: Vec<u64> = self.nodes().filter(|node| node.has_ended()).map(|node| node.id).collect();
        for id in ended {
            if !self.down.contains_key(&id) {
                self.kill(id)?;
                self.down.insert(id, Some(now + RESTART_PAUSE));
            }
        }
        let due: Vec<u64> =
            self.down.iter().filter(|(_, at)| at.is_some_and(|at| at <= now)).map(|(id, _)| *id).collect();
        due.into_iter().for_each(|id| self.start(id));
        while let Ok(request) = self.requested.try_recv() {
            self.perform(request.node, request.action)?;
            // Ignore send errors, because the requesting task may have been cancelled.
            let _ = request.done.send(());
        }
        Ok(done)
    }

    /// Returns a channel for requests to stop or start nodes. Requests are handled after the current simulation step.
    pub(crate) fn requests(&self) -> mpsc::UnboundedSender<Request> {
        self.requests.clone()
    }

    fn perform(&mut self, id: u64, action: Action) -> anyhow::Result<()> {
        match action {
            Action::Start => self.start(id),
            Action::Kill => {
                self.kill(id)?;
                self.down.insert(id, None);
            }
            Action::ShutDown => {
                let node = self.nodes.get(&id).with_context(|| format!("node {id} does not exist"))?;
                node.release_group();
                self.sim.crash(node.host());
                node.disk.crash();
                self.down.insert(id, None);
            }
        }
        Ok(())
    }

    fn begin(&mut self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Crash(ids) => {
                for id in ids {
                    self.kill(*id)?;
                    self.down.insert(*id, None);
                }
            }
            Fault::EmptyDisks(ids) => {
                for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                    self.kill(id)?;
                    self.down.insert(id, None);
                }
                self.each(ids, SimulatedNode::detach_disks)?;
                ids.iter().for_each(|id| self.start(*id));
            }
            Fault::Partition(one, other) => pairs(one, other, |a, b| self.sim.partition(a, b)),
            Fault::OneWay(from, to) => pairs(from, to, |a, b| self.sim.partition_oneway(a, b)),
            Fault::Stall(one, other) => pairs(one, other, |a, b| self.sim.hold(a, b)),
            Fault::Pause(id) => self.all_except(*id).for_each(|other| self.sim.hold(host_name(*id), other)),
            Fault::Loss(rate) => self.sim.set_fail_rate(*rate),
            Fault::Latency(latency) => self.sim.set_max_message_latency(*latency),
            Fault::SlowDisk(id, longest) => {
                self.set_disk(*id, |disk| Behaviour { sync: (*longest / 10, *longest), ..disk })
            }
            Fault::BrokenDisk(id) => self.set_disk(*id, |disk| Behaviour { fails: true, ..disk }),
            Fault::Clock { node, jump_ms, drift_ms } => {
                let elapsed = self.elapsed();
                if let Some(node) = self.nodes.get(node) {
                    node.clock.disturb(elapsed, *jump_ms as f64, *drift_ms as f64 / 1000.0);
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::EmptyDisks(ids) => {
                for id in ids {
                    self.kill(*id)?;
                    self.down.insert(*id, None);
                }
                self.each(ids, SimulatedNode::reattach_disks)?;
                self.nodes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.start(id));
            }
            Fault::Crash(ids) => ids.iter().for_each(|id| self.start(*id)),
            Fault::Partition(one, other) => pairs(one, other, |a, b| self.sim.repair(a, b)),
            Fault::OneWay(from, to) => pairs(from, to, |a, b| self.sim.repair_oneway(a, b)),
            Fault::Stall(one, other) => pairs(one, other, |a, b| self.sim.release(a, b)),
            Fault::Pause(id) => self.all_except(*id).for_each(|other| self.sim.release(host_name(*id), other)),
            Fault::Loss(_) => {
                self.sim.set_fail_rate(0.0);
                for id in self.nodes.keys() {
                    self.all_except(*id).for_each(|other| self.sim.repair(host_name(*id), other));
                }
            }
            Fault::Latency(_) => self.sim.set_max_message_latency(Duration::from_millis(2)),
            Fault::SlowDisk(id, _) => {
                self.set_disk(*id, |disk| Behaviour { sync: Behaviour::default().sync, ..disk });
            }
            Fault::BrokenDisk(id) => self.set_disk(*id, |disk| Behaviour { fails: false, ..disk }),
            Fault::Clock { node, .. } => {
                let elapsed = self.elapsed();
                if let Some(node) = self.nodes.get(node) {
                    node.clock.repair(elapsed);
                }
                self.record_clock(*node, 0, 0);
            }
        }
        Ok(())
    }

    fn each(&self, ids: &[u64], change: impl Fn(&SimulatedNode) -> std::io::Result<()>) -> anyhow::Result<()> {
        let mut nodes = self.nodes().filter(|node| ids.contains(&node.id));
        nodes.try_for_each(|node| change(node).with_context(|| format!("cannot swap the disk of node {}", node.id)))
    }

    /// Injects and heals the faults that are due at `now`, which is relative to the start of the fault phase.
    pub fn follow(&mut self, plan: &[Planned], now: Duration) -> anyhow::Result<()> {
        let over: Vec<usize> = self.on.iter().copied().filter(|place| plan[*place].to <= now).collect();
        for place in over {
            let fault = &plan[place].fault;
            self.on.remove(&place);
            self.end(fault)?;
            if let Some(recorder) = &self.recorder {
                recorder.fault_stopped(fault.name(), format!("{fault:?}"));
            }
        }
        // The planned faults are sorted by start time.
        while let Some(planned) = plan.get(self.begun).filter(|planned| planned.from <= now) {
            if let Some(recorder) = &self.recorder {
                recorder.fault_started(planned.fault.name(), format!("{:?}", planned.fault), Vec::<String>::new());
            }
            self.record_clock_of(planned);
            self.begin(&planned.fault)?;
            self.on.insert(self.begun);
            self.begun += 1;
        }
        Ok(())
    }

    /// Records the largest offset from real time that a clock will reach during a planned fault.
    fn record_clock_of(&mut self, planned: &Planned) {
        let Fault::Clock { node, jump_ms, drift_ms } = &planned.fault else { return };
        let drifted_ms = drift_ms * (planned.to - planned.from).as_millis() as i64 / 1000;
        let errors = [*jump_ms, jump_ms + drifted_ms];
        let furthest_ms = errors.into_iter().max_by_key(|error_ms| error_ms.abs()).unwrap_or(0);
        self.record_clock(*node, furthest_ms, drift_ms * 1000);
    }

    fn record_clock(&mut self, node: u64, error_ms: i64, drift_ppm: i64) {
        let recorded = *self.recorded_clock.get_or_insert(node);
        if let Some(recorder) = &self.recorder
            && (recorded == node || !self.clocks_are_hidden)
        {
            recorder.clock_drift(host_name(node), error_ms, drift_ppm);
        }
    }

    fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        // An overlapping fault may already have killed the node.
        if self.down.contains_key(&id) {
            return Ok(());
        }
        let Some(node) = self.nodes.get(&id).cloned() else { return Ok(()) };
        node.before_crash().with_context(|| format!("cannot save the disk of node {id}"))?;
        self.sim.crash(node.host());
        // Every other crash also reboots the host.
        self.crashes += 1;
        if self.crashes.is_multiple_of(2) {
            node.clock.reboot(self.elapsed());
        }
        node.after_crash().with_context(|| format!("cannot restore the disk of node {id}"))
    }

    fn start(&mut self, id: u64) {
        if self.down.remove(&id).is_some()
            && let Some(node) = self.nodes.get(&id)
        {
            if let Some(recorder) = &self.recorder {
                recorder.started(node.host());
            }
            self.sim.bounce(node.host());
        }
    }

    fn set_disk(&self, id: u64, change: impl FnOnce(Behaviour) -> Behaviour) {
        if let Some(node) = self.nodes.get(&id) {
            node.disk.set(change(node.disk.behaviour()));
        }
    }

    /// Returns the names of all hosts except node `id`, including the clients' host.
    fn all_except(&self, id: u64) -> impl Iterator<Item = String> {
        let others = self.nodes().filter(move |node| node.id != id).map(SimulatedNode::host);
        others.chain(std::iter::once(CLIENTS.to_owned()))
    }
}

fn pairs(one: &[u64], other: &[u64], connect: impl Fn(String, String)) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
        connect(host_name(a), host_name(b));
    }
}
