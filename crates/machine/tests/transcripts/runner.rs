//! Runs the blocks of a test transcript against a state machine and prints the results.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use dwell_machine::{
    Applied, BulkCounts, CloseReason, Command, Death, Delivery, Effect, FiringRecord, Lease, Machine, MemoryStore,
    OriginalState, PublishResult, Reply, Stamp, Table, TimeSet, read_message,
};

use crate::transcripts::catalog;
use crate::transcripts::script::{Names, number, parse};

/// The maximum number of list items to print. For longer lists, only the first and last items and a count are printed.
const LISTED_MAX: usize = 9;

/// A transcript runner, which holds an in-memory state machine and tracks consumer names.
pub struct Runner {
    machine: Machine,
    store: MemoryStore,
    stamp: Stamp,
    names: Names,
    /// Consumer IDs by key.
    ids: BTreeMap<u64, String>,
    /// The bodies of delivered messages, by sequence number. Needed when a message is delivered and deleted in the same
    /// log entry.
    bodies: BTreeMap<u64, String>,
}

impl Runner {
    /// Creates a runner that uses the current command format, as a new cluster does.
    pub fn new() -> Result<Self, String> {
        let store = MemoryStore::default();
        let machine = open(&store)?;
        Ok(Self {
            machine,
            store,
            stamp: 0.into(),
            names: Names::default(),
            ids: BTreeMap::new(),
            bodies: BTreeMap::new(),
        })
    }

    /// Runs the input lines of one transcript block and returns the output.
    pub fn run(&mut self, input: &[String]) -> Result<String, String> {
        let words: Vec<&str> = input[0].split_whitespace().collect();
        match (words.as_slice(), input.len()) {
            (["show", queue], 1) => self.show(queue),
            (["schedule", name], 1) => Ok(self.schedule(name)),
            (["catalog"], 1) => Ok(catalog::show(&self.machine)),
            (["usage"], 1) => Ok(format!("{:?}\n", self.machine.usage())),
            (["next"], 1) => Ok(self.next()),
            (["rows"], 1) => Ok(self.rows()),
            (["restart"], 1) => {
                self.machine = open(&self.store)?;
                Ok("restarted\n".to_owned())
            }
            _ => self.entry(input),
        }
    }

    fn entry(&mut self, input: &[String]) -> Result<String, String> {
        let mut first = input[0].as_str();
        if let Some((time, rest)) = first.strip_prefix('@').and_then(|stamped| stamped.split_once(' ')) {
            self.stamp = match time.split_once('/') {
                Some((at_ms, settings)) => Stamp { at_ms: number(at_ms)?, settings: Some(number(settings)?) },
                None => number::<u64>(time)?.into(),
            };
            first = rest;
        }
        let lines = std::iter::once(first).chain(input[1..].iter().map(String::as_str));
        self.names.now_ms = self.machine.now_ms();
        self.names.time_changes = self.machine.time_changes();
        let commands = lines.map(|line| parse(line, &mut self.names)).collect::<Result<Vec<Command>, _>>()?;
        let applied = self.machine.apply(&mut self.store, self.stamp, commands.clone());
        let applied = applied.map_err(|error| error.to_string())?;
        self.learn(&commands, &applied);
        self.print(&applied)
    }

    fn learn(&mut self, commands: &[Command], applied: &Applied) {
        for (command, reply) in commands.iter().zip(&applied.replies) {
            if let (Command::Attach(attach), Reply::Attached { consumer, .. }) = (command, reply) {
                self.names.consumers.insert(attach.consumer_id.clone(), (*consumer, attach.attachment));
                self.ids.insert(*consumer, attach.consumer_id.clone());
            }
        }
    }

    fn print(&mut self, applied: &Applied) -> Result<String, String> {
        let mut lines = Vec::new();
        for reply in &applied.replies {
            let line = self.reply(reply)?;
            lines.extend((!line.is_empty()).then_some(line));
        }
        if !applied.released.is_empty() {
            let due_ms: Vec<u64> = applied.released.iter().map(|released| released.due_ms).collect();
            lines.push(format!("released: due {}", list(&due_ms)));
        }
        let shown = applied.effects.iter().filter(|effect| !matches!(effect, Effect::QueueChanged { .. }));
        let effects: Result<Vec<String>, String> = shown.map(|effect| self.effect(effect)).collect();
        lines.extend(abridge(effects?));
        if lines.is_empty() {
            lines.push("nothing".to_owned());
        }
        Ok(lines.join("\n") + "\n")
    }

