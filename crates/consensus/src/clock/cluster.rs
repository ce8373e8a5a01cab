//! One node's estimate of cluster time.
//!
//! # Correctness
//!
//! - As long as a majority of the voters' clocks agree, cluster time follows those clocks and ignores the others.
//! - Cluster time slews gradually (see [`SLEW_PPM_MAX`]), even if the clocks are stepped. Without an agreeing majority,
//!   it advances with the monotonic clock.
//! - Cluster time jumps only after a full cluster shutdown, when the first leader starts to timestamp log entries. It
//!   jumps from the time of the last entry to the time that the clocks agree on, and never backward. Even that jump is
//!   skipped if the leader's monotonic clock contradicts the apparent downtime.
//! - After that, only an administrator can make cluster time jump. A clock correction looks the same as a clock fault,
//!   and following either with a jump would end running delays early.
//! - A new leader continues from the previous leader's time, to within one round trip, however wrong its own clock is.
//! - A namespace leader timestamps entries with the time obtained from the cluster leader. While the cluster leader is
//!   unreachable, the namespace leader keeps time by these same rules.
//! - A node timestamps no entries until it obtains cluster time from a peer, an agreeing majority of the clocks or its
//!   checkpoint, unless it was told to trust its own clock. Agreement within a namespace is not enough, because a
//!   minority of wrong clocks that boots first would release the backlog.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use dwell_machine::Stamp;
use dwell_proto::peer as wire;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkpoint::{Checkpoint, Checkpoints};
use super::linear_model::SLEW_PPM_MAX;
use super::manual::ManualClock;
use super::metrics::ClockMetrics;
use super::samples::Sample;
use super::source::{Clock, Moment, bounded, monotonic};
use super::state::{GroupView, PeerTime, State};
use super::status::{ClockMode, ClockStatus};
use crate::types::NodeId;

/// How long a starting node waits to obtain cluster time from the cluster leader or from a majority of the nodes'
/// clocks. After this timeout, the node falls back to its own estimate if it can do so safely. Otherwise, cluster time
/// remains uninitialized.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of short waits that make up the startup timeout. With one long wait, a process pause could use up the
/// whole timeout before any peer has been polled.
const STARTUP_TIMEOUT_STEPS: u32 = 20;

/// The progress of one round of polling the other nodes' clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    InFlight,
    /// Every request has completed or timed out.
    Over,
}

/// The clock readings that a node returns when polled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The node's wall clock, in microseconds since the Unix epoch.
    wall_us: i64,
    /// The node's cluster time in microseconds, and its slew rate in parts per million.
    pub(super) machine: Option<(i64, i64)>,
    /// The number of times that cluster time has been set explicitly.
    settings: u64,
}

impl From<Reading> for wire::ClockReading {
    fn from(reading: Reading) -> wire::ClockReading {
        let (cluster_us, slew_ppm) = reading.machine.unwrap_or_default();
        wire::ClockReading {
            wall_us: reading.wall_us.unsigned_abs(),
            cluster_us: cluster_us.unsigned_abs(),
            slew_ppm,
            settings: reading.settings,
        }
    }
}

impl From<wire::ClockReading> for Reading {
    fn from(reading: wire::ClockReading) -> Reading {
        let slew_ppm = reading.slew_ppm.clamp(-SLEW_PPM_MAX, SLEW_PPM_MAX);
        let machine = Some((bounded(reading.cluster_us), slew_ppm)).filter(|(cluster_us, _)| *cluster_us > 0);
        Reading { wall_us: bounded(reading.wall_us), machine, settings: reading.settings }
    }
}

/// One node's view of cluster time. Cheap to clone.
#[derive(Clone)]
pub struct ClusterClock {
    node_id: NodeId,
    source: Arc<dyn Clock>,
    metrics: ClockMetrics,
    checkpoints: Option<Checkpoints>,
    state: Arc<Mutex<State>>,
    /// Whether cluster time is initialized.
    begun: watch::Sender<bool>,
    /// The clock that replaces the estimate on a test server.
    manual: Option<ManualClock>,
}

