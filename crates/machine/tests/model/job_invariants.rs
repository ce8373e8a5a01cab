//! Checks the guarantees of delivery limits and of replacement by ID, using only replies, effects and queries. The
//! reference model has no token buckets or round-robin order, because it would have to copy the implementation.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dwell_machine::{
    Ack, Applied, Browse, Command, ConflictOutcome, DeclareQueue, Delivery, Effect, Filter, Lease, Machine,
    MemoryStore, MessageState, MessageView, Publish, PublishMessage, PublishResult, QueueSettings, QueueView,
    RateLimit, Receive, Reply, UpdateQueue, limits::CONFLICTS_MAX,
};
use dwell_test_support::machine::STATES;
use proptest::prelude::*;

use crate::model::compare::{Checked, fault};
use crate::model::config;
use crate::model::replicas::{self, Invariants};
use crate::model::workload::{self, Clock, Limits, QUEUES, START_MS, Step};

/// The deliveries of a queue or a group. Times are on the monotonic clock.
#[derive(Debug, Default)]
struct RateLog {
    limit: Option<RateLimit>,
    /// The delivery times since the limit last changed.
    times_ms: Vec<u64>,
    last_ms: Option<u64>,
}

impl RateLog {
    fn set_limit(&mut self, limit: Option<RateLimit>) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.times_ms.clear();
        }
    }

    fn record(&mut self, now_ms: u64) -> Checked {
        self.times_ms.push(now_ms);
        self.last_ms = Some(now_ms);
        if let Some(limit) = self.limit
            && let Some(first_ms) = self.times_ms.iter().rev().nth((limit.count + limit.burst - 1) as usize)
        {
            prop_assert!(now_ms - first_ms >= limit.interval_ms, "rate limit exceeded: {self:?}");
        }
        Ok(())
    }

    /// Returns whether even an empty bucket would have a token by now. The sustained rate may be 2 % below the limit.
    fn must_have_token(&self, now_ms: u64) -> bool {
        self.limit
            .zip(self.last_ms)
            .is_none_or(|(limit, last_ms)| (now_ms - last_ms) * u64::from(limit.count) * 100 > limit.interval_ms * 102)
    }
}

/// The observed state of one queue.
#[derive(Default)]
struct QueueMonitor {
    messages: Vec<MessageView>,
    last_token: u64,
    rate: RateLog,
    group_rates: BTreeMap<String, RateLog>,
    /// The messages that were delivered while groups were ordered. They can occupy their group between attempts.
    ordered: BTreeSet<u64>,
    /// The messages that were stored by a publish with `on_conflict`.
    replacements: BTreeSet<u64>,
    /// The messages that have been retained dead letters. A replacement does not remove them.
    retained: BTreeSet<u64>,
    /// Whether a receive request found nothing and has not been woken since.
    has_blocked_receiver: bool,
}

impl QueueMonitor {
    fn observe(&mut self, queue: &QueueView, messages: Vec<MessageView>, applied: &Applied, now_ms: u64) -> Checked {
        let mut deliveries = Vec::new();
        match &applied.replies[0] {
            Reply::Received { queue: id, deliveries: received } if *id == queue.id => {
                self.has_blocked_receiver |= received.is_empty();
                deliveries.extend(received);
            }
            // A publish examines only a limited number of conflicts.
            Reply::Published { results, duplicate: false } if self.messages.len() < CONFLICTS_MAX / 2 => {
                self.replacements.extend(results.iter().filter_map(|result| replacement(result, &queue.name)));
            }
            _ => {}
        }
        for effect in &applied.effects {
            match effect {
                Effect::Deliver { delivery, .. } if delivery.queue == queue.id => deliveries.push(delivery),
                Effect::Wake { queue: id } if *id == queue.id => self.has_blocked_receiver = false,
                _ => {}
            }
        }
        self.retained.extend(messages.iter().filter(|it| it.state == MessageState::Retained).map(|it| it.sequence));
        self.messages = messages;
        self.rate.set_limit(queue.settings.rate_limit);
        self.group_rates.values_mut().for_each(|rate| rate.set_limit(queue.settings.group_rate_limit));
        // An existing lease is sent again when its consumer reconnects.
        deliveries.retain(|delivery| delivery.token > self.last_token);
        deliveries.into_iter().try_for_each(|delivery| self.check_delivery(queue, delivery, now_ms))
    }

