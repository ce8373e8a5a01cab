//! What one node knows of clocks, and the conclusions that it draws: nothing here reads a clock.

use std::collections::{BTreeMap, BTreeSet};

use super::agreement::{Agreement, Source, TOLERANCE_US, agree};
use super::line::{Line, slew_for};
use super::notes::Note;
use super::pace::Pace;
use super::samples::{Sample, Samples};
use super::source::Moment;
use super::status::{ClockMode, ClockStatus, NodeClock};
use crate::types::NodeId;

/// An error of machine time that is made up for only when the clocks have stood for a while, in microseconds.
const FOLLOWED_US: i64 = 200_000;
/// An error of machine time that is told of, in microseconds.
const TOLD_US: i64 = 500_000;
/// So long after a stop of all nodes clocks may be set right that were not when the machines started, in microseconds;
const CORRECTED_US: i64 = 600_000_000;
/// machine time then goes forward at once if it would take more than half an hour to follow.
const CAUGHT_UP_US_MIN: i64 = 60_000_000;
/// A stop that is told of as a warning, in microseconds: so much comes early if there was none, and a clock is wrong.
const LONG_STOP_US: i64 = 3_600_000_000;

/// A leader is followed for so long after its last word, in microseconds: by then it has made up for a small error.
const LED_US: i64 = 1_000_000;

const _: () = assert!(FOLLOWED_US < TOLERANCE_US);

/// What a node is to its group while it looks at clocks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Circumstances {
    /// The members whose clocks count.
    pub voters: BTreeSet<NodeId>,
    /// Who leads.
    pub leader: Option<NodeId>,
    /// This node leads.
    pub leads: bool,
    /// It leads, and a majority has just answered it.
    pub is_confirmed: bool,
}

/// What another node knew of machine time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Told {
    /// Machine time less this node's monotonic clock.
    pub sample: Sample,
    pub slew_ppm: i64,
    /// See [`State::is_provisional`].
    pub is_provisional: bool,
    /// How often it had been set.
    pub settings: u64,
}

/// What a node knows of clocks.
#[derive(Default)]
pub(super) struct State {
    pub samples: Samples,
    pub told: BTreeMap<NodeId, Told>,
    /// Members of versions that do not tell.
    pub silent: BTreeSet<NodeId>,
    pace: Pace,
    pub line: Option<Line>,
    /// The line begins at the last entry's time, and is to be moved to the first agreement.
    pub is_provisional: bool,
    /// Machine time as of the last applied entry, in microseconds.
    pub applied_us: i64,
    /// How often it has been set until then,
    pub settings: u64,
    /// and when this node learned of the last time.
    pub set_at_us: Option<i64>,
    /// The same two of the namespace that is furthest: how often it has been set, and machine time.
    pub applied_in_namespace: (u64, i64),
    /// What this node's process before this one knew.
    pub note: Option<Note>,
    /// When this node went on after a stop of which the clocks alone told how long it was.
    guessed_at_us: Option<i64>,
    /// By how much machine time jumped last.
    pub jumped_us: i64,
    /// Where machine time is to be set to, and where it is.
    pub caught_up_us: Option<(i64, i64)>,
    agreement: Option<Agreement>,
    /// The agreed time less the monotonic clock.
    pub agreed_offset_us: Option<i64>,
    /// Since when there has been one.
    agreed_since_us: Option<i64>,
    /// A majority of the voters has answered of late, whatever their clocks show.
    reaches_majority: bool,
    told_of: ToldOf,
}

/// What was written to the log last.
#[derive(Default)]
struct ToldOf {
    mode: Option<ClockMode>,
    wrong: BTreeSet<NodeId>,
    is_off: bool,
}

impl State {
    pub fn machine_us(&self, now_us: i64) -> Option<i64> {
        self.line.map(|line| line.at(now_us).max(self.applied_us))
    }

    /// Machine time, or the best guess at it that does not rest on this node's wall clock alone.
    pub fn likely_us(&self, now_us: i64) -> Option<i64> {
        let agreed_us = || self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        self.machine_us(now_us).or_else(agreed_us).or_else(|| Some(self.last_entry_us()).filter(|last_us| *last_us > 0))
    }

