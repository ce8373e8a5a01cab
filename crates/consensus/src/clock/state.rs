//! The clock synchronization algorithm. This module never reads a clock; callers pass in all readings.

use std::collections::{BTreeMap, BTreeSet};

use dwell_transport::logging::WARNING_DELAY;

use super::agreement::{Agreement, Source, TOLERANCE_US, agree};
use super::checkpoint::Checkpoint;
use super::drift::DriftEstimator;
use super::linear_model::{LinearModel, slew_for};
use super::samples::{Sample, Samples};
use super::source::Moment;
use super::status::{ClockMode, ClockStatus, NodeClock};
use crate::types::NodeId;

/// The largest error in cluster time that is corrected right away, in microseconds. Larger errors are corrected only
/// once the nodes' clocks are stable.
const FOLLOWED_US: i64 = 200_000;
/// The cluster time error above which a warning is logged, in microseconds.
const LOGGED_ERROR_US: i64 = 500_000;
/// The minimum cluster downtime that triggers a warning, in microseconds. What looks like downtime may really be a
/// clock error, which would cause messages to be delivered early by the same amount.
const LONG_STOP_US: i64 = 3_600_000_000;

/// The age at which a follower considers the leader's clock reading stale, in microseconds. It matches the time that
/// the leader takes to correct a small clock error.
const LEADER_SAMPLE_AGE_US: i64 = 1_000_000;

/// The largest margin of error with which a peer's sample initializes cluster time immediately, in microseconds.
const PRECISE_US: i64 = 10_000;
/// How long a starting node waits for a precise sample, in microseconds. A follower polls twice in this time.
const PRECISE_WAIT_US: i64 = 1_000_000;

const _: () = assert!(FOLLOWED_US < TOLERANCE_US);

/// The voters and the leader of the system group.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupView {
    /// The voting members. Only their clocks are used to determine cluster time.
    pub voters: BTreeSet<NodeId>,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
}

/// The cluster time that another node reported.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerTime {
    /// The peer's cluster time minus the local monotonic time.
    pub sample: Sample,
    pub slew_ppm: i64,
    /// The number of times that cluster time had been set, according to the peer.
    pub settings: u64,
}

impl PeerTime {
    /// Returns the margin of error in microseconds, including how far the peer has slewed since it was sampled.
    fn uncertainty_us(&self, now_us: i64) -> i64 {
        self.sample.uncertainty_us(now_us) + self.sample.age_us(now_us) * self.slew_ppm.abs() / 1_000_000
    }
}

/// A node's clock synchronization state.
#[derive(Default)]
pub(super) struct State {
    pub samples: Samples,
    pub reported: BTreeMap<NodeId, PeerTime>,
    drift: DriftEstimator,
    pub model: Option<LinearModel>,
    /// Cluster time as of the last applied entry, in microseconds.
    pub applied_us: i64,
    /// The number of times that cluster time has been set explicitly, as of the last applied log entry.
    pub settings: u64,
    /// The latest time in any namespace's log or in the saved checkpoint. The first element is the number of times that
    /// cluster time had been set explicitly, and the second is the cluster time.
    pub reached: (u64, i64),
    /// The clock checkpoint that this node saved before it restarted.
    pub checkpoint: Option<Checkpoint>,
    /// The size of the last jump in cluster time, in microseconds.
    pub jumped_us: i64,
    agreement: Option<Agreement>,
    /// The time according to a majority of the clocks, expressed as an offset from the local monotonic clock.
    pub agreed_offset_us: Option<i64>,
    /// The local wall clock, expressed as an offset from the local monotonic clock.
    own_offset_us: Option<i64>,
    /// The monotonic time at which this node first declined an imprecise sample of cluster time.
    declined_at_us: Option<i64>,
    /// Whether the operator vouches for the local wall clock at startup.
    pub trusts_local_clock: bool,
    logged: Logged,
}

/// The most recently logged clock status, used to avoid logging the same status again.
#[derive(Default)]
struct Logged {
    mode: Option<ClockMode>,
    wrong: BTreeSet<NodeId>,
    is_off: bool,
    is_unknown: bool,
    /// The monotonic time since which the node has needed a majority of the clocks and had none.
    without_majority_since_us: Option<i64>,
    has_warned_of_majority: bool,
}

