//! Dead letters: what becomes of messages that end without having been wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::body::read_row;
use crate::key::{Timer, TimerKind};
use crate::limits::DEATHS_MAX;
use crate::machine::Step;
use crate::publish::Draft;
use crate::record::{self, Death, DeathReason, DeathRecord, MessageRecord, Ticket};
use crate::store::{Store, StoreError, Table};
use crate::value::Value;

/// A message that has ended in its queue; its row is still there.
#[derive(Debug)]
pub(crate) struct PendingDeath {
    pub queue: u64,
    pub sequence: u64,
    pub ticket: Ticket,
    /// None: it did not die, but is due, and [passed on](crate::passing).
    pub reason: Option<DeathReason>,
    /// What the consumer said that rejected it, or tried it last.
    pub explanation: String,
    /// The letter has been to the queues up to this id. 0: to none.
    pub reached: u64,
}

impl DeathReason {
    fn name(self) -> &'static str {
        match self {
            DeathReason::Expired => "expired",
            DeathReason::Rejected => "rejected",
            DeathReason::DeliveryLimit => "delivery-limit",
            DeathReason::Overflow => "overflow",
        }
    }

    /// A consumer had its say: going around again is a retry, not a circle.
    pub(crate) fn is_verdict(self) -> bool {
        matches!(self, DeathReason::Rejected | DeathReason::DeliveryLimit)
    }
}

impl<S: Store> Step<'_, S> {
    /// Works off what the command left behind: deaths, and queues in which others may now be delivered. Not
    /// recursive, because a death may lead to a delivery, and that to further deaths. Deaths that would hold up others for too
    /// long are left to the next release step.
    pub fn settle(&mut self) -> Result<(), StoreError> {
        loop {
            if let Some(death) = self.deaths.pop_front() {
                if self.has_spent_all() { self.postpone(death) } else { self.work_off(death)? }
            } else if let Some(queue_id) = self.unsettled.pop_first() {
                if self.machine.queue_name(queue_id).is_some() {
                    self.dispatch(queue_id)?;
                    self.wake(queue_id);
                }
            } else {
                return Ok(());
            }
        }
    }

    fn postpone(&mut self, death: PendingDeath) {
        let PendingDeath { queue, sequence, ticket, reason, explanation, reached } = death;
        let timer = Timer { at_ms: self.elapsed_ms().saturating_add(1), kind: TimerKind::Death, queue, sequence };
        let (is_passed_on, reason) = (reason.is_none(), reason.unwrap_or_default().into());
        self.put_window(timer, record::encode(&DeathRecord { ticket, reason, is_passed_on, explanation, reached }));
        if self.machine.stores_letters_in_parts() {
            let postponed = &mut self.queue(queue).deaths_postponed;
            *postponed = postponed.saturating_add(1);
            self.note_sweep(queue);
        }
    }

    /// Works off a death that was left over.
    pub fn fire_death(&mut self, timer: Timer, value: Value) -> Result<(), StoreError> {
        // A deleted queue waits for the deaths that it has counted. Other messages are swept, or have been.
        let Some(queue) = self.machine.queues.get(&timer.queue).filter(|queue| !queue.is_to_be_swept()) else {
            return Ok(());
        };
        if queue.deaths_postponed > 0 {
            self.queue(timer.queue).deaths_postponed -= 1;
            self.note_sweep(timer.queue);
        }
        let row: DeathRecord = record::decode(Table::Timers, value)?;
        let (queue, sequence, reason) = (timer.queue, timer.sequence, (!row.is_passed_on).then(|| row.reason()));
        let DeathRecord { ticket, explanation, reached, .. } = row;
        self.work_off(PendingDeath { queue, sequence, ticket, reason, explanation, reached })
    }

    fn work_off(&mut self, death: PendingDeath) -> Result<(), StoreError> {
        let reached = match death.reason {
            Some(reason) => self.send_letter(&death, reason)?,
            None => self.pass_on(death.queue, death.sequence, &death.ticket, death.reached)?,
        };
        match reached {
            Some(reached) => self.postpone(PendingDeath { reached, ..death }),
            None => self.erase(death.queue, death.sequence, &death.ticket)?,
        }
        Ok(())
    }

    /// Stores the dead letter where its queue's settings say. If that was only a part: the id of the last queue that has it.
    fn send_letter(&mut self, death: &PendingDeath, reason: DeathReason) -> Result<Option<u64>, StoreError> {
        let queue = self.queue(death.queue);
        let (queue_name, dead_letter) = (queue.name.clone(), queue.settings.dead_letter.clone());
        let Some(dead_letter) = dead_letter else { return Ok(None) };
        let Some(message) = read_row(self.store, death.queue, death.sequence)? else { return Ok(None) };
        let mut message = Arc::unwrap_or_clone(message);
        let (exchange, came_with) = came_by(&message, &queue_name);
        // With the default exchange a key is the name of a queue, and whoever published through another one chose this one
        // freely: only the queue's own settings may name a queue that he may not write to.
        let names_queue = dead_letter.exchange.is_empty() && self.machine.has_budgets();
        let kept_key = if names_queue { &queue_name } else { &came_with };
        if dead_letter.routing_key.is_some() || dead_letter.exchange.is_empty() {
            message.further_keys.clear();
        }
        let routing_key = dead_letter.routing_key.unwrap_or_else(|| kept_key.clone());
        let now_ms = self.now_ms();
        let told = Death {
            queue: queue_name,
            reason: reason.into(),
            exchange,
            routing_key: came_with,
            count: 1,
            first_at_ms: now_ms,
            last_at_ms: now_ms,
            explanation: death.explanation.clone(),
            redriven: false,
        };
        record_death(&mut message, told);
        let (mut targets, looks) = self.machine.targets_of(&dead_letter.exchange, &routing_key, &message);
        self.break_circles(&mut targets, &message.deaths);
        let reached = self.next_part(&mut targets, &message, death.reached, looks);
        if death.reached == 0 {
            self.count_letter(death.queue, !targets.is_empty());
        }
        let letter = Draft {
            routing_key: if dead_letter.exchange.is_empty() { String::new() } else { routing_key },
            exchange: dead_letter.exchange,
            ..Draft::going_on(message, &death.ticket)
        };
        self.store_copies(letter, &targets)?;
        Ok(reached)
    }

    fn count_letter(&mut self, queue_id: u64, goes_on: bool) {
        if goes_on {
            self.queue(queue_id).totals.dead_lettered += 1;
        } else if self.machine.has_letter_rules() {
            self.queue(queue_id).totals.dead_letters_lost += 1;
        }
    }

    /// Leaves out queues that the message has died in, if neither a consumer has had a say since, nor who redrove it.
    fn break_circles(&self, targets: &mut BTreeSet<u64>, deaths: &[Death]) {
        targets.retain(|target| {
            let name = self.machine.queue_name(*target).unwrap_or_default();
            let Some(last) = deaths.iter().position(|death| death.queue == name) else { return true };
            deaths[..=last].iter().any(|death| death.redriven || death.reason().is_verdict())
        });
    }
}