    fn reply(&mut self, reply: &Reply) -> Result<String, String> {
        Ok(match reply {
            Reply::QueueDeclared { created: true } => "queue declared".into(),
            Reply::QueueDeclared { created: false } => "queue declared already".into(),
            reply @ (Reply::QueueUpdated { .. } | Reply::QueueSuperseded { .. } | Reply::DeclarationForbidden(_)) => {
                format!("{reply:?}")
            }
            Reply::QueueDeleted { messages } => format!("queue deleted with {messages} messages"),
            Reply::Published { results, duplicate, .. } => published(results, *duplicate),
            Reply::ExchangeDeclared { created: true } => "exchange declared".into(),
            Reply::ExchangeDeclared { created: false } => "exchange declared already".into(),
            Reply::Bound { created: true } => "bound".into(),
            Reply::Bound { created: false } => "bound already".into(),
            Reply::Unbound { existed: true } => "unbound".into(),
            Reply::Unbound { existed: false } => "was not bound".into(),
            Reply::Mutated { outcomes, has_more, duplicate, .. } => {
                let outcomes = outcomes.iter().map(|(sequence, outcome)| format!("{sequence} {outcome:?}"));
                let outcomes = outcomes.collect::<Vec<_>>().join(", ").to_lowercase();
                let more = if *has_more { ", and there are more" } else { "" };
                format!("mutated: {outcomes}{more}{}", if *duplicate { ", before" } else { "" })
            }
            Reply::MutatedMatching { counts, next, .. } => {
                let BulkCounts { examined, mutated, revoked, unchanged, skipped, .. } = &**counts;
                let more = if next.is_some() { ", and there are more" } else { "" };
                let leased = skipped.leased;
                let reasons = [
                    (skipped.held, "held"),
                    (skipped.failed, "failed"),
                    (skipped.expired, "expired"),
                    (skipped.queue_missing, "without their queue"),
                    (skipped.queue_full, "without room"),
                    (skipped.superseded, "superseded"),
                ];
                let reasons = reasons.into_iter().filter(|(count, _)| *count > 0);
                let skipped: String = reasons.map(|(count, reason)| format!(", {count} {reason}")).collect();
                let unchanged = if *unchanged == 0 { String::new() } else { format!(", {unchanged} unchanged") };
                let revoked = if *revoked == 0 { String::new() } else { format!(", {revoked} revoked") };
                format!("mutated {mutated} of {examined}, {leased} are leased{revoked}{unchanged}{skipped}{more}")
            }
            Reply::ScheduleDeclared { created: true } => "schedule declared".into(),
            Reply::ScheduleDeclared { created: false } => "schedule declared already".into(),
            Reply::ScheduleUpdated => "schedule updated".into(),
            reply @ (Reply::ScheduleSuperseded { .. } | Reply::ScheduleEditKept) => format!("{reply:?}"),
            Reply::Triggered { firing } => format!("triggered: {}", fired(firing)),
            Reply::Attached { resumed, lost, .. } => {
                format!("{}{}", if *resumed { "resumed" } else { "attached" }, lost_leases(lost))
            }
            Reply::Received { deliveries, .. } if deliveries.is_empty() => "received nothing".into(),
            Reply::Received { deliveries, .. } => {
                let deliveries: Result<Vec<String>, String> =
                    deliveries.iter().map(|delivery| Ok(format!("received {}", self.delivery(delivery)?))).collect();
                abridge(deliveries?).join("\n")
            }
            Reply::Settled { lost } => format!("settled{}", lost_leases(lost)),
            Reply::UserRemoved { queues, exchanges, schedules } => {
                format!("removed, with {queues} queues, {exchanges} exchanges and {schedules} schedules left")
            }
            Reply::ConsoleSessionsEnded { count } => format!("ended {count} console sessions"),
            Reply::ClusterTimeSet(set) => {
                let TimeSet { before_ms, after_ms, leases, sessions, dedupe_ids, schedules } = set;
                format!(
                    "set from {before_ms} to {after_ms}: leases {leases}, sessions {sessions}, dedupe ids {dedupe_ids}, \
                     schedules {schedules}"
                )
            }
            Reply::TimeZonesRenewed { previous_tzdb_version, moved_count, .. } => {
                format!("zones renewed from {previous_tzdb_version}, {moved_count} schedules moved")
            }
            Reply::Namespace { record, created } => {
                format!("{} {}", if *created { "created" } else { "existing" }, catalog::describe(record))
            }
            Reply::CalendarDeclared(outcome) => format!("calendar declared: {outcome:?}"),
            Reply::NamespaceDeleted { deleted: true } => "namespace deleted".into(),
            Reply::NamespaceDeleted { deleted: false } => "namespace not found".into(),
            Reply::Done | Reply::HistoryForgotten { .. } => String::new(),
            Reply::Refused(refusal) => format!("refused: {refusal}"),
        })
    }