impl Logged {
    /// Returns `true` once in each period without a majority of the clocks, if it lasts. Under load, a few late
    /// responses are enough to begin such a period.
    fn should_warn_of_majority(&mut self, lacks_majority: bool, now_us: i64) -> bool {
        if !lacks_majority {
            self.without_majority_since_us = None;
            self.has_warned_of_majority = false;
            return false;
        }

        let lasted_us = now_us - *self.without_majority_since_us.get_or_insert(now_us);
        lasted_us >= WARNING_DELAY.as_micros() as i64 && !std::mem::replace(&mut self.has_warned_of_majority, true)
    }
}

impl State {
    pub fn cluster_us(&self, now_us: i64) -> Option<i64> {
        self.model.map(|model| model.at(now_us).max(self.applied_us))
    }

    /// Returns cluster time if it is initialized. Otherwise returns the best estimate that does not depend solely on
    /// the local wall clock.
    pub fn estimate_us(&self, now_us: i64) -> Option<i64> {
        let agreed_us = || self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        self.cluster_us(now_us).or_else(agreed_us).or_else(|| Some(self.last_known_us()).filter(|last_us| *last_us > 0))
    }

    /// Recomputes the agreed time from the voters' clocks.
    pub fn agree(&mut self, own_id: NodeId, now: &GroupView, moment: Moment) {
        let now_us = moment.monotonic_us;
        self.samples.retain(|node_id| now.voters.contains(&node_id));
        self.reported.retain(|node_id, _| now.voters.contains(node_id));
        self.own_offset_us = Some(moment.offset_us());
        let quorum = now.voters.len() / 2 + 1;
        let source = |node_id: &NodeId| {
            if *node_id == own_id {
                let offset_us = moment.offset_us();
                return Some(Source { node_id: own_id, lower_us: offset_us, upper_us: offset_us });
            }
            let sample = self.samples.of(*node_id, now_us)?;
            Some(Source { node_id: *node_id, lower_us: sample.lower_us, upper_us: sample.upper_us })
        };
        let sources: Vec<Source> = now.voters.iter().filter_map(source).collect();
        self.agreement = agree(&sources, quorum);
        let saved = self.saved().filter(|_| self.model.is_none());
        let saved_offset_us = saved.map(|checkpoint| checkpoint.at(now_us) - now_us);
        self.agreed_offset_us = self.agreement.as_ref().map(|agreed| {
            // A majority of the clocks agree on a range of times. Pick a point in that range. Prefer the local clock if
            // it is part of the majority, because it has no measurement error. Otherwise, use the saved checkpoint if
            // there is one. This improves accuracy at startup, when slow responses widen the range. A learner's
            // clock is never part of the majority, so it counts only if a precise range confirms it.
            let known_us = self.own_offset_us.filter(|_| agreed.agreeing.contains(&own_id)).or(saved_offset_us);
            let known_us = known_us.or_else(|| self.confirmed_offset_us(agreed.lower_us, agreed.upper_us));
            let middle_us = agreed.lower_us + (agreed.upper_us - agreed.lower_us) / 2;
            known_us.map_or(middle_us, |known_us| known_us.clamp(agreed.lower_us, agreed.upper_us))
        });
    }

    /// Returns the local wall clock's offset if a precise measurement with the given bounds confirms it.
    fn confirmed_offset_us(&self, lower_us: i64, upper_us: i64) -> Option<i64> {
        let is_precise = (upper_us - lower_us) / 2 <= PRECISE_US;
        self.own_offset_us.filter(|own_us| is_precise && (lower_us..=upper_us).contains(own_us))
    }

    /// Updates the drift estimate and detects jumps in the agreed time.
    pub fn observe_drift(&mut self, now_us: i64) {
        match self.agreed_offset_us {
            Some(offset_us) => {
                if let Some(step_us) = self.drift.observe(now_us, offset_us) {
                    tracing::info!(step_ms = step_us / 1000, "a majority of the node clocks jumped");
                }
            }
            None => self.drift.enter_holdover(),
        }
    }