impl fmt::Debug for ClusterClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterClock").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl ClusterClock {
    /// Creates the cluster clock for a node. Cluster time starts out uninitialized.
    pub fn new(node_id: NodeId, source: Arc<dyn Clock>, metrics: ClockMetrics) -> ClusterClock {
        let begun = watch::Sender::new(false);
        ClusterClock { node_id, source, metrics, checkpoints: None, state: Arc::default(), begun, manual: None }
    }

    /// Takes cluster time from `manual`, if given, instead of the nodes' clocks.
    pub fn with_manual(self, manual: Option<ManualClock>) -> ClusterClock {
        ClusterClock { manual, ..self }
    }

    /// Sets whether cluster time may resume from the local wall clock if there is no other source after a reboot.
    pub fn trusting_local_clock(self, is_trusted: bool) -> ClusterClock {
        self.state.lock().trusts_local_clock = is_trusted;
        self
    }

    /// Returns the manual clock, or `None` unless this node is a test server.
    pub fn manual(&self) -> Option<&ManualClock> {
        self.manual.as_ref()
    }

    /// Returns the clock for a namespace's replica. Namespaces share cluster time, except on a test server, where one
    /// test must not move the clock of another.
    pub fn for_namespace(&self) -> ClusterClock {
        self.clone().with_manual(self.manual().map(ManualClock::fresh))
    }

    /// Enables clock checkpoints. They let a restarted node measure how long it was down, provided that the host has
    /// not rebooted.
    ///
    /// `saved` is the last checkpoint from the previous run. The `persist` callback stores new checkpoints. They must
    /// survive a process restart, but need not survive a reboot.
    pub fn with_checkpoint(
        self,
        saved: Option<&[u8]>,
        persist: impl Fn(&[u8]) -> io::Result<()> + Send + Sync + 'static,
    ) -> ClusterClock {
        let checkpoints = self.source.boot_id().map(|boot_id| Checkpoints::new(boot_id, Box::new(persist)));
        let known = checkpoints
            .as_ref()
            .zip(saved)
            .and_then(|(checkpoints, saved)| checkpoints.read(saved, self.monotonic_us()));
        self.state.lock().checkpoint = known;
        // Cluster time may resume before the namespaces are open, and some have no replica on this node.
        self.state.lock().reached = saved.and_then(Checkpoint::reached).unwrap_or_default();
        ClusterClock { checkpoints, ..self }
    }

    /// Returns this node's estimate of cluster time, in milliseconds since the Unix epoch.
    ///
    /// If cluster time is not initialized yet, returns the time on which a majority of the clocks agree. If there is no
    /// such majority, returns the last recorded cluster time. The local wall clock is used only as a last resort,
    /// because it may be off by years.
    pub fn now_ms(&self) -> u64 {
        if let Some(manual) = &self.manual {
            return manual.now_ms();
        }
        let cluster_us = self.state.lock().estimate_us(self.monotonic_us());
        let now_us = cluster_us.unwrap_or_else(|| bounded(self.source.wall_us()));
        now_us.unsigned_abs() / 1000
    }

    /// Returns the local wall clock time, in milliseconds since the Unix epoch. Use it to timestamp data that is stored
    /// outside the cluster, such as backups.
    pub fn wall_ms(&self) -> u64 {
        self.source.wall_us() / 1000
    }

    /// Returns the timestamp for a new log entry, or `None` if no source of cluster time is reachable.
    ///
    /// If cluster time is not initialized yet, this waits for up to [`STARTUP_TIMEOUT`]. Otherwise it returns
    /// immediately.
    pub(crate) async fn stamp(&self) -> Option<Stamp> {
        if let Some(manual) = &self.manual {
            return Some(Stamp { at_ms: manual.now_ms(), settings: Some(0) });
        }
        if !self.is_initialized() {
            self.begin().await;
        }
        let now_us = self.monotonic_us();
        let state = self.state.lock();
        let at_us = state.cluster_us(now_us)?;
        Some(Stamp { at_ms: at_us.unsigned_abs() / 1000, settings: Some(state.settings) })
    }

    /// Returns the number of manual adjustments to cluster time that the system Raft group has applied.
    pub fn settings(&self) -> u64 {
        self.state.lock().settings
    }

    /// Returns whether cluster time is known.
    pub(crate) fn is_initialized(&self) -> bool {
        *self.begun.borrow()
    }

    /// Returns the clock readings that this node reports to its peers.
    pub(crate) fn reading(&self) -> Reading {
        let moment = Moment::now(&*self.source);
        let state = self.state.lock();
        let machine = state.cluster_us(moment.monotonic_us);
        let machine = machine.zip(state.model).map(|(cluster_us, model)| (cluster_us, model.slew_ppm()));
        Reading { wall_us: moment.wall_us, machine, settings: state.settings }
    }

    /// Returns the local monotonic time in microseconds.
    pub(crate) fn monotonic_us(&self) -> i64 {
        monotonic(&*self.source)
    }

    /// Records a peer's clock reading, which was taken between `asked_us` and `answered_us` on the local monotonic
    /// clock.
    pub(crate) fn record(&self, node_id: NodeId, reading: Reading, asked_us: i64, answered_us: i64) {
        let mut state = self.state.lock();
        state.samples.record(node_id, Sample::new(reading.wall_us, asked_us, answered_us));
        match reading.machine {
            Some((cluster_us, slew_ppm)) => {
                let sample = Sample::new(cluster_us, asked_us, answered_us);
                state.reported.insert(node_id, PeerTime { sample, slew_ppm, settings: reading.settings });
            }
            None => {
                state.reported.remove(&node_id);
            }
        }
    }

    /// Records the cluster time after the system Raft group applies a log entry or snapshot. `settings` counts the
    /// explicit changes to cluster time up to that point.
    pub(crate) fn applied(&self, cluster_ms: u64, settings: u64) {
        // The estimate would mistake manual time for a clock fault and try to correct it.
        if self.manual.is_some() {
            return;
        }
        let cluster_us = bounded(cluster_ms.saturating_mul(1000));
        let mut state = self.state.lock();
        let was_set = std::mem::replace(&mut state.settings, settings) != settings;
        state.applied_us = cluster_us;
        let now_us = self.monotonic_us();
        if let Some(model) = &mut state.model
            && (was_set || model.at(now_us) < cluster_us)
        {
            let jumped_us = cluster_us - model.at(now_us);
            model.set(now_us, cluster_us);
            if was_set {
                state.jumped_us = jumped_us;
            }
        }
    }

    /// Records the cluster time of an entry that was applied in a namespace.
    pub(crate) fn applied_in_namespace(&self, cluster_ms: u64, settings: u64) {
        if self.manual.is_some() {
            return;
        }
        let furthest = &mut self.state.lock().reached;
        *furthest = (settings, bounded(cluster_ms.saturating_mul(1000))).max(*furthest);
    }

    /// Recomputes the time that the clocks agree on, using the samples received so far. Then updates cluster time, the
    /// metrics and the checkpoint.
    pub(crate) fn conclude(&self, now: &GroupView, round: Round) {
        let moment = Moment::now(&*self.source);
        let mut state = self.state.lock();
        state.agree(self.node_id, now, moment);
        // Update the drift estimate only after all peers have been polled. Until then, some samples are left over from
        // the previous round, which would delay drift detection by one round.
        if round == Round::Over {
            state.observe_drift(moment.monotonic_us);
        }
        state.update_time(moment.monotonic_us, now);
        let is_known = state.model.is_some();
        let status = state.status(self.node_id, moment);
        state.log_changes(self.node_id, now, &status, moment.monotonic_us);
        drop(state);
        self.metrics.export(&status);
        if let Some((checkpoints, cluster_us)) = self.checkpoints.as_ref().zip(status.cluster_us) {
            checkpoints.write(moment.monotonic_us, cluster_us, status.settings);
        }
        self.begun.send_if_modified(|begun| !std::mem::replace(begun, is_known) && is_known);
    }

    /// Returns the status of clock synchronization.
    pub fn status(&self) -> ClockStatus {
        let moment = Moment::now(&*self.source);
        let status = self.state.lock().status(self.node_id, moment);
        let Some(manual) = &self.manual else { return status };
        let cluster_us = Some(bounded(manual.now_ms().saturating_mul(1000)));
        ClockStatus { cluster_us, mode: ClockMode::Manual, error_us: None, slew_ppm: 0, nodes: Vec::new(), ..status }
    }

    /// Returns the current time according to a majority of the nodes' clocks, in milliseconds since the Unix epoch.
    pub fn agreed_ms(&self) -> Option<u64> {
        let now_us = self.monotonic_us();
        let offset_us = self.state.lock().agreed_offset_us?;
        Some((now_us + offset_us).unsigned_abs() / 1000)
    }

    async fn begin(&self) {
        let mut begun = self.begun.subscribe();
        for _ in 0..STARTUP_TIMEOUT_STEPS {
            if tokio::time::timeout(STARTUP_TIMEOUT / STARTUP_TIMEOUT_STEPS, begun.wait_for(|begun| *begun))
                .await
                .is_ok()
            {
                return;
            }
        }
        let moment = Moment::now(&*self.source);
        let mut state = self.state.lock();
        state.adopt_time(moment.monotonic_us);
        if state.model.is_none() {
            state.begin_without_agreement(moment);
        }
        let is_known = state.model.is_some();
        drop(state);
        if is_known {
            self.begun.send_replace(true);
        }
    }
}