    fn check_delivery(&mut self, queue: &QueueView, delivery: &Delivery, now_ms: u64) -> Checked {
        let (settings, sequence) = (&queue.settings, delivery.sequence);
        self.last_token = delivery.token;
        self.rate.record(now_ms)?;
        prop_assert!(!(1..queue.counts.leased).contains(&settings.concurrency_max.into()), "too many leases");
        let message = self.messages.iter().find(|it| it.sequence == sequence).expect("a leased message should exist");
        if !message.record.group.is_empty() {
            let rate = self.group_rates.entry(message.record.group.clone()).or_default();
            rate.set_limit(settings.group_rate_limit);
            rate.record(now_ms)?;
            let others = self.rest_of_group(message).filter(|it| it.state == MessageState::Leased).count();
            prop_assert!(others < settings.group_concurrency_max.max(1) as usize, "too many leases in a group");
            self.ordered.extend((settings.group_concurrency_max <= 1).then_some(sequence));
        }
        // An older message that no longer exists cannot run at the same time or later.
        if self.replacements.contains(&sequence) {
            let older = self.older_versions(message).find(|it| !self.retained.contains(&it.sequence));
            prop_assert!(older.is_none(), "replacement {sequence} was delivered despite {older:?}");
        }
        Ok(())
    }

    fn rest_of_group(&self, message: &MessageView) -> impl Iterator<Item = &MessageView> {
        let group = &message.record.group;
        self.messages
            .iter()
            .filter(move |it| it.sequence != message.sequence && !group.is_empty() && it.record.group == *group)
    }

    fn older_versions(&self, message: &MessageView) -> impl Iterator<Item = &MessageView> {
        let id = &message.record.content.message_id;
        self.messages
            .iter()
            .filter(move |it| it.sequence < message.sequence && !id.is_empty() && it.record.content.message_id == *id)
    }

    /// Returns a ready message that no rule can hold back.
    fn deliverable(&self, queue: &QueueView, now_ms: u64) -> Option<&MessageView> {
        let settings = &queue.settings;
        let is_busy = (1..=queue.counts.leased).contains(&settings.concurrency_max.into());
        if settings.paused || is_busy || !self.rate.must_have_token(now_ms) {
            return None;
        }
        let has_slot = |it: &&MessageView| it.state == MessageState::Leased || self.ordered.contains(&it.sequence);
        self.messages.iter().find(|message| {
            message.state == MessageState::Ready
                && self.older_versions(message).all(|it| it.state != MessageState::Leased)
                && self.rest_of_group(message).filter(has_slot).count() < settings.group_concurrency_max.max(1) as usize
                && self.group_rates.get(&message.record.group).is_none_or(|rate| rate.must_have_token(now_ms))
        })
    }

    /// Checks on a copy of the store that no message is stranded. No timer may be due.
    fn check_progress(&self, queue: &QueueView, store: &MemoryStore, now_ms: u64) -> Checked {
        let mut store = store.clone();
        let mut machine = Machine::open(&store).map_err(fault)?;
        let mut probe = |command| machine.apply(&mut store, machine.now_ms(), vec![command]).map_err(fault);
        // Aging can move a message past a suspected poison message without any timer.
        if queue.settings.aging_ms == 0 {
            // An empty update only triggers dispatch.
            let update = UpdateQueue { queue: queue.name.clone(), ..UpdateQueue::default() };
            let effects = probe(Command::UpdateQueue(update))?.effects;
            let missed = effects.iter().find(|effect| matches!(effect, Effect::Deliver { .. }));
            prop_assert!(missed.is_none(), "a consumer was left waiting for {missed:?}");
        }
        match &probe(receive_one(&queue.name))?.replies[0] {
            Reply::Received { deliveries, .. } if deliveries.is_empty() => {
                prop_assert_eq!(self.deliverable(queue, now_ms), None, "stranded in {:?}", queue);
            }
            Reply::Received { .. } => prop_assert!(!self.has_blocked_receiver, "no wakeup for {queue:?}"),
            _ => {}
        }
        Ok(())
    }
}

/// Returns the sequence number of the message that a publish with `on_conflict` stored in a queue.
fn replacement(result: &PublishResult, queue: &str) -> Option<u64> {
    let PublishResult::Routed(copies) = result else { return None };
    let copy = copies.iter().find(|copy| copy.queue == queue)?;
    (!matches!(copy.conflict?.outcome(), ConflictOutcome::Kept | ConflictOutcome::Rescheduled)).then_some(copy.sequence)
}

fn receive_one(queue: &str) -> Command {
    Command::Receive(Receive { queue: queue.into(), messages_max: 1, ..Receive::default() })
}

fn browse_all(machine: &Machine, store: &MemoryStore, queue: &str) -> Result<Vec<MessageView>, TestCaseError> {
    let mut messages = Vec::new();
    for state in STATES {
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let filter = Filter::default();
            let browse = Browse { queue: queue.into(), state, filter, cursor, limit: 10, with_bodies: false };
            let page = machine.browse(store, &browse).map_err(fault)??;
            messages.extend(page.messages);
            next = page.next;
        }
    }
    Ok(messages)
}