    /// Advances cluster time or synchronizes it with the cluster leader. If that leader is unresponsive, this node
    /// advances cluster time on its own. The node still needs to timestamp log entries for the namespaces that it
    /// leads.
    pub fn update_time(&mut self, now_us: i64, now: &GroupView) {
        let reported = now.leader.and_then(|leader| self.reported.get(&leader)).copied();
        let source =
            if now.leads { self.best_report(now_us) } else { reported.filter(|time| self.is_current_epoch(time)) };
        if self.model.is_none() && source.is_some_and(|source| self.declines(now_us, &source)) {
            return;
        }
        let is_led = reported.is_some_and(|reported| now_us - reported.sample.at_us < LEADER_SAMPLE_AGE_US);
        if now.leads || self.model.is_some() && !is_led {
            self.adopt_time(now_us);
            self.steer(now_us, now.voters.len() < 2);
        } else {
            self.follow(now_us, now.leader);
        }
    }

    /// Returns whether a starting node should wait for a better sample instead of initializing cluster time.
    ///
    /// A slow response leaves the time uncertain by one round trip. If the node adopted it and then became the leader,
    /// the whole cluster would inherit the error, and could correct it only by slewing.
    fn declines(&mut self, now_us: i64, reported: &PeerTime) -> bool {
        reported.uncertainty_us(now_us) > PRECISE_US
            && now_us - *self.declined_at_us.get_or_insert(now_us) < PRECISE_WAIT_US
    }

    /// Returns the most precise cluster time that a peer has reported.
    fn best_report(&self, now_us: i64) -> Option<PeerTime> {
        self.reported
            .values()
            .filter(|reported| reported.sample.is_current(now_us) && self.is_current_epoch(reported))
            .min_by_key(|reported| reported.uncertainty_us(now_us))
            .copied()
    }

    /// Initializes cluster time from a peer's report. If no peer has reported, uses the time shown by a majority of the
    /// nodes' clocks. Does nothing if cluster time is already known.
    pub fn adopt_time(&mut self, now_us: i64) {
        if self.model.is_some() {
            return;
        }
        // Prefer a peer's cluster time, so that time continues from where the previous leader left off.
        let reported = self.best_report(now_us);
        let agreed_us = self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        let reported_us = reported.map(|reported| now_us + self.within(&reported.sample));
        let begin_us = reported_us.or_else(|| Some(self.begin(now_us, agreed_us?)));
        self.model = begin_us.map(|begin_us| LinearModel::through(now_us, begin_us));
    }

    /// Speeds up or slows down cluster time until it matches a majority of the nodes' clocks.
    fn steer(&mut self, now_us: i64, is_alone: bool) {
        let agreed_us = self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        let Some(model) = &mut self.model else { return };
        let error_us = agreed_us.map_or(0, |agreed_us| agreed_us - model.at(now_us));
        let is_settled = self.drift.is_settled(now_us, is_alone);
        let is_followed = error_us.abs() <= FOLLOWED_US || is_settled;
        let slew_ppm = if is_followed { slew_for(error_us) } else { 0 };
        model.set_rate(now_us, self.drift.drift_ppm(), slew_ppm);
    }

    /// Returns the clock checkpoint that was saved before the node restarted. Returns `None` if there is no checkpoint,
    /// or if cluster time has been set explicitly since then.
    fn saved(&self) -> Option<&Checkpoint> {
        self.checkpoint.as_ref().filter(|checkpoint| checkpoint.settings == self.settings)
    }

    /// Returns the cluster time to resume from after a full cluster shutdown. This is the agreed wall-clock time
    /// (`agreed_us`), unless the saved checkpoint shows that the wall clocks have jumped.
    fn begin(&mut self, now_us: i64, agreed_us: i64) -> i64 {
        let saved = self.saved().map(|checkpoint| (checkpoint.at(now_us), checkpoint.uncertainty_us(now_us)));
        if let Some((saved_us, uncertainty_us)) = saved
            && (agreed_us - saved_us).abs() > uncertainty_us
        {
            // The wall clocks jumped while the node was down. Resume from the checkpoint and correct the difference
            // gradually, as if the process had kept running.
            self.drift.distrust(now_us);
            return saved_us.max(self.last_known_us());
        }
        if saved.is_none() {
            self.record_downtime(agreed_us - self.last_known_us());
        }
        agreed_us.max(self.last_known_us())
    }