    /// Looks what the voters' clocks agree on.
    pub fn agree(&mut self, own_id: NodeId, now: &Circumstances, moment: Moment) {
        let now_us = moment.monotonic_us;
        self.samples.retain(|node_id| now.voters.contains(&node_id));
        self.told.retain(|node_id, _| now.voters.contains(node_id));
        self.silent.retain(|node_id| now.voters.contains(node_id));
        let telling = now.voters.iter().filter(|node_id| !self.silent.contains(node_id));
        let quorum = telling.clone().count() / 2 + 1;
        let source = |node_id: &NodeId| {
            if *node_id == own_id {
                let offset_us = moment.offset_us();
                return Some(Source { node_id: own_id, lower_us: offset_us, upper_us: offset_us });
            }
            let sample = self.samples.of(*node_id, now_us)?;
            Some(Source { node_id: *node_id, lower_us: sample.lower_us, upper_us: sample.upper_us })
        };
        let sources: Vec<Source> = telling.filter_map(source).collect();
        // Raft's calls may get through where questions about clocks take too long.
        self.reaches_majority = sources.len() >= quorum || now.is_confirmed;
        self.agreement = agree(&sources, quorum);
        let noted = self.noted().filter(|note| self.line.is_none() && !note.is_provisional);
        let noted_offset_us = noted.map(|note| note.at(now_us) - now_us);
        self.agreed_offset_us = self.agreement.as_ref().map(|agreed| {
            // A clock of this node's own that is right is known exactly; a wrong one must not choose among what the others leave
            // possible. The note may: at a start answers are slow, and leave much.
            let known_us = agreed.agreeing.contains(&own_id).then(|| moment.offset_us()).or(noted_offset_us);
            let middle_us = agreed.lower_us + (agreed.upper_us - agreed.lower_us) / 2;
            known_us.map_or(middle_us, |known_us| known_us.clamp(agreed.lower_us, agreed.upper_us))
        });
        self.agreed_since_us = self.agreed_offset_us.map(|_| self.agreed_since_us.unwrap_or(now_us));
    }

    /// Learns how fast the agreed time goes, and whether it was set.
    pub fn observe_pace(&mut self, now_us: i64) {
        match self.agreed_offset_us {
            Some(offset_us) => {
                if let Some(step_us) = self.pace.observe(now_us, offset_us) {
                    tracing::info!(step_ms = step_us / 1000, "the time that the clocks agree on was set");
                }
            }
            None => self.pace.lose(),
        }
    }

    /// Carries machine time on, or learns it. A node whose leader is silent carries it on by itself: it may lead namespaces.
    pub fn keep_time(&mut self, now_us: i64, now: &Circumstances) {
        let told = now.leader.and_then(|leader| self.told.get(&leader));
        let is_led = told.is_some_and(|told| now_us - told.sample.at_us < LED_US);
        if now.leads || self.line.is_some() && !is_led {
            self.take_up(now_us);
            // Who does not lead the cluster gives all others the time to say what they know.
            if now.leads || self.agreed_since_us.is_some_and(|since_us| now_us - since_us >= LED_US) {
                self.go_to_agreement(now_us);
            }
            self.steer(now_us, now.voters.len() < 2);
        } else {
            self.follow(now_us, now.leader);
        }
    }

    /// Takes machine time, if it is not known, from another node, or else from the clocks, if they agree. What another node is sure of
    /// also replaces what this one makes do with.
    pub fn take_up(&mut self, now_us: i64) {
        // Whoever was led goes on where the leader was.
        let told = self.told.values().filter(|told| told.sample.is_current(now_us) && self.is_of_now(told));
        let told = told.max_by_key(|told| (!told.is_provisional, told.sample.at_us)).copied();
        let knows_better = self.is_provisional && told.is_some_and(|told| !told.is_provisional);
        if self.line.is_some() && !knows_better {
            return;
        }
        let agreed_us = self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        let told_us = told.map(|told| now_us + self.within(&told.sample));
        let begin_us = told_us.or_else(|| Some(self.begin(now_us, agreed_us?)));
        self.is_provisional = told.is_some_and(|told| told.is_provisional);
        self.line = begin_us.map(|begin_us| Line::through(now_us, begin_us));
    }

    /// Moves a provisional line forward to what the clocks agree on.
    fn go_to_agreement(&mut self, now_us: i64) {
        let Some((line, offset_us)) = self.line.as_mut().zip(self.agreed_offset_us) else { return };
        let stopped_us = now_us + offset_us - line.at(now_us);
        if std::mem::take(&mut self.is_provisional) && stopped_us > 0 {
            line.set(now_us, now_us + offset_us);
            self.went_on_after(stopped_us);
        }
    }

    /// Carries machine time on, at a pace that brings it to the agreed time.
    fn steer(&mut self, now_us: i64, is_alone: bool) {
        let agreed_us = self.agreed_offset_us.map(|offset_us| now_us + offset_us);
        let Some(line) = &mut self.line else { return };
        let error_us = agreed_us.map_or(0, |agreed_us| agreed_us - line.at(now_us));
        let is_settled = self.pace.is_settled(now_us, is_alone);
        let is_followed = error_us.abs() <= FOLLOWED_US || is_settled;
        let slew_ppm = if is_followed { slew_for(error_us) } else { 0 };
        line.set_pace(now_us, self.pace.drift_ppm(), slew_ppm);
        let may_be_corrected = self.guessed_at_us.is_some_and(|guessed_us| now_us - guessed_us < CORRECTED_US);
        let is_caught_up = may_be_corrected && is_settled && error_us > CAUGHT_UP_US_MIN;
        self.caught_up_us = agreed_us.filter(|_| is_caught_up).map(|agreed_us| (agreed_us, line.at(now_us)));
    }

