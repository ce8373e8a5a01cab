//! The time that the cluster makes of its nodes' clocks, as one node knows it.
//!
//! To ensure correctness:
//! - while a majority of the voters' clocks agree, machine time follows them, and no others;
//! - it follows slowly (see [`SLEW_PPM_MAX`]), also where clocks are set, and goes on by the monotonic clock where no
//!   majority agrees;
//! - it is jumped to only when the first leader after a stop of all nodes begins to stamp, from the time of the last entry to
//!   the agreed one, and never back; and not even then if that node knows by its monotonic clock that no such time has
//!   passed. Where the clocks are set right only minutes later, a command sets machine time forward;
//! - a new leader goes on where the one before it was, whatever its own wall clock shows;
//! - the leader of a namespace stamps by what it has learned from the cluster's. While it does not hear that one, it keeps time by the
//!   same rules;
//! - a node that does not know the time, and reaches no majority that it could learn it from, stamps nothing.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{SetMachineTime, Stamp};
use dwell_proto::peer as wire;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::line::SLEW_PPM_MAX;
use super::metrics::ClockMetrics;
use super::notes::Notes;
use super::samples::Sample;
use super::source::{Clock, Moment, bounded, monotonic};
use super::state::{Circumstances, State, Told};
use super::status::ClockStatus;
use crate::types::NodeId;

/// How long a leader that knows of no machine time waits for the cluster's leader, or for a majority's clocks, before it goes on
/// without, or gives up.
const PATIENCE: Duration = Duration::from_secs(2);
/// It is counted in so many parts, so that a process which stood still has not used it up without asking anybody.
const PATIENCE_PARTS: u32 = 20;

/// How far a round of questions has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    UnderWay,
    /// All have answered, or were given up.
    Over,
}

/// What a node tells of its clocks when it is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Its wall clock, in microseconds since the Unix epoch.
    wall_us: i64,
    /// Machine time as it knows it, and by how many millionths that goes faster than the agreed time.
    pub(super) machine: Option<(i64, i64)>,
    /// That is what there is while the clocks have not agreed.
    pub(super) is_provisional: bool,
    /// How often machine time had been set by then; a version may not tell.
    settings: Option<u64>,
}

impl From<Reading> for wire::ClockReading {
    fn from(reading: Reading) -> wire::ClockReading {
        let (machine_us, slew_ppm) = reading.machine.unwrap_or_default();
        wire::ClockReading {
            wall_us: reading.wall_us.unsigned_abs(),
            machine_us: machine_us.unsigned_abs(),
            slew_ppm,
            settings: reading.settings,
            provisional: reading.is_provisional,
        }
    }
}

impl From<wire::ClockReading> for Reading {
    fn from(reading: wire::ClockReading) -> Reading {
        let slew_ppm = reading.slew_ppm.clamp(-SLEW_PPM_MAX, SLEW_PPM_MAX);
        let machine = Some((bounded(reading.machine_us), slew_ppm)).filter(|(machine_us, _)| *machine_us > 0);
        let (wall_us, is_provisional) = (bounded(reading.wall_us), reading.provisional);
        Reading { wall_us, machine, is_provisional, settings: reading.settings }
    }
}

/// The cluster's time on one node; cheap to clone.
#[derive(Clone)]
pub struct ClusterClock {
    node_id: NodeId,
    source: Arc<dyn Clock>,
    metrics: ClockMetrics,
    notes: Option<Notes>,
    state: Arc<Mutex<State>>,
    /// True when machine time is known.
    begun: watch::Sender<bool>,
}

