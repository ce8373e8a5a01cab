//! The reference model's implementation of expiry and dead letters.

use std::collections::BTreeSet;

use dwell_machine::{
    Content, Death, DeathReason, Disposition, HistoryEvent, HistoryEventKind, MessageRecord, MovedFrom,
    limits::DEATHS_MAX,
};

use crate::model::failed::keeps_failed;
use crate::model::moves::{failure, moved_from};
use crate::model::publish::{earliest, expiry};
use crate::model::reference::{Dead, Message, Queue, Reference};
use crate::model::retention::retains;
use crate::model::routing::keys;

impl Reference {
    /// Returns whether a message's expiry time has passed. Ignores whether the message is scheduled, ready or leased.
    pub fn is_expired(&self, sequence: u64) -> bool {
        let expires_at_ms = self.messages[&sequence].expires_at_ms;
        expires_at_ms != 0 && expires_at_ms <= self.now_ms
    }

    pub fn expire(&mut self, sequence: u64) {
        let queue = self.message(sequence).queue;
        self.totals(queue).expired += 1;
        self.die(sequence, DeathReason::Expired);
    }

    /// Expires a message that has not waited for its expiry, so that its queue has not acted as a delay queue.
    pub fn expire_on_arrival(&mut self, sequence: u64) {
        self.message(sequence).expires_at_ms = 0;
        self.expire(sequence);
    }

    /// Removes a message and defers its dead-lettering until the end of the command.
    pub fn die(&mut self, sequence: u64, reason: DeathReason) {
        self.process_death(sequence, ending(reason), Some(reason));
    }

    pub fn record_departure(&mut self, dead: &Dead, disposition: Disposition) {
        let held =
            if disposition == Disposition::Retained { HistoryEventKind::Unroutable } else { HistoryEventKind::Routed };
        let event = HistoryEvent { disposition: disposition.into(), ..dead.reason.map_or(held, ending).into() };
        self.record_in(dead.message.queue, dead.sequence, &dead.message.record.content.message_id, event);
    }

    /// Removes a message that has become due from a delayed exchange's internal queue, so that the message can be
    /// routed.
    pub fn leave_holding_queue(&mut self, sequence: u64) {
        self.process_death(sequence, HistoryEventKind::Routed, None);
    }

    fn process_death(&mut self, sequence: u64, end: HistoryEventKind, reason: Option<DeathReason>) {
        let settings = &self.queue(self.messages[&sequence].queue).settings;
        let is_kept = reason.is_some_and(|reason| settings.dead_letter.is_some() || keeps_failed(settings, reason));
        let message = self.remove_message(sequence, HistoryEvent { disposition: is_kept.into(), ..end.into() });
        let dead = self.dead(sequence, message, reason);
        self.deaths.push_back(dead);
    }

    /// Describes a message that leaves its queue now.
    pub fn dead(&self, sequence: u64, message: Message, reason: Option<DeathReason>) -> Dead {
        let queue = self.queue(message.queue);
        let name = queue.name.clone();
        let owner = queue.owner.clone();
        let settings = queue.settings.clone();
        Dead {
            sequence,
            message,
            reason,
            error: String::new(),
            name,
            owner,
            settings,
            at_ms: self.now_ms,
            was_retained: false,
            had_workers: has_had_workers(queue),
        }
    }

    /// Routes a delayed message that is now due, using the current bindings, and stores it in the target queues.
    fn route_held(&mut self, dead: &Dead) {
        let sequence = dead.sequence;
        let message = &dead.message;
        let record = &message.record;
        let targets =
            self.route(&record.exchange, &keys(&record.routing_key, &record.additional_keys), &record.content);
        let targets = targets.unwrap_or_default();
        let totals = self.totals(message.queue);
        if targets.is_empty() {
            totals.unroutable += u64::from(!dead.was_retained);
            return self.retain(dead);
        }
        totals.routed += 1;
        self.record_departure(dead, Disposition::None);
        for queue in targets {
            let settings = &self.queue(queue).settings;
            let ttl_ms = earliest([record.ttl_ms, settings.message_ttl_ms]);
            let copy = MessageRecord {
                priority: record.priority.min(settings.priority_max.unwrap_or(255)),
                due_at_ms: self.now_ms,
                expires_at_ms: expiry(self.now_ms, ttl_ms, record.published_expiry_ms),
                ttl_ms,
                dedupe_id: String::new(),
                first_published_at_ms: 0,
                rank_offset: 0,
                is_tracked: false,
                version: self.lineage(sequence, message).version,
                ..record.clone()
            };
            let place = (!record.group.is_empty() && !dead.was_retained).then_some((message.due_at_ms, message.rank));
            self.arrive(queue, copy, None, message.exposure, place);
        }
    }