/// The exchange and key that a message came to its queue by.
pub(crate) fn came_by(message: &MessageRecord, queue_name: &str) -> (String, String) {
    if message.exchange.is_empty() {
        (String::new(), queue_name.to_owned())
    } else {
        (message.exchange.clone(), message.routing_key.clone())
    }
}

/// Adds a death to a message's history, the newest first, and tells of it in the headers.
fn record_death(message: &mut MessageRecord, mut death: Death) {
    let headers = &mut message.content.headers;
    match message.deaths.first() {
        None => tell_death(headers, "first", &death),
        Some(before) if !before.explanation.is_empty() => drop(headers.remove("x-last-death-explanation")),
        Some(_) => {}
    }
    tell_death(headers, "last", &death);
    let is_same = |known: &Death| known.queue == death.queue && known.reason == death.reason;
    if let Some(known) = message.deaths.iter().position(is_same) {
        let before = message.deaths.remove(known);
        death.count += before.count;
        death.first_at_ms = before.first_at_ms;
        // It was redriven since the death before that one, too.
        if before.redriven
            && let Some(older) = message.deaths.get_mut(known)
        {
            older.redriven = true;
        }
    }
    message.deaths.insert(0, death);
    message.deaths.truncate(DEATHS_MAX);
    let count: u64 = message.deaths.iter().map(|death| death.count).sum();
    message.content.headers.insert("x-death-count".to_owned(), count.to_string());
}

fn tell_death(headers: &mut BTreeMap<String, String>, which: &str, death: &Death) {
    headers.insert(format!("x-{which}-death-queue"), death.queue.clone());
    headers.insert(format!("x-{which}-death-reason"), death.reason().name().to_owned());
    headers.insert(format!("x-{which}-death-exchange"), death.exchange.clone());
    if !death.explanation.is_empty() {
        headers.insert(format!("x-{which}-death-explanation"), death.explanation.clone());
    }
}