    fn effect(&mut self, effect: &Effect) -> Result<String, String> {
        Ok(match effect {
            Effect::Deliver { consumer, attachment, delivery } => {
                format!("to {}: {}", self.stream(*consumer, *attachment), self.delivery(delivery)?)
            }
            Effect::CloseConsumer { consumer, attachment, reason } => {
                let reason = match reason {
                    CloseReason::Displaced => "displaced",
                    CloseReason::QueueDeleted => "queue deleted",
                };
                format!("close {}: {reason}", self.stream(*consumer, *attachment))
            }
            Effect::Revoked { consumer, attachment, lease: Lease { sequence, token }, reason } => {
                format!("revoke from {}: {sequence}/{token} {reason:?}", self.stream(*consumer, *attachment))
            }
            Effect::FlowChanged { consumer, attachment, on_demand } => {
                format!("switch {}: on demand {on_demand}", self.stream(*consumer, *attachment))
            }
            Effect::Pulled { status, .. } => format!("{status:?}"),
            Effect::Unroutable { .. } => "a due message is unroutable".to_owned(),
            Effect::Fired { outcome } => format!("a firing: {}", outcome.name()),
            Effect::DelayIgnored { queue } => format!("x-delay ignored in {queue}"),
            Effect::PushChanged { .. } => "push changed".to_owned(),
            Effect::WorkDeclared => "work declared".to_owned(),
            Effect::UsersChanged => "users changed".to_owned(),
            Effect::CatalogChanged => "catalog changed".to_owned(),
            Effect::Wake { queue } | Effect::QueueChanged { queue } => {
                format!("wake {}", self.machine.queue_name(*queue).unwrap_or("a deleted queue"))
            }
        })
    }

    fn stream(&self, consumer: u64, attachment: u64) -> String {
        let id = self.ids.get(&consumer).map_or("an unknown consumer", String::as_str);
        format!("{id} on stream {attachment}")
    }

    fn delivery(&mut self, delivery: &Delivery) -> Result<String, String> {
        let Delivery { queue, sequence, token, delivery_count, requeued, due_at_ms, deadline_ms, message, .. } =
            delivery;
        let stored = match message {
            Some(message) => Some(Arc::clone(message)),
            None => read_message(&self.store, *queue, *sequence).map_err(|error| error.to_string())?,
        };
        let deaths = stored.as_ref().map(|message| message.deaths.clone()).unwrap_or_default();
        let body = match stored {
            Some(message) => String::from_utf8_lossy(&message.content.body).into_owned(),
            None => self.bodies.get(sequence).cloned().ok_or("a delivered message is not in the store")?,
        };
        self.bodies.insert(*sequence, body.clone());
        let returned = match delivery_count {
            0 => String::new(),
            count => format!(", returned {count}x"),
        };
        let requeued = match requeued {
            0 => String::new(),
            count => format!(", requeued {count}x"),
        };
        let died: String = deaths.iter().map(death).collect();
        Ok(format!("{sequence}/{token} {body}, ready {due_at_ms}, until {deadline_ms}{returned}{requeued}{died}"))
    }

    fn show(&self, name: &str) -> Result<String, String> {
        let Some(queue) = self.machine.queue(name) else { return Ok("no such queue\n".to_owned()) };
        let counts = queue.counts;
        let totals = queue.totals;
        let mut text = format!("scheduled {}, ready {}, leased {}", counts.scheduled, counts.ready, counts.leased);
        if counts.failed > 0 {
            let _ = write!(text, ", failed {}", counts.failed);
        }
        if counts.retained > 0 {
            let _ = write!(text, ", retained {}", counts.retained);
        }
        let _ = writeln!(text, ", bytes {}, consumers {}", counts.bytes, queue.consumers);
        let totals = [
            ("published", totals.published),
            ("delivered", totals.delivered),
            ("acknowledged", totals.acknowledged),
            ("returned", totals.returned),
            ("expired", totals.expired),
            ("exhausted", totals.exhausted),
        ];
        // These totals are printed only if they are nonzero.
        let rarer = [
            ("rejected", queue.totals.rejected),
            ("overflowed", queue.totals.overflowed),
            ("recalled", queue.totals.recalled),
            ("dead-lettered", queue.totals.dead_lettered),
            ("refused", queue.totals.refused),
            ("deduplicated", queue.totals.deduplicated),
            ("dead letters lost", queue.totals.dead_letters_lost),
            ("requeued", queue.totals.requeued),
            ("snoozed", queue.totals.snoozed),
            ("revoked", queue.totals.revoked),
            ("moved", queue.totals.moved),
            ("routed", queue.totals.routed),
            ("unroutable", queue.totals.unroutable),
            ("delays ignored", queue.totals.delays_ignored),
        ];
        let totals = totals.into_iter().chain(rarer.into_iter().filter(|(_, count)| *count > 0));
        let totals: Vec<String> = totals.map(|(what, count)| format!("{what} {count}")).collect();
        Ok(format!("{text}in total {}\n", totals.join(", ")))
    }

