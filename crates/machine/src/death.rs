//! Dead letters: what becomes of messages that end without having been wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::body::read_row;
use crate::key::{Timer, TimerKind};
use crate::limits::{DEATHS_MAX, LETTER_PART_BYTES_MAX, TARGETS_MAX};
use crate::machine::Step;
use crate::publish::{Draft, Due};
use crate::record::{self, Death, DeathReason, DeathRecord, DedupeKind, MessageRecord, Ticket};
use crate::store::{Store, StoreError, Table};
use crate::value::Value;

/// A message that has ended in its queue; its row is still there.
#[derive(Debug)]
pub(crate) struct PendingDeath {
    pub queue: u64,
    pub sequence: u64,
    pub ticket: Ticket,
    pub reason: DeathReason,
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
        self.put_window(timer, record::encode(&DeathRecord { ticket, reason: reason.into(), explanation, reached }));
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
        let (queue, sequence, reason) = (timer.queue, timer.sequence, row.reason());
        let DeathRecord { ticket, explanation, reached, .. } = row;
        self.work_off(PendingDeath { queue, sequence, ticket, reason, explanation, reached })
    }

    fn work_off(&mut self, death: PendingDeath) -> Result<(), StoreError> {
        match self.send_letter(&death)? {
            Some(reached) => self.postpone(PendingDeath { reached, ..death }),
            None => self.erase(death.queue, death.sequence, &death.ticket)?,
        }
        Ok(())
    }

    /// Stores the dead letter where its queue's settings say. If that was only a part: the id of the last queue that has it.
    fn send_letter(&mut self, death: &PendingDeath) -> Result<Option<u64>, StoreError> {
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
        let routing_key = dead_letter.routing_key.unwrap_or_else(|| kept_key.clone());
        let now_ms = self.now_ms();
        let told = Death {
            queue: queue_name,
            reason: death.reason.into(),
            exchange,
            routing_key: came_with,
            count: 1,
            first_at_ms: now_ms,
            last_at_ms: now_ms,
            explanation: death.explanation.clone(),
            redriven: false,
        };
        record_death(&mut message, told);
        let mut looks = self.machine.looks_max();
        let mut targets = self.dead_letter_targets(&dead_letter.exchange, &routing_key, &message, &mut looks);
        targets.retain(|target| *target > death.reached);
        self.break_circles(&mut targets, &message.deaths);
        let reached = self.cut_to_part(&mut targets, &message);
        self.spend(self.machine.looks_max() - looks, targets.len());
        self.spend_bytes(message.content.body.len() + message.content.copy_bytes() * targets.len().max(1));
        if death.reached == 0 {
            self.count_letter(death.queue, !targets.is_empty());
        }
        if !targets.is_empty() {
            self.store_dead_letter(message, &death.ticket, dead_letter.exchange, routing_key, &targets)?;
        }
        Ok(reached)
    }

    fn count_letter(&mut self, queue_id: u64, goes_on: bool) {
        if goes_on {
            self.queue(queue_id).totals.dead_lettered += 1;
        } else if self.machine.has_letter_rules() {
            self.queue(queue_id).totals.dead_letters_lost += 1;
        }
    }

    /// Leaves the queues that get the letter now. If there were more: the id of the last of them.
    fn cut_to_part(&self, targets: &mut BTreeSet<u64>, message: &MessageRecord) -> Option<u64> {
        if targets.len() < 2 || !self.machine.stores_letters_in_parts() {
            return None;
        }
        let copy_bytes = message.content.copy_bytes() + message.deaths.iter().map(record::encoded_len).sum::<usize>();
        // Each part reads the body, and stores it: that is not to be the most of the work.
        let part_bytes = LETTER_PART_BYTES_MAX.max(message.content.body.len());
        let first_left = *targets.iter().nth((part_bytes / copy_bytes.max(1)).max(1))?;
        targets.retain(|target| *target < first_left);
        targets.last().copied()
    }

    fn dead_letter_targets(
        &self,
        exchange: &str,
        routing_key: &str,
        message: &MessageRecord,
        looks: &mut usize,
    ) -> BTreeSet<u64> {
        if exchange.is_empty() {
            return self.machine.queue_names.get(routing_key).copied().into_iter().collect();
        }
        // Without the exchange the letter has nowhere to go; nor with too many queues to go to, or to look for.
        let found = self.machine.topology.route(exchange, &[routing_key], &message.content.headers, looks);
        let found = found.unwrap_or_default();
        found.into_iter().take(TARGETS_MAX).collect()
    }

    /// Leaves out queues that the message has died in, if neither a consumer has had a say since, nor who redrove it.
    fn break_circles(&self, targets: &mut BTreeSet<u64>, deaths: &[Death]) {
        targets.retain(|target| {
            let name = self.machine.queue_name(*target).unwrap_or_default();
            let Some(last) = deaths.iter().position(|death| death.queue == name) else { return true };
            deaths[..=last].iter().any(|death| death.redriven || death.reason().is_verdict())
        });
    }

    fn store_dead_letter(
        &mut self,
        mut message: MessageRecord,
        ticket: &Ticket,
        exchange: String,
        routing_key: String,
        targets: &BTreeSet<u64>,
    ) -> Result<(), StoreError> {
        if message.shared_body != 0 {
            self.add_shares(message.shared_body, targets.len())?;
        } else if targets.len() > 1 {
            let body = std::mem::take(&mut message.content.body);
            message.shared_body = self.share_body(body, targets.len());
        }
        let draft = Draft {
            content: message.content,
            body_bytes: ticket.bytes,
            shared_body: message.shared_body,
            priority: message.priority,
            due: Due::Unset,
            ttl_ms: 0,
            expire_at_ms: 0,
            routing_key: if exchange.is_empty() { String::new() } else { routing_key },
            exchange,
            group: message.group,
            deaths: message.deaths,
            // It is no copy of what somebody publishes again.
            dedupe_id: String::new(),
            dedupe: DedupeKind::None,
        };
        let size = draft.body_bytes + self.machine.headers_bytes(&draft.content);
        for target in targets {
            self.make_room_for_letter(*target, size, draft.priority)?;
            self.store_draft(*target, draft.clone())?;
        }
        Ok(())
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
