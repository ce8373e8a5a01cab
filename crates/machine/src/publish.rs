//! Routing messages and storing them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::command::{Content, Publish, PublishMessage};
use crate::ending::Ending;
use crate::key;
use crate::limits::{BYTES_PER_LOOK, COPIED_BYTES_MAX, COPIES_MAX, NARROW_QUEUES_MAX, TARGETS_MAX, WIDE_COPIES_MAX};
use crate::machine::Step;
use crate::producer::Numbered;
use crate::record::{self, BYTES_BESIDE_MIN, Death, DeathReason, DedupeKind, MessageRecord, Ticket};
use crate::reply::{PublishResult, Refusal, Reply, RoutedCopy};
use crate::store::{Store, StoreError, Table};

/// A copy that shares its body takes some 2 us to store.
const LOOKS_PER_FURTHER_COPY: usize = 20;

/// What a publishing command comes to.
pub(crate) type Outcome = Result<Vec<PublishResult>, Refusal>;

/// The reply to a command that was not applied before.
pub(crate) fn published(outcome: Outcome) -> Reply {
    outcome.map_or_else(Reply::Refused, |results| Reply::Published { results, duplicate: false })
}

/// Where a message goes.
#[derive(Debug)]
pub(crate) enum Route {
    /// To the queue that its key names.
    Named(u64),
    /// To the queues that an exchange found.
    Found(BTreeSet<u64>),
    /// To the holding queue of its exchange, which routes it when it is due.
    Held(u64),
}

impl Route {
    fn len(&self) -> usize {
        match self {
            Route::Named(_) | Route::Held(_) => 1,
            Route::Found(ids) => ids.len(),
        }
    }

    /// Ids of the queues, ascending.
    pub fn queues(&self) -> impl Iterator<Item = u64> {
        let (named, found) = match self {
            Route::Named(id) | Route::Held(id) => (Some(*id), None),
            Route::Found(ids) => (None, Some(ids)),
        };
        named.into_iter().chain(found.into_iter().flatten().copied())
    }
}

/// True if they lead to more than [`NARROW_QUEUES_MAX`] queues together.
fn are_wide(routes: &[Route]) -> bool {
    let mut reached = BTreeSet::new();
    routes.iter().flat_map(Route::queues).any(|id| reached.insert(id) && reached.len() > NARROW_QUEUES_MAX)
}

/// A message on its way into one queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct Draft {
    pub content: Content,
    /// Of the body, which may be a shared one and not in `content`.
    pub body_bytes: u64,
    pub shared_body: u64,
    pub priority: u32,
    pub due: Due,
    pub ttl_ms: u64,
    pub expire_at_ms: u64,
    pub exchange: String,
    pub routing_key: String,
    pub further_keys: Vec<String>,
    pub group: String,
    pub deaths: Vec<Death>,
    /// Empty: it has none.
    pub dedupe_id: String,
    pub dedupe: DedupeKind,
    /// See [`Ticket::passes_on`].
    pub passes_on: bool,
    /// None: now.
    pub published_at_ms: Option<u64>,
}

/// When a message is to become ready.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Due {
    /// After the queue's default delay.
    #[default]
    Unset,
    After(u64),
    At(u64),
}

impl Due {
    fn of(message: &PublishMessage) -> Due {
        match (message.deliver_at_ms, message.delay_ms) {
            (0, 0) if message.immediate => Due::After(0),
            (0, 0) => Due::Unset,
            (0, delay_ms) => Due::After(delay_ms),
            (at_ms, _) => Due::At(at_ms),
        }
    }

    /// True if it says by itself that it is still to come.
    fn is_after(self, now_ms: u64) -> bool {
        match self {
            Due::Unset => false,
            Due::After(delay_ms) => now_ms.saturating_add(delay_ms) > now_ms,
            Due::At(at_ms) => at_ms > now_ms,
        }
    }
}

/// What further keys take in memory, in bytes, about.
pub(crate) fn keys_bytes(keys: &[String]) -> usize {
    keys.iter().map(|key| key.len() + size_of::<String>()).sum()
}