    /// What this node knows of machine time by itself, as if nothing but time had passed since its process before this one. It may
    /// be provisional.
    fn noted(&self) -> Option<&Note> {
        self.note.as_ref().filter(|note| note.settings == self.settings)
    }

    /// Where machine time goes on after a stop of all nodes: where the clocks agree, unless this node knows better.
    fn begin(&mut self, now_us: i64, agreed_us: i64) -> i64 {
        let noted = self.noted().filter(|note| !note.is_provisional);
        let noted = noted.map(|note| (note.at(now_us), note.uncertainty_us(now_us)));
        if let Some((noted_us, uncertainty_us)) = noted
            && (agreed_us - noted_us).abs() > uncertainty_us
        {
            // The clocks were set. They are followed as if the process had not ended.
            self.pace.distrust(now_us);
            return noted_us.max(self.applied_us);
        }
        if noted.is_none() {
            self.guess(now_us);
            self.went_on_after(agreed_us - self.applied_us);
        }
        agreed_us.max(self.applied_us)
    }

    /// Whether machine time may go on without an agreement. Not by a guess while a majority is out of reach: that may know the time,
    /// and delays that began by the guess would end early when this node learns it.
    pub fn may_begin_without_agreement(&self) -> bool {
        self.noted().is_some() || self.reaches_majority
    }

    /// Where machine time goes on while no majority of the clocks agrees.
    pub fn begin_without_agreement(&mut self, moment: Moment) {
        let now_us = moment.monotonic_us;
        let noted = self.noted().map(|note| (note.at(now_us), note.is_provisional));
        let last_us = self.last_entry_us();
        let from_us = match noted {
            Some((noted_us, _)) => noted_us.max(last_us),
            // The entries of a new cluster must have some time; all others go on from the last.
            None if last_us == 0 => moment.wall_us,
            None => last_us,
        };
        tracing::warn!(
            machine_us = from_us,
            is_noted = noted.is_some(),
            "no majority of the clocks agrees: going on from the time that this node knows last"
        );
        self.line = Some(Line::through(now_us, from_us));
        self.is_provisional = noted.is_none_or(|(_, is_provisional)| is_provisional);
        if self.is_provisional {
            self.guess(now_us);
        }
    }

    /// Machine time of the last entry of any group: the system group may have had none for days.
    fn last_entry_us(&self) -> i64 {
        let (settings, machine_us) = self.applied_in_namespace;
        if settings == self.settings { self.applied_us.max(machine_us) } else { self.applied_us }
    }

    /// A new cluster has no time to go on from, and was not stopped.
    fn guess(&mut self, now_us: i64) {
        self.guessed_at_us = Some(now_us).filter(|_| self.applied_us > 0);
    }

    fn went_on_after(&mut self, stopped_us: i64) {
        if self.applied_us == 0 || stopped_us <= 0 {
            return;
        }
        self.jumped_us = stopped_us;
        let stopped_s = stopped_us / 1_000_000;
        match stopped_us >= LONG_STOP_US {
            true => tracing::warn!(
                stopped_s,
                "by the clocks all nodes were down for long, and what fell due meanwhile comes now: if they were not, a clock is \
                 wrong, and machine time is to be set back"
            ),
            false => tracing::info!(stopped_s, "machine time goes on after a stop of all nodes"),
        }
    }

    /// Machine time of before a setting says nothing after it.
    fn is_of_now(&self, told: &Told) -> bool {
        told.settings == self.settings
    }

    /// Learns machine time from the leader.
    fn follow(&mut self, now_us: i64, leader: Option<NodeId>) {
        let began_us = self.line.map_or(i64::MIN, |line| line.began_us());
        let told = leader.and_then(|leader| self.told.get(&leader)).copied();
        let told = told.filter(|told| self.is_of_now(told));
        let is_told = told.is_some();
        // What this node is sure of counts for more than what its leader makes do with.
        let told = told.filter(|told| !told.is_provisional || self.is_provisional || self.line.is_none());
        let told = told.filter(|told| told.sample.at_us >= began_us);
        let drift_ppm = self.pace.drift_ppm();
        match (&mut self.line, told) {
            (Some(line), Some(Told { sample, slew_ppm, is_provisional, .. })) => {
                // What lies within the bounds is as good as any other moment there.
                let known_us = line.at(sample.at_us);
                let bounds = (sample.at_us + sample.lower_us, sample.at_us + sample.upper_us);
                if self.is_provisional == is_provisional && (bounds.0..=bounds.1).contains(&known_us) {
                    line.set_pace(now_us, drift_ppm, slew_ppm);
                    return;
                }
                *line = Line::through(sample.at_us, known_us.clamp(bounds.0, bounds.1));
                line.set_pace(sample.at_us, drift_ppm, slew_ppm);
                self.is_provisional = is_provisional;
            }
            (None, Some(Told { sample, slew_ppm, is_provisional, .. })) => {
                let mut line = Line::through(sample.at_us, sample.at_us + self.within(&sample));
                line.set_pace(sample.at_us, drift_ppm, slew_ppm);
                self.line = Some(line);
                self.is_provisional = is_provisional;
            }
            (Some(line), None) => line.set_pace(now_us, drift_ppm, if is_told { line.slew_ppm() } else { 0 }),
            (None, None) => {}
        }
    }