    /// Returns whether a message has waited out its TTL in a queue without workers, and goes to one with workers.
    fn was_only_delayed(&self, dead: &Dead, targets: &BTreeSet<u64>) -> bool {
        let has_workers = |id: u64| self.queues.iter().any(|it| it.id == id && has_had_workers(it));
        dead.reason == Some(DeathReason::Expired)
            && dead.message.expires_at_ms != 0
            && dead.message.record.published_expiry_ms == 0
            && !dead.message.is_dead_letter
            && !dead.had_workers
            && !has_workers(dead.message.queue)
            && targets.iter().any(|target| has_workers(*target))
    }

    /// Republishes a removed message to its queue's dead-letter target, if there is one.
    pub fn route_dead_letter(&mut self, dead: &Dead) {
        let Some(reason) = dead.reason else { return self.route_held(dead) };
        if keeps_failed(&dead.settings, reason) {
            return self.fail(dead, reason);
        }
        let Some(letter) = &dead.settings.dead_letter else { return };
        let record = &dead.message.record;
        let by_name = record.exchange.is_empty() && record.routing_key.is_empty();
        let came_with = if by_name { &dead.name } else { &record.routing_key };
        let by_default = letter.exchange.is_empty();
        let keeps_keys = letter.routing_key.is_none();
        let routing_key = letter.routing_key.as_ref().unwrap_or(came_with);
        let additional_keys = if keeps_keys { record.additional_keys.clone() } else { Vec::new() };
        let all_keys = keys(routing_key, &additional_keys);
        let mut targets: BTreeSet<u64> = match by_default {
            true => all_keys.iter().filter_map(|key| self.find_target(key).ok()).collect(),
            false => self.route(&letter.exchange, &all_keys, &record.content).unwrap_or_default(),
        };

        let present = Death {
            queue: dead.name.clone(),
            reason: reason.into(),
            exchange: record.exchange.clone(),
            routing_key: came_with.clone(),
            count: 1,
            first_at_ms: dead.at_ms,
            last_at_ms: dead.at_ms,
            error: dead.error.clone(),
            passed_on: dead.message.is_passed_on(reason),
            ..Death::default()
        };
        let first = dead.message.first_death.clone().unwrap_or_else(|| present.clone());
        let deaths = with_death(&record.deaths, present);
        let content = with_headers(&record.content, &first, &deaths);
        targets.retain(|queue| !is_cycle(&deaths, &self.queue(*queue).name));
        let is_denied = by_default && keeps_keys && !targets.iter().all(|queue| self.may_write(dead, *queue));
        let is_cascade = matches!(reason, DeathReason::Expired | DeathReason::Overflow);
        let cascade_copies = u32::from(is_cascade) * record.cascade_copies.max(1) * targets.len() as u32;
        if is_denied || targets.is_empty() && (retains(&dead.settings) || dead.was_retained) {
            return self.retain(dead);
        }
        let stored = targets.len();
        let was_only_delayed = self.was_only_delayed(dead, &targets);
        let from = MovedFrom { was_only_delayed, ..moved_from(dead.sequence, &dead.message, record) };
        self.record_departure(dead, if stored == 0 { Disposition::Lost } else { Disposition::DeadLettered });
        for queue in targets {
            let settings = &self.queue(queue).settings;
            let due_at_ms = self.now_ms + settings.default_delay_ms;
            let copy = MessageRecord {
                content: content.clone(),
                priority: record.priority.min(settings.priority_max.unwrap_or(255)),
                published_at_ms: self.now_ms,
                due_at_ms,
                expires_at_ms: expiry(due_at_ms, settings.message_ttl_ms, 0),
                exchange: letter.exchange.clone(),
                routing_key: if by_default && additional_keys.is_empty() { String::new() } else { routing_key.clone() },
                group: record.group.clone(),
                ttl_ms: settings.message_ttl_ms,
                published_expiry_ms: 0,
                dedupe_id: String::new(),
                shared_body: 0,
                deaths: deaths.clone(),
                additional_keys: additional_keys.clone(),
                cascade_copies,
                moved_from: Some(Box::new(from)),
                ..self.lineage(dead.sequence, &dead.message)
            };
            self.arrive(queue, copy, Some(first.clone()), dead.message.exposure, None);
        }
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == dead.message.queue) {
            queue.totals.dead_lettered += u64::from(stored > 0);
            queue.totals.dead_letters_lost += u64::from(stored == 0);
        }
    }
}