/// The earlier of two times or durations, of which 0 means none.
pub(crate) fn earlier(one: u64, other: u64) -> u64 {
    match (one, other) {
        (0, set) | (set, 0) => set,
        (one, other) => one.min(other),
    }
}

impl<S: Store> Step<'_, S> {
    pub fn publish(&mut self, command: Publish) -> Result<Reply, StoreError> {
        let Publish { messages, producer } = command;
        self.once(producer, Numbered::Publish, |step| step.publish_messages(messages).map(published))
    }

    /// Stores all messages that can be routed, or none if one is not to be accepted.
    pub fn publish_messages(&mut self, messages: Vec<PublishMessage>) -> Result<Outcome, StoreError> {
        let routes = match self.route_all(&messages) {
            Ok(routes) => routes,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut results = Vec::with_capacity(messages.len());
        for (message, route) in messages.into_iter().zip(routes) {
            results.push(self.store_message(message, &route)?);
        }
        Ok(Ok(results))
    }

    /// Finds the queues of all messages, before any of them is stored.
    pub fn route_all(&mut self, messages: &[PublishMessage]) -> Result<Vec<Route>, Refusal> {
        let looks_max = self.machine.looks_max();
        let mut looks = looks_max;
        let routes: Result<Vec<Route>, _> = messages.iter().map(|message| self.route(message, &mut looks)).collect();
        self.routed = self.routed.saturating_add(looks_max - looks);
        let routes = routes?;
        let copies = routes.iter().map(Route::len).sum();
        if copies > COPIES_MAX {
            return Err(Refusal::TooManyCopies { copies, limit: COPIES_MAX });
        }
        if copies > WIDE_COPIES_MAX && self.machine.has_retry_rules() && are_wide(&routes) {
            return Err(Refusal::TooManyCopies { copies, limit: WIDE_COPIES_MAX });
        }
        let (mut further, mut bytes) = (0, 0);
        for (message, route) in messages.iter().zip(&routes).filter(|(_, route)| route.len() > 1) {
            further += route.len() - 1;
            let keys = if self.keeps_keys_of(message) { message.further_keys() } else { &[] };
            bytes += (route.len() - 1) * (message.content.copy_bytes() + keys_bytes(keys));
        }
        if bytes > COPIED_BYTES_MAX && self.machine.has_turns() {
            return Err(Refusal::TooMuchCopying { bytes, limit: COPIED_BYTES_MAX });
        }
        self.copied += further * LOOKS_PER_FURTHER_COPY + bytes / BYTES_PER_LOOK;
        Ok(routes)
    }

    fn route(&self, message: &PublishMessage, looks: &mut usize) -> Result<Route, Refusal> {
        let route = match message.aim.as_deref() {
            None if message.exchange.is_empty() => self.queue_named(message, &message.routing_key)?,
            None => self.route_by(message, &[&message.routing_key], looks)?,
            Some(aim) if !aim.queue.is_empty() => self.queues_named(message, &[&aim.queue])?,
            Some(aim) => {
                let further = aim.further_keys.iter().map(String::as_str);
                let keys: Vec<&str> = std::iter::once(message.routing_key.as_str()).chain(further).collect();
                if message.exchange.is_empty() {
                    self.queues_named(message, &keys)?
                } else {
                    self.route_by(message, &keys, looks)?
                }
            }
        };
        if route.len() > TARGETS_MAX {
            return Err(Refusal::TooManyTargets { limit: TARGETS_MAX });
        }
        if route.len() == 0 && message.mandatory && !message.independent {
            let PublishMessage { exchange, routing_key, .. } = message;
            return Err(Refusal::Unroutable { exchange: exchange.clone(), routing_key: routing_key.clone() });
        }
        Ok(route)
    }

    fn route_by(&self, message: &PublishMessage, keys: &[&str], looks: &mut usize) -> Result<Route, Refusal> {
        if let Some(exchange) = self.machine.topology.declaration(&message.exchange) {
            if exchange.internal {
                return Err(Refusal::ExchangeIsInternal { exchange: message.exchange.clone() });
            }
            if exchange.routes_when_due
                && Due::of(message).is_after(self.now_ms())
                && let Some(queue_id) = self.machine.holding_queue(&message.exchange)
            {
                return Ok(Route::Held(queue_id));
            }
        }
        match self.machine.topology.route(&message.exchange, keys, (&message.content).into(), looks) {
            Err(Refusal::ExchangeNotFound { .. }) if message.independent => Ok(Route::Found(BTreeSet::new())),
            found => Ok(Route::Found(found?)),
        }
    }

    /// With the default exchange further keys are names of queues, and of no use again.
    fn keeps_keys_of(&self, message: &PublishMessage) -> bool {
        !message.exchange.is_empty() && self.machine.keeps_further_keys()
    }

    fn queues_named(&self, message: &PublishMessage, names: &[&str]) -> Result<Route, Refusal> {
        let mut found = BTreeSet::new();
        for name in names {
            found.extend(self.queue_named(message, name)?.queues());
        }
        Ok(Route::Found(found))
    }

    fn queue_named(&self, message: &PublishMessage, queue: &str) -> Result<Route, Refusal> {
        match self.machine.queue_names.get(queue) {
            Some(id) => Ok(Route::Named(*id)),
            None if message.independent => Ok(Route::Found(BTreeSet::new())),
            None => Err(Refusal::QueueNotFound { queue: queue.to_owned() }),
        }
    }

    fn store_message(&mut self, message: PublishMessage, route: &Route) -> Result<PublishResult, StoreError> {
        if let Route::Named(queue_id) = route
            && message.dedupe_id.is_empty()
        {
            return self.store_in_one(message, *queue_id);
        }
        let held = self.held_before(&message)?;
        let route = held.as_ref().unwrap_or(route);
        let mut known = Vec::new();
        let mut targets = Vec::new();
        for queue_id in route.queues() {
            match self.find_duplicate(queue_id, &message.dedupe_id)? {
                Some(sequence) => {
                    self.queue(queue_id).totals.deduplicated += 1;
                    self.note_move(queue_id);
                    known.push((queue_id, sequence));
                }
                None if !self.in_transaction && !self.has_dedupe_room(queue_id, &message.dedupe_id) => {
                    self.queue(queue_id).totals.refused += 1;
                    return Ok(self.rejected(queue_id));
                }
                None => targets.push(queue_id),
            }
        }
        let mut rejected = None;
        for queue_id in std::mem::take(&mut targets) {
            if self.make_room(queue_id, self.machine.size_of(&message.content), message.priority)? {
                targets.push(queue_id);
                continue;
            }
            let result = self.rejected(queue_id);
            if !message.independent {
                return Ok(result);
            }
            rejected = Some(result);
        }
        if targets.is_empty() && known.is_empty() {
            return Ok(rejected.unwrap_or(PublishResult::Unroutable));
        }
        let is_plain = matches!(route, Route::Named(_)) && known.is_empty();
        let stored = self.store_in(message, &targets, matches!(route, Route::Held(_)))?;
        if let Some(rejected) = rejected {
            return Ok(rejected);
        }
        if let (true, [(_, sequence)]) = (is_plain, stored.as_slice()) {
            return Ok(PublishResult::Stored { sequence: *sequence });
        }
        Ok(PublishResult::Routed(self.copies(stored, known)?))
    }

    /// Where a message's id is known if it is repeated when its time has come, and was held the first time.
    fn held_before(&self, message: &PublishMessage) -> Result<Option<Route>, StoreError> {
        let holds =
            || self.machine.topology.declaration(&message.exchange).is_some_and(|exchange| exchange.routes_when_due);
        if message.dedupe_id.is_empty() || !holds() {
            return Ok(None);
        }
        let Some(queue_id) = self.machine.holding_queue(&message.exchange) else { return Ok(None) };
        Ok(self.find_duplicate(queue_id, &message.dedupe_id)?.map(|_| Route::Held(queue_id)))
    }

    /// The usual case, with nothing to look up but the queue.
    fn store_in_one(&mut self, message: PublishMessage, queue_id: u64) -> Result<PublishResult, StoreError> {
        let body_bytes = message.content.body.len() as u64;
        if !self.make_room(queue_id, self.machine.size_of(&message.content), message.priority)? {
            return Ok(self.rejected(queue_id));
        }
        let sequence = self.store_draft(queue_id, draft_of(message, 0, body_bytes))?;
        Ok(PublishResult::Stored { sequence })
    }

    /// Stores a copy in each queue, and the body once. Queues and sequences, in order.
    fn store_in(
        &mut self,
        mut message: PublishMessage,
        targets: &[u64],
        passes_on: bool,
    ) -> Result<Vec<(u64, u64)>, StoreError> {
        let body_bytes = message.content.body.len() as u64;
        let shared_body = match targets.len() {
            0 | 1 => 0,
            copies => self.share_body(std::mem::take(&mut message.content.body), copies),
        };
        let further_keys = if self.keeps_keys_of(&message) { message.further_keys().to_vec() } else { Vec::new() };
        let draft = Draft { further_keys, passes_on, ..draft_of(message, shared_body, body_bytes) };
        let mut stored = Vec::with_capacity(targets.len());
        for queue_id in targets {
            // Before the message comes: it may be gone at once, and its id with it.
            self.remember_dedupe_id(*queue_id, &draft.dedupe_id, draft.dedupe)?;
            let sequence = self.store_draft(*queue_id, draft.clone())?;
            stored.push((*queue_id, sequence));
        }
        Ok(stored)
    }

    /// Stored ones and known ones, in the order of their queues' ids.
    fn copies(&self, stored: Vec<(u64, u64)>, known: Vec<(u64, u64)>) -> Result<Vec<RoutedCopy>, StoreError> {
        let stored = stored.into_iter().map(|(queue, sequence)| (queue, sequence, false));
        let known = known.into_iter().map(|(queue, sequence)| (queue, sequence, true));
        let all: BTreeSet<(u64, u64, bool)> = stored.chain(known).collect();
        all.into_iter()
            .map(|(queue, sequence, is_known)| {
                let first = if is_known { Some(self.first_state(Some(queue), sequence)?) } else { None };
                let queue = self.machine.queue_name(queue).unwrap_or_default().to_owned();
                Ok(RoutedCopy { queue, sequence, first })
            })
            .collect()
    }

    fn rejected(&mut self, queue_id: u64) -> PublishResult {
        self.note_move(queue_id);
        PublishResult::Rejected { queue: self.machine.queue_name(queue_id).unwrap_or_default().to_owned() }
    }

    /// Stores a message in a queue, whether or not there is room.
    pub fn store_draft(&mut self, queue_id: u64, draft: Draft) -> Result<u64, StoreError> {
        let now_ms = self.now_ms();
        self.machine.meta.last_sequence += 1;
        let sequence = self.machine.meta.last_sequence;
        self.note_move(queue_id);
        let queue = self.queue(queue_id);
        queue.totals.published += 1;
        let ready_at_ms = match draft.due {
            Due::Unset => now_ms.saturating_add(queue.settings.default_delay_ms),
            Due::After(delay_ms) => now_ms.saturating_add(delay_ms),
            Due::At(at_ms) => at_ms.max(now_ms),
        };
        let ttl_ms = earlier(draft.ttl_ms, queue.settings.message_ttl_ms);
        let priority = queue.clamped(draft.priority).into();
        let is_kept = self.machine.remembers_outcomes();
        let dedupe = if is_kept { draft.dedupe } else { DedupeKind::None };
        let mut message = MessageRecord {
            priority,
            content: in_memory_of_its_own(draft.content),
            published_at_ms: draft.published_at_ms.unwrap_or(now_ms),
            ready_at_ms,
            expires_at_ms: 0,
            exchange: draft.exchange,
            routing_key: draft.routing_key,
            group: draft.group,
            ttl_ms,
            expire_at_ms: draft.expire_at_ms,
            shared_body: draft.shared_body,
            deaths: draft.deaths,
            dedupe_id: if is_kept { draft.dedupe_id } else { String::new() },
            further_keys: draft.further_keys,
        };
        message.expires_at_ms = message.expiry_if_ready_at(ready_at_ms);
        let ticket = Ticket {
            priority: message.priority,
            delivery_count: 0,
            expires_at_ms: message.expires_at_ms,
            bytes: draft.body_bytes,
            moved: false,
            shared_body: message.shared_body,
            message_id: hash_of(&message.content.message_id),
            group: hash_of(&message.group),
            dedupe: dedupe.into(),
            given_back: 0,
            alone: false,
            bytes_beside: if is_kept { message.bytes_beside() } else { 0 },
            headers_bytes: self.machine.headers_bytes(&message.content),
            passes_on: draft.passes_on,
        };
        self.queue(queue_id).counts.bytes += ticket.size();
        let message = Arc::new(message);
        self.store.put(Table::Messages, &key::message(queue_id, sequence), Arc::clone(&message));
        if ticket.message_id != 0 {
            let row_key = key::message_id(queue_id, ticket.message_id, sequence);
            self.store.put(Table::MessageIds, &row_key, Bytes::new());
        }
        self.place(queue_id, key::Position { ready_at_ms, sequence }, ticket, message)?;
        Ok(sequence)
    }

    /// Gives a new message its first place.
    fn place(
        &mut self,
        queue_id: u64,
        position: key::Position,
        ticket: Ticket,
        message: Arc<MessageRecord>,
    ) -> Result<(), StoreError> {
        if ticket.is_expired(self.now_ms()) {
            self.queue(queue_id).totals.expired += 1;
            // There is no timer to be disarmed yet.
            let ticket = Ticket { expires_at_ms: 0, ..ticket };
            self.end(queue_id, position.sequence, &ticket, Ending::Died(DeathReason::Expired))
        } else if position.ready_at_ms > self.now_ms() {
            self.schedule(queue_id, position, ticket);
            Ok(())
        } else {
            self.arm_expiry(queue_id, position, ticket);
            // A shared body is not in the message: it is to be read.
            let whole = (message.shared_body == 0).then_some(message);
            self.admit(queue_id, position, ticket, whole)
        }
    }
}