    /// Initializes cluster time from the checkpoint or a trusted wall clock. Without either, it stays unknown.
    ///
    /// The time of the last log entry is no substitute. Catching up from there would either take a jump, which ends
    /// running delays early, or about 33 times as long as the outage.
    pub fn begin_without_agreement(&mut self, moment: Moment) {
        let now_us = moment.monotonic_us;
        let saved_us = self.saved().map(|checkpoint| checkpoint.at(now_us));
        let Some(from_us) = saved_us.or(self.trusts_local_clock.then_some(moment.wall_us)) else {
            if !std::mem::replace(&mut self.logged.is_unknown, true) {
                tracing::info!("cluster time is unknown; rejecting commands until a majority of the clocks agrees");
            }
            return;
        };
        let from_us = from_us.max(self.last_known_us());
        tracing::info!(
            cluster_us = from_us,
            from_checkpoint = saved_us.is_some(),
            "no majority agreement among node clocks; resuming cluster time from this node's clock"
        );
        self.model = Some(LinearModel::through(now_us, from_us));
    }

    /// Returns the latest time that the cluster is known to have reached. The system group's last entry is not enough,
    /// because that group may have been idle for days.
    fn last_known_us(&self) -> i64 {
        let (settings, cluster_us) = self.reached;
        if settings == self.settings { self.applied_us.max(cluster_us) } else { self.applied_us }
    }

    fn record_downtime(&mut self, stopped_us: i64) {
        if self.applied_us == 0 || stopped_us <= 0 {
            return;
        }
        self.jumped_us = stopped_us;
        let stopped_s = stopped_us / 1_000_000;
        match stopped_us >= LONG_STOP_US {
            true => tracing::warn!(
                stopped_s,
                "long cluster outage detected; releasing overdue messages. If there was no outage, fix the system \
                 clocks and reset cluster time with `dwell cluster time`"
            ),
            false => tracing::info!(stopped_s, "cluster time resumed after a full cluster shutdown"),
        }
    }

    /// Returns whether the peer and this node have applied the same commands to set cluster time. Each such command
    /// invalidates all earlier clock readings.
    fn is_current_epoch(&self, reported: &PeerTime) -> bool {
        reported.settings == self.settings
    }

    /// Synchronizes cluster time with the leader's latest reading.
    fn follow(&mut self, now_us: i64, leader: Option<NodeId>) {
        let began_us = self.model.map_or(i64::MIN, |model| model.began_us());
        let reported = leader.and_then(|leader| self.reported.get(&leader)).copied();
        let reported = reported.filter(|reported| self.is_current_epoch(reported));
        let is_reported = reported.is_some();
        let reported = reported.filter(|reported| reported.sample.at_us >= began_us);
        let drift_ppm = self.drift.drift_ppm();
        match (&mut self.model, reported) {
            (Some(model), Some(PeerTime { sample, slew_ppm, .. })) => {
                // No adjustment is needed if the local estimate is already within the sample's bounds.
                let known_us = model.at(sample.at_us);
                let bounds = (sample.at_us + sample.lower_us, sample.at_us + sample.upper_us);
                if (bounds.0..=bounds.1).contains(&known_us) {
                    model.set_rate(now_us, drift_ppm, slew_ppm);
                    return;
                }
                *model = LinearModel::through(sample.at_us, known_us.clamp(bounds.0, bounds.1));
                model.set_rate(sample.at_us, drift_ppm, slew_ppm);
            }
            (None, Some(PeerTime { sample, slew_ppm, .. })) => {
                let mut model = LinearModel::through(sample.at_us, sample.at_us + self.within(&sample));
                model.set_rate(sample.at_us, drift_ppm, slew_ppm);
                self.model = Some(model);
            }
            (Some(model), None) => model.set_rate(now_us, drift_ppm, if is_reported { model.slew_ppm() } else { 0 }),
            (None, None) => {}
        }
    }

    /// Estimates the offset of cluster time from the local monotonic clock, given a peer's sample of cluster time.
    ///
    /// A sample gives a range of possible offsets, which is wide if the peer was slow to respond. If the nodes' clocks
    /// agree, the estimate is their common offset, clamped to this range. Otherwise, it is the local clock if a
    /// precise sample confirms it. The last resort is the lower bound of the range: a new leader that is behind must
    /// shorten delays to catch up, but one that is ahead would end them at once.
    fn within(&self, reported: &Sample) -> i64 {
        let Sample { lower_us, upper_us, .. } = *reported;
        let confirmed_us = self.confirmed_offset_us(lower_us, upper_us);
        self.agreed_offset_us.or(confirmed_us).unwrap_or(lower_us).clamp(lower_us, upper_us)
    }