/// Returns whether a new message in `queue` is a failure of another queue. It is work instead if it has been moved, was
/// only delayed, or comes back to a queue that it has left, directly or after waiting for an expiry.
pub fn is_dead_letter(record: &MessageRecord, queue: &str) -> bool {
    let recent: Vec<&Death> = record.deaths.iter().take_while(|death| !death.moved).collect();
    let Some(latest) = recent.first() else { return false };
    let considered = if latest.reason() == DeathReason::Expired { &recent[..] } else { &recent[..1] };
    considered.iter().copied().chain(failure(&record.deaths)).all(|death| death.queue != queue)
        && !record.moved_from.as_ref().is_some_and(|it| it.was_only_delayed)
}

fn ending(reason: DeathReason) -> HistoryEventKind {
    match reason {
        DeathReason::Expired => HistoryEventKind::Expired,
        DeathReason::Rejected => HistoryEventKind::Rejected,
        DeathReason::Exhausted => HistoryEventKind::Exhausted,
        DeathReason::Overflow => HistoryEventKind::Evicted,
    }
}

/// Prepends a new event, `present`, to a dead-letter history. If an earlier event has the same queue and reason, the
/// two are merged.
fn with_death(history: &[Death], mut present: Death) -> Vec<Death> {
    let is_same = |death: &&Death| death.queue == present.queue && death.reason == present.reason;
    if let Some(before) = history.iter().find(is_same) {
        present.count += before.count;
        present.first_at_ms = before.first_at_ms;
    }
    let mut others: Vec<Death> = Vec::new();
    // Remove the earlier event that was merged into `present`. If its `moved` flag was set, move the flag to the
    // next older event.
    let mut is_moved = false;
    for death in history {
        is_moved |= death.moved;
        if !is_same(&death) {
            others.push(Death { moved: is_moved, ..death.clone() });
            is_moved = false;
        }
    }
    std::iter::once(present.clone()).chain(others).take(DEATHS_MAX).collect()
}

fn with_headers(content: &Content, first: &Death, deaths: &[Death]) -> Content {
    let mut content = content.clone();
    let mut set = |name: &str, value: &str| content.headers.insert(format!("x-{name}"), value.to_owned());
    for (which, death) in [("first-death", first), ("last-death", &deaths[0])] {
        let reason = match death.reason() {
            DeathReason::Expired => "expired",
            DeathReason::Rejected => "rejected",
            DeathReason::Exhausted => "exhausted",
            DeathReason::Overflow => "overflow",
        };
        set(&format!("{which}-queue"), &death.queue);
        set(&format!("{which}-reason"), reason);
        set(&format!("{which}-exchange"), &death.exchange);
    }
    let count: u64 = deaths.iter().map(|death| death.count).sum();
    set("death-count", &count.to_string());
    for (which, death) in [("first", first), ("last", &deaths[0])] {
        let name = format!("x-{which}-death-error");
        content.headers.remove(&name);
        if !death.error.is_empty() {
            content.headers.insert(name, death.error.clone());
        }
    }
    content
}

/// Returns whether dead-lettering a message to `queue` would form a cycle. This is the case if `queue` has
/// dead-lettered the message before, unless the message has since been rejected, been moved, or exceeded a delivery
/// limit.
fn is_cycle(deaths: &[Death], queue: &str) -> bool {
    let is_verdict =
        |death: &Death| death.moved || matches!(death.reason(), DeathReason::Rejected | DeathReason::Exhausted);
    let upto = deaths.iter().position(|death| death.queue == queue);
    upto.is_some_and(|upto| !deaths[..=upto].iter().any(is_verdict))
}

fn has_had_workers(queue: &Queue) -> bool {
    queue.has_had_consumer || queue.totals.acknowledged > 1 || queue.totals.rejected + queue.totals.exhausted > 0
}