/// Observes a workload that has one command per log entry.
#[derive(Default)]
struct Monitor {
    /// The difference between the monotonic clock and cluster time.
    set_back_ms: u64,
    queues: BTreeMap<u64, QueueMonitor>,
}

impl Invariants for Monitor {
    fn check_entry(&mut self, machine: &Machine, store: &MemoryStore, applied: &Applied) -> Checked {
        if let Reply::ClusterTimeSet(set) = &applied.replies[0] {
            self.set_back_ms += set.before_ms - set.after_ms;
        }
        let now_ms = machine.now_ms() + self.set_back_ms;
        let is_idle = machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > machine.now_ms());
        for queue in QUEUES.into_iter().filter_map(|name| machine.queue(name)) {
            let monitor = self.queues.entry(queue.id).or_default();
            monitor.observe(&queue, browse_all(machine, store, &queue.name)?, applied, now_ms)?;
            if is_idle && queue.counts.ready > 0 {
                monitor.check_progress(&queue, store, now_ms)?;
            }
        }
        Ok(())
    }

    fn check_queue(&self, queue: &QueueView) -> Checked {
        // A trim that needs several batches continues a millisecond later, which `replicas` waits for.
        if let Some(history) = queue.settings.history.filter(|it| it.disabled || it.bytes_max > 0) {
            prop_assert!(queue.history_bytes <= history.bytes_max, "history too large in {queue:?}");
        }
        Ok(())
    }
}

fn one_command_per_entry(step: Step) -> Vec<Step> {
    let Step::Entry { clock, ops } = step else { return vec![step] };
    let clocks = std::iter::once(clock).chain(std::iter::repeat(Clock::Forward(0)));
    clocks.zip(ops).map(|(clock, op)| Step::Entry { clock, ops: vec![op] }).collect()
}

/// Publishes a backlog to a round-robin queue, and returns its groups in delivery order. Each element of `backlog` is a
/// message's group and the duration of one delivery.
fn drain_round_robin(backlog: &[(u8, u64)], group_concurrency_max: u32) -> Result<Vec<u8>, TestCaseError> {
    let (mut store, queue) = (MemoryStore::default(), QUEUES[0]);
    let mut machine = Machine::open(&store).map_err(fault)?;
    let mut apply =
        |after_ms: u64, command| machine.apply(&mut store, machine.now_ms() + after_ms, vec![command]).map_err(fault);
    let settings = QueueSettings { round_robin: true, group_concurrency_max, ..QueueSettings::default() };
    apply(START_MS, Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..DeclareQueue::default() }))?;
    let message =
        |group: u8| PublishMessage { routing_key: queue.into(), group: group.to_string(), ..Default::default() };
    apply(0, Command::Publish(Publish { messages: backlog.iter().map(|it| message(it.0)).collect(), producer: None }))?;
    let mut served = Vec::new();
    for (_, duration_ms) in backlog {
        let Reply::Received { deliveries, .. } = apply(0, receive_one(queue))?.replies.remove(0) else {
            return Err(TestCaseError::fail("the receive request was refused"));
        };
        let Delivery { sequence, token, .. } = deliveries[0];
        served.push(backlog[sequence as usize - 1].0);
        apply(*duration_ms, Command::Ack(Ack { queue: queue.into(), leases: vec![Lease { sequence, token }] }))?;
    }
    Ok(served)
}

proptest! {
    #![proptest_config(config(2))]

    #[test]
    fn limits_hold_and_no_message_is_stranded(steps in workload::jobs(Limits::All)) {
        let steps: Vec<Step> = steps.into_iter().flat_map(one_command_per_entry).collect();
        replicas::run(&steps, Monitor::default())?;
    }

    #[test]
    fn round_robin_serves_a_group_at_most_twice_while_another_waits(
        backlog in prop::collection::vec((prop_oneof![Just(0), 0_u8..5], prop_oneof![Just(0), 0_u64..4]), 1..80),
        group_concurrency_max in 0_u32..4,
    ) {
        let served = drain_round_robin(&backlog, group_concurrency_max)?;
        for (index, group) in served.iter().enumerate() {
            let meanwhile = served[..index].iter().rev().take_while(|other| *other != group);
            let turns = |other| meanwhile.clone().filter(|it| *it == other).count();
            prop_assert!(meanwhile.clone().all(|other| turns(other) <= 2), "turn {index} is late in {served:?}");
        }
    }
}