    pub fn status(&self, own_id: NodeId, moment: Moment) -> ClockStatus {
        let now_us = moment.monotonic_us;
        let cluster_us = self.cluster_us(now_us);
        let cluster_offset_us = cluster_us.map_or(moment.offset_us(), |cluster_us| cluster_us - now_us);
        let agrees = |node_id: NodeId| self.agreement.as_ref().is_some_and(|agreed| agreed.agreeing.contains(&node_id));
        let own = NodeClock {
            node_id: own_id,
            offset_us: moment.offset_us() - cluster_offset_us,
            uncertainty_us: 0,
            agrees: agrees(own_id),
        };
        let mut nodes: Vec<NodeClock> = self
            .samples
            .current(now_us)
            .map(|(node_id, sample)| NodeClock {
                node_id,
                offset_us: sample.middle_us() - cluster_offset_us,
                uncertainty_us: sample.uncertainty_us(now_us),
                agrees: agrees(node_id),
            })
            .chain([own])
            .collect();
        nodes.sort_by_key(|node| node.node_id);
        let mode = match (cluster_us, self.agreed_offset_us) {
            (None, _) => ClockMode::Unset,
            (Some(_), Some(_)) => ClockMode::Agreed,
            (Some(_), None) => ClockMode::Holdover,
        };
        ClockStatus {
            cluster_us,
            mode,
            error_us: cluster_us.and(self.agreed_offset_us).map(|offset_us| offset_us - cluster_offset_us),
            slew_ppm: self.model.map_or(0, |model| model.slew_ppm()),
            settings: self.settings,
            jumped_us: self.jumped_us,
            nodes,
        }
    }

    /// Logs changes in the clock mode, the set of outliers, and the cluster time error.
    pub fn log_changes(&mut self, own_id: NodeId, now: &GroupView, status: &ClockStatus, now_us: i64) {
        let logged = &mut self.logged;
        let mode = status.mode;
        let clocks = status.nodes.len();
        if let Some(before) = logged.mode.replace(mode).filter(|before| *before != mode) {
            tracing::info!(from = before.name(), to = mode.name(), clocks, "clock mode changed");
        }

        let is_rejecting = mode == ClockMode::Unset && logged.is_unknown;
        if logged.should_warn_of_majority(is_rejecting || mode == ClockMode::Holdover, now_us) {
            let effect = match is_rejecting {
                true => "cluster time is unknown, so commands are rejected",
                false => "cluster time is in holdover on the leader's monotonic clock",
            };
            tracing::warn!(clocks, voters = now.voters.len(), "no majority of the clocks agrees; {effect}");
        }

        for node in &status.nodes {
            let is_wrong = mode == ClockMode::Agreed && now.voters.contains(&node.node_id) && !node.agrees;
            if is_wrong && logged.wrong.insert(node.node_id) {
                let offset_ms = node.offset_us / 1000;
                tracing::warn!(
                    node_id = node.node_id,
                    own = node.node_id == own_id,
                    offset_ms,
                    "a node's clock is wrong"
                );
            } else if !is_wrong && mode == ClockMode::Agreed && logged.wrong.remove(&node.node_id) {
                tracing::info!(node_id = node.node_id, "a node's clock is correct again");
            }
        }
        let error_us = status.error_us.unwrap_or_default();
        // Apply hysteresis, so that the warning repeats only after the error has dropped well below the threshold.
        let is_off = error_us.abs() > if logged.is_off { LOGGED_ERROR_US / 2 } else { LOGGED_ERROR_US };
        if now.leads && is_off != std::mem::replace(&mut logged.is_off, is_off) {
            let error_ms = error_us / 1000;
            match is_off {
                true => tracing::warn!(
                    error_ms,
                    "cluster time is out of sync with the majority of node clocks; correcting gradually"
                ),
                false => tracing::info!(error_ms, "cluster time is back in sync with the majority of node clocks"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_lack_of_a_majority_is_a_warning() {
        let delay_us = WARNING_DELAY.as_micros() as i64;
        let mut logged = Logged::default();
        assert!(!logged.should_warn_of_majority(true, 0));
        assert!(!logged.should_warn_of_majority(true, delay_us - 1));
        assert!(!logged.should_warn_of_majority(false, delay_us));

        assert!(!logged.should_warn_of_majority(true, 2 * delay_us));
        assert!(logged.should_warn_of_majority(true, 3 * delay_us));
        assert!(!logged.should_warn_of_majority(true, 4 * delay_us));
    }
}