    fn schedule(&self, name: &str) -> String {
        let Some(view) = self.machine.schedule(name, 1) else { return "no such schedule\n".to_owned() };
        let history: String = view.history.iter().map(|firing| format!("{}\n", fired(firing))).collect();
        let paused = if view.paused { ", paused" } else { "" };
        format!("next {}, fired {}, skipped {}{paused}\n{history}", view.next_due_ms, view.fired, view.skipped)
    }

    fn next(&self) -> String {
        match self.machine.next_wake_ms() {
            Some(wake_ms) => format!("{wake_ms}\n"),
            None => "never\n".to_owned(),
        }
    }

    fn rows(&self) -> String {
        let tables: BTreeSet<Table> = self.store.rows().map(|(table, ..)| table).collect();
        let count = |table: Table| self.store.rows().filter(|row| row.0 == table).count();
        tables.into_iter().map(|table| format!("{table:?} {}\n", count(table))).collect()
    }
}

fn open(store: &MemoryStore) -> Result<Machine, String> {
    Machine::open(store).map_err(|error| error.to_string())
}

fn list(numbers: &[u64]) -> String {
    match numbers {
        [first, .., last] if numbers.len() > LISTED_MAX => format!("{first} to {last} ({} of them)", numbers.len()),
        numbers => numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(" "),
    }
}

fn published(results: &[PublishResult], duplicate: bool) -> String {
    let before = if duplicate { " before" } else { "" };
    let stored = |result: &PublishResult| match result {
        PublishResult::Stored { sequence } => Some(*sequence),
        _ => None,
    };
    if let Some(sequences) = results.iter().map(stored).collect::<Option<Vec<u64>>>() {
        return format!("published {}{before}", list(&sequences));
    }
    let formatted = results.iter().map(|result| match result {
        PublishResult::Stored { sequence } => sequence.to_string(),
        PublishResult::Unroutable => "unroutable".into(),
        PublishResult::Rejected { queue } => format!("rejected by {queue}"),
        PublishResult::Routed(copies) => {
            let known = |first: Option<OriginalState>| match first {
                Some(first) => format!(" (known, {})", format!("{first:?}").to_lowercase()),
                None => String::new(),
            };
            let copies = copies.iter().map(|copy| format!("{} in {}{}", copy.sequence, copy.queue, known(copy.first)));
            copies.collect::<Vec<_>>().join(" and ")
        }
    });
    format!("published: {}{before}", formatted.collect::<Vec<_>>().join(", "))
}

fn fired(firing: &FiringRecord) -> String {
    let FiringRecord { due_ms, fired_ms, sequences, skipped, .. } = firing;
    match (skipped, firing.explanation().as_str()) {
        (true, _) => format!("due {due_ms}, at {fired_ms} skipped"),
        (false, "") if sequences.is_empty() => format!("due {due_ms}, at {fired_ms}: {}", firing.outcome().name()),
        (false, "") => format!("due {due_ms}, at {fired_ms} stored {}", list(sequences)),
        (false, problem) => format!("due {due_ms}, at {fired_ms}: {problem}"),
    }
}

fn death(death: &Death) -> String {
    let error = if death.error.is_empty() { String::new() } else { format!(" ({})", death.error) };
    format!(", died in {} {}x: {:?}{error}", death.queue, death.count, death.reason())
}

/// Omits the middle of a long list of lines.
fn abridge(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LISTED_MAX {
        let omitted = format!("... {} more ...", lines.len() - 2);
        lines.splice(1..lines.len() - 1, [omitted]);
    }
    lines
}

fn lost_leases(lost: &[Lease]) -> String {
    let lost: Vec<String> = lost.iter().map(|lease| format!("{}/{}", lease.sequence, lease.token)).collect();
    if lost.is_empty() { String::new() } else { format!(", lost {}", lost.join(" ")) }
}