impl MessageRecord {
    /// When it expires if it becomes ready at this time; 0: never.
    pub(crate) fn expiry_if_ready_at(&self, ready_at_ms: u64) -> u64 {
        let by_age = if self.ttl_ms == 0 { 0 } else { ready_at_ms.saturating_add(self.ttl_ms) };
        earlier(by_age, self.expire_at_ms)
    }

    /// What its row holds beside the body, in bytes; 0 if that is not much: see [`BYTES_BESIDE_MIN`].
    fn bytes_beside(&self) -> u64 {
        let texts = [&self.exchange, &self.routing_key, &self.group, &self.dedupe_id].map(String::len);
        let texts_bytes = texts.into_iter().sum::<usize>() + self.content.texts_bytes();
        // Nearly all messages are far below, and counting exactly takes longer than storing them.
        if self.content.headers.is_empty()
            && self.deaths.is_empty()
            && self.further_keys.is_empty()
            && texts_bytes < FEW_BYTES
        {
            return 0;
        }
        let bytes = record::encoded_len(self) - self.content.body.len();
        Some(bytes as u64).filter(|bytes| *bytes >= BYTES_BESIDE_MIN).unwrap_or_default()
    }
}

/// With so many bytes of text, and no headers, a message has less than [`BYTES_BESIDE_MIN`] beside its body.
const FEW_BYTES: usize = 512;

/// A body comes as a part of its log entry, which would be held by a single message of many that stays.
fn in_memory_of_its_own(content: Content) -> Content {
    Content { body: Bytes::copy_from_slice(&content.body), ..content }
}

fn hash_of(name: &str) -> u64 {
    if name.is_empty() { 0 } else { key::hash(name) }
}

fn draft_of(message: PublishMessage, shared_body: u64, body_bytes: u64) -> Draft {
    let is_named = message.exchange.is_empty();
    Draft {
        due: Due::of(&message),
        dedupe: DedupeKind::of(&message),
        content: message.content,
        body_bytes,
        shared_body,
        priority: message.priority,
        ttl_ms: message.ttl_ms,
        expire_at_ms: message.expire_at_ms,
        exchange: message.exchange,
        // With the default exchange it is the queue's name.
        routing_key: if is_named { String::new() } else { message.routing_key },
        group: message.group,
        deaths: Vec::new(),
        dedupe_id: message.dedupe_id,
        further_keys: Vec::new(),
        passes_on: false,
        published_at_ms: None,
    }
}