impl fmt::Debug for ClusterClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterClock").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl ClusterClock {
    /// Of this node, with its clocks. Machine time is not known yet.
    pub fn new(node_id: NodeId, source: Arc<dyn Clock>, metrics: ClockMetrics) -> ClusterClock {
        let begun = watch::Sender::new(false);
        ClusterClock { node_id, source, metrics, notes: None, state: Arc::default(), begun }
    }

    /// Knows how much time has passed since `noted`, which the node's process before this one kept, if the machine was not
    /// started anew; and keeps notes for the next process. They need not outlive the machine.
    pub fn with_notes(
        self,
        noted: Option<&[u8]>,
        keep: impl Fn(&[u8]) -> io::Result<()> + Send + Sync + 'static,
    ) -> ClusterClock {
        let notes = self.source.boot_id().map(|boot_id| Notes::new(boot_id, Box::new(keep)));
        let known = notes.as_ref().zip(noted).and_then(|(notes, noted)| notes.read(noted, self.monotonic_us()));
        self.state.lock().note = known;
        ClusterClock { notes, ..self }
    }

    /// The cluster's time in milliseconds since the Unix epoch: machine time as it is now, or as it would be if this node
    /// led. Before it is known, what the clocks agree on, or else the time of the last entry; this node's wall clock, which may
    /// be years off, only if there was none.
    pub fn now_ms(&self) -> u64 {
        let machine_us = self.state.lock().likely_us(self.monotonic_us());
        let now_us = machine_us.unwrap_or_else(|| bounded(self.source.wall_us()));
        now_us.unsigned_abs() / 1000
    }

    /// What this node's wall clock shows, in milliseconds since the Unix epoch: for what is kept outside of the cluster.
    pub fn wall_ms(&self) -> u64 {
        self.source.wall_us() / 1000
    }

    /// The time that a leader stamps an entry with. Waits until it is known, which may take twice [`PATIENCE`] after a
    /// start, and else nothing. None if there is nobody to learn it from.
    pub(crate) async fn stamp(&self) -> Option<Stamp> {
        if !self.has_begun() {
            self.begin().await;
        }
        let now_us = self.monotonic_us();
        let state = self.state.lock();
        let at_us = state.machine_us(now_us)?;
        Some(Stamp { at_ms: at_us.unsigned_abs() / 1000, settings: Some(state.settings) })
    }

    /// How often machine time has been set, as far as this node has applied the system group's log.
    pub(crate) fn settings(&self) -> u64 {
        self.state.lock().settings
    }

    /// True when machine time is known.
    pub(crate) fn has_begun(&self) -> bool {
        *self.begun.borrow()
    }

    /// What this node says of its clocks.
    pub(crate) fn reading(&self) -> Reading {
        let moment = Moment::now(&*self.source);
        let state = self.state.lock();
        let machine = state.machine_us(moment.monotonic_us);
        let machine = machine.zip(state.line).map(|(machine_us, line)| (machine_us, line.slew_ppm()));
        let is_provisional = state.is_provisional;
        Reading { wall_us: moment.wall_us, machine, is_provisional, settings: Some(state.settings) }
    }

    /// This node's monotonic clock, in microseconds.
    pub(crate) fn monotonic_us(&self) -> i64 {
        monotonic(&*self.source)
    }

    /// Takes what another node said of its clocks between two moments of this node's monotonic clock. `None`: its version
    /// does not tell.
    pub(crate) fn record(&self, node_id: NodeId, reading: Option<Reading>, asked_us: i64, answered_us: i64) {
        let mut state = self.state.lock();
        let Some(reading) = reading else {
            state.silent.insert(node_id);
            return;
        };
        state.silent.remove(&node_id);
        state.samples.record(node_id, Sample::new(reading.wall_us, asked_us, answered_us));
        // Of one that does not tell: it was asked after this node learned of the last setting.
        let is_newer = state.set_at_us.is_none_or(|set_us| asked_us > set_us);
        let settings = reading.settings.or_else(|| is_newer.then_some(state.settings));
        match reading.machine.zip(settings) {
            Some(((machine_us, slew_ppm), settings)) => {
                let sample = Sample::new(machine_us, asked_us, answered_us);
                let is_provisional = reading.is_provisional;
                state.told.insert(node_id, Told { sample, slew_ppm, is_provisional, settings });
            }
            None => {
                state.told.remove(&node_id);
            }
        }
    }

    /// Machine time as of an entry that was applied, or of a snapshot, and how often an administrator has set it until then.
    pub(crate) fn applied(&self, machine_ms: u64, settings: u64) {
        let machine_us = bounded(machine_ms.saturating_mul(1000));
        let mut state = self.state.lock();
        let was_set = std::mem::replace(&mut state.settings, settings) != settings;
        state.applied_us = machine_us;
        let now_us = self.monotonic_us();
        if was_set {
            state.set_at_us = Some(now_us);
        }
        if let Some(line) = &mut state.line
            && (was_set || line.at(now_us) < machine_us)
        {
            let jumped_us = machine_us - line.at(now_us);
            line.set(now_us, machine_us);
            if was_set {
                state.jumped_us = jumped_us;
            }
        }
    }

    /// The same of an entry of a namespace.
    pub(crate) fn applied_in_namespace(&self, machine_ms: u64, settings: u64) {
        let furthest = &mut self.state.lock().applied_in_namespace;
        *furthest = (settings, bounded(machine_ms.saturating_mul(1000))).max(*furthest);
    }

    /// Draws conclusions from what was heard so far.
    pub(crate) fn conclude(&self, now: &Circumstances, round: Round) {
        let moment = Moment::now(&*self.source);
        let mut state = self.state.lock();
        state.agree(self.node_id, now, moment);
        // Before that some samples are of the round before, and a drift would be learned a round late.
        if round == Round::Over {
            state.observe_pace(moment.monotonic_us);
        }
        state.keep_time(moment.monotonic_us, now);
        let is_known = state.line.is_some();
        let status = state.status(self.node_id, moment);
        state.tell(self.node_id, now, &status);
        let is_provisional = state.is_provisional;
        drop(state);
        self.metrics.show(&status, moment);
        if let Some((notes, machine_us)) = self.notes.as_ref().zip(status.machine_us) {
            notes.write(moment.monotonic_us, machine_us, status.settings, is_provisional);
        }
        self.begun.send_if_modified(|begun| !std::mem::replace(begun, is_known) && is_known);
    }

    /// How time is kept.
    pub fn status(&self) -> ClockStatus {
        let moment = Moment::now(&*self.source);
        self.state.lock().status(self.node_id, moment)
    }

    /// The time that a majority of the clocks agrees on, in milliseconds since the Unix epoch.
    pub fn agreed_ms(&self) -> Option<u64> {
        let now_us = self.monotonic_us();
        let offset_us = self.state.lock().agreed_offset_us?;
        Some((now_us + offset_us).unsigned_abs() / 1000)
    }

    /// What is to be proposed when the clocks were set right only after the cluster had gone on from a stop, and machine time
    /// is far behind them: this sets it forward, and leases and windows keep what is left of them.
    pub(crate) fn catch_up(&self) -> Option<SetMachineTime> {
        let state = self.state.lock();
        let (agreed_us, machine_us) = state.caught_up_us?;
        Some(SetMachineTime {
            at_ms: agreed_us.unsigned_abs() / 1000,
            expected_now_ms: machine_us.unsigned_abs() / 1000,
            expected_settings: state.settings,
        })
    }

    async fn begin(&self) {
        let mut begun = self.begun.subscribe();
        // Counted apart: when the first clocks come within reach, the others get their time as well.
        let (mut in_reach, mut out_of_reach) = (0, 0);
        while in_reach < PATIENCE_PARTS && out_of_reach < PATIENCE_PARTS {
            if tokio::time::timeout(PATIENCE / PATIENCE_PARTS, begun.wait_for(|begun| *begun)).await.is_ok() {
                return;
            }
            match self.state.lock().may_begin_without_agreement() {
                true => in_reach += 1,
                false => out_of_reach += 1,
            }
        }
        let moment = Moment::now(&*self.source);
        let mut state = self.state.lock();
        state.take_up(moment.monotonic_us);
        if state.line.is_none() && in_reach == PATIENCE_PARTS {
            state.begin_without_agreement(moment);
        }
        let is_known = state.line.is_some();
        drop(state);
        if is_known {
            self.begun.send_replace(true);
        }
    }
}