    /// What machine time that lies within these bounds probably is, less the monotonic clock: an answer that took long says
    /// little, and the clocks may say more. Without them the earliest: to be late is the lesser evil.
    fn within(&self, told: &Sample) -> i64 {
        self.agreed_offset_us.unwrap_or(told.lower_us).clamp(told.lower_us, told.upper_us)
    }

    pub fn status(&self, own_id: NodeId, moment: Moment) -> ClockStatus {
        let now_us = moment.monotonic_us;
        let machine_us = self.machine_us(now_us);
        let machine_offset_us = machine_us.map_or(moment.offset_us(), |machine_us| machine_us - now_us);
        let agrees = |node_id: NodeId| self.agreement.as_ref().is_some_and(|agreed| agreed.agreeing.contains(&node_id));
        let own = NodeClock {
            node_id: own_id,
            offset_us: moment.offset_us() - machine_offset_us,
            uncertainty_us: 0,
            agrees: agrees(own_id),
        };
        let mut nodes: Vec<NodeClock> = self
            .samples
            .current(now_us)
            .map(|(node_id, sample)| NodeClock {
                node_id,
                offset_us: sample.middle_us() - machine_offset_us,
                uncertainty_us: sample.uncertainty_us(now_us),
                agrees: agrees(node_id),
            })
            .chain([own])
            .collect();
        nodes.sort_by_key(|node| node.node_id);
        let mode = match (machine_us, self.agreed_offset_us) {
            (None, _) => ClockMode::Unset,
            (Some(_), Some(_)) => ClockMode::Agreed,
            (Some(_), None) => ClockMode::Holdover,
        };
        ClockStatus {
            machine_us,
            mode,
            error_us: machine_us.and(self.agreed_offset_us).map(|offset_us| offset_us - machine_offset_us),
            slew_ppm: self.line.map_or(0, |line| line.slew_ppm()),
            settings: self.settings,
            jumped_us: self.jumped_us,
            nodes,
        }
    }

    /// Writes to the log what has changed.
    pub fn tell(&mut self, own_id: NodeId, now: &Circumstances, status: &ClockStatus) {
        let told_of = &mut self.told_of;
        let mode = status.mode;
        if let Some(before) = told_of.mode.replace(mode).filter(|before| *before != mode) {
            let clocks = status.nodes.len();
            match mode {
                ClockMode::Holdover => tracing::warn!(
                    from = before.name(),
                    clocks,
                    voters = now.voters.len(),
                    "no majority of the clocks agrees: machine time goes on by the leader's monotonic clock"
                ),
                _ => tracing::info!(from = before.name(), to = mode.name(), clocks, "machine time is kept another way"),
            }
        }
        for node in &status.nodes {
            let is_wrong = mode == ClockMode::Agreed && now.voters.contains(&node.node_id) && !node.agrees;
            if is_wrong && told_of.wrong.insert(node.node_id) {
                let offset_ms = node.offset_us / 1000;
                tracing::warn!(
                    node_id = node.node_id,
                    own = node.node_id == own_id,
                    offset_ms,
                    "a node's clock is wrong"
                );
            } else if !is_wrong && mode == ClockMode::Agreed && told_of.wrong.remove(&node.node_id) {
                tracing::info!(node_id = node.node_id, "a node's clock is right again");
            }
        }
        let error_us = status.error_us.unwrap_or_default();
        // Told of once, until it is well below.
        let is_off = error_us.abs() > if told_of.is_off { TOLD_US / 2 } else { TOLD_US };
        if now.leads && is_off != std::mem::replace(&mut told_of.is_off, is_off) {
            let error_ms = error_us / 1000;
            match is_off {
                true => tracing::warn!(error_ms, "machine time is not what the clocks agree on: it follows slowly"),
                false => tracing::info!(error_ms, "machine time is what the clocks agree on again"),
            }
        }
    }
}
