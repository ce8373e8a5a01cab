//! The reference machine's rules for messages that end badly, and for dead letters.

use dwell_machine::{Content, Death, DeathReason, MessageRecord, RevisionOutcome, limits::DEATHS_MAX};

use crate::publish::{earliest, expiry};
use crate::reference::{Dead, Message, Reference};
use crate::routing::keys;

impl Reference {
    /// True if a message's time is over, whether or not it may expire where it stands.
    pub fn is_over(&self, sequence: u64) -> bool {
        let expires_at_ms = self.messages[&sequence].expires_at_ms;
        expires_at_ms != 0 && expires_at_ms <= self.now_ms
    }

    pub fn expire(&mut self, sequence: u64) {
        let queue = self.message(sequence).queue;
        self.totals(queue).expired += 1;
        self.die(sequence, DeathReason::Expired);
    }

    /// Takes a message away, to be worked off as a death after the command.
    pub fn die(&mut self, sequence: u64, reason: DeathReason) {
        let end = match reason {
            DeathReason::Expired => RevisionOutcome::Expired,
            DeathReason::Rejected | DeathReason::DeliveryLimit | DeathReason::Overflow => RevisionOutcome::Discarded,
        };
        self.go_on(sequence, end, Some(reason));
    }

    /// Takes a message away that is due, for its exchange to route it.
    pub fn leave_holding_queue(&mut self, sequence: u64) {
        self.go_on(sequence, RevisionOutcome::Gone, None);
    }

    fn go_on(&mut self, sequence: u64, end: RevisionOutcome, reason: Option<DeathReason>) {
        let message = self.take_away(sequence, end);
        let queue = self.queue(message.queue);
        let (name, settings) = (queue.name.clone(), queue.settings.clone());
        self.deaths.push_back(Dead { message, reason, explanation: String::new(), name, settings });
    }

    /// Stores a message in the queues that its exchange finds now.
    fn pass_on(&mut self, message: &Message) {
        let record = &message.record;
        let targets = self.route(&record.exchange, &keys(&record.routing_key, &record.further_keys), &record.content);
        let targets = targets.unwrap_or_default();
        let totals = self.totals(message.queue);
        totals.passed_on += u64::from(!targets.is_empty());
        totals.unroutable += u64::from(targets.is_empty());
        for queue in targets {
            let settings = &self.queue(queue).settings;
            let ttl_ms = earliest([record.ttl_ms, settings.message_ttl_ms]);
            let copy = MessageRecord {
                priority: record.priority.min(settings.priority_max.unwrap_or(255)),
                ready_at_ms: self.now_ms,
                expires_at_ms: expiry(self.now_ms, ttl_ms, record.expire_at_ms),
                ttl_ms,
                dedupe_id: String::new(),
                ..record.clone()
            };
            self.push_out_for(queue, &copy.content, copy.priority);
            self.admit(queue, copy, None);
        }
    }

    /// Publishes a dead message again, if there is a place for it.
    pub fn bury(&mut self, dead: &Dead) {
        let Some(reason) = dead.reason else { return self.pass_on(&dead.message) };
        let Some(letter) = &dead.settings.dead_letter else { return };
        let record = &dead.message.record;
        let came_with = if record.exchange.is_empty() { &dead.name } else { &record.routing_key };
        let kept_key = if self.has_budgets && letter.exchange.is_empty() { &dead.name } else { came_with };
        let routing_key = letter.routing_key.as_ref().unwrap_or(kept_key).clone();
        let keeps_keys = letter.routing_key.is_none() && !letter.exchange.is_empty();
        let further_keys = if keeps_keys { record.further_keys.clone() } else { Vec::new() };
        // Without the exchange it has nowhere to go.
        let targets =
            self.route(&letter.exchange, &keys(&routing_key, &further_keys), &record.content).unwrap_or_default();

        let present = Death {
            queue: dead.name.clone(),
            reason: reason.into(),
            exchange: record.exchange.clone(),
            routing_key: came_with.clone(),
            count: 1,
            first_at_ms: self.now_ms,
            last_at_ms: self.now_ms,
            explanation: dead.explanation.clone(),
            redriven: false,
        };
        let first = dead.message.first_death.clone().unwrap_or_else(|| present.clone());
        let deaths = with_death(&record.deaths, present);
        let content = with_headers(&record.content, &first, &deaths);
        let mut stored = 0;
        for queue in targets {
            if is_cycle(&deaths, &self.queue(queue).name) {
                continue;
            }
            let settings = &self.queue(queue).settings;
            let ready_at_ms = self.now_ms + settings.default_delay_ms;
            let by_default = letter.exchange.is_empty();
            let copy = MessageRecord {
                content: content.clone(),
                priority: record.priority.min(settings.priority_max.unwrap_or(255)),
                published_at_ms: self.now_ms,
                ready_at_ms,
                expires_at_ms: expiry(ready_at_ms, settings.message_ttl_ms, 0),
                exchange: letter.exchange.clone(),
                routing_key: if by_default { String::new() } else { routing_key.clone() },
                group: record.group.clone(),
                ttl_ms: settings.message_ttl_ms,
                expire_at_ms: 0,
                dedupe_id: String::new(),
                shared_body: 0,
                deaths: deaths.clone(),
                further_keys: further_keys.clone(),
            };
            if self.remembers {
                self.push_out_for(queue, &copy.content, copy.priority);
            }
            self.admit(queue, copy, Some(first.clone()));
            stored += 1;
        }
        let remembers = self.remembers;
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == dead.message.queue) {
            queue.totals.dead_lettered += u64::from(stored > 0);
            queue.totals.dead_letters_lost += u64::from(stored == 0 && remembers);
        }
    }
}

/// The history with one more death in front.
fn with_death(history: &[Death], mut present: Death) -> Vec<Death> {
    let is_same = |death: &&Death| death.queue == present.queue && death.reason == present.reason;
    if let Some(before) = history.iter().find(is_same) {
        present.count += before.count;
        present.first_at_ms = before.first_at_ms;
    }
    let mut others: Vec<Death> = Vec::new();
    // What was redriven since a death was redriven since the one before it, too.
    let mut is_redriven = false;
    for death in history {
        is_redriven |= death.redriven;
        if !is_same(&death) {
            others.push(Death { redriven: is_redriven, ..death.clone() });
            is_redriven = false;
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
            DeathReason::DeliveryLimit => "delivery-limit",
            DeathReason::Overflow => "overflow",
        };
        set(&format!("{which}-queue"), &death.queue);
        set(&format!("{which}-reason"), reason);
        set(&format!("{which}-exchange"), &death.exchange);
    }
    let count: u64 = deaths.iter().map(|death| death.count).sum();
    set("death-count", &count.to_string());
    for (which, death) in [("first", first), ("last", &deaths[0])] {
        let name = format!("x-{which}-death-explanation");
        content.headers.remove(&name);
        if !death.explanation.is_empty() {
            content.headers.insert(name, death.explanation.clone());
        }
    }
    content
}

/// True if a message with this history has been in the queue, and neither did a consumer give a verdict on it since, nor was it
/// redriven.
fn is_cycle(deaths: &[Death], queue: &str) -> bool {
    let is_verdict =
        |death: &Death| death.redriven || matches!(death.reason(), DeathReason::Rejected | DeathReason::DeliveryLimit);
    let upto = deaths.iter().position(|death| death.queue == queue);
    upto.is_some_and(|upto| !deaths[..=upto].iter().any(is_verdict))
}
