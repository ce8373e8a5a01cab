//! A state machine whose replies and listings are recorded.

use std::collections::BTreeMap;

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::machine::{STATES, page};

use super::scenario::{A, B, DEAD, EXCHANGE, HOLDING, Job, Name, plain_settings};
use super::trace::{Declared, Event, Message, Step, Submitted, Trace};

const TICKS_MAX: usize = 1000;

/// A handler that has received a message. It keeps running if it loses its lease.
#[derive(Clone, Copy)]
pub struct Handler {
    pub queue: Name,
    pub copy: u64,
    pub lease: Lease,
}

pub struct Broker {
    pub machine: Machine,
    pub store: MemoryStore,
    pub now_ms: u64,
    /// Whether the timer service has stopped.
    pub is_stalled: bool,
    pub declared: Declared,
    pub handlers: Vec<Handler>,
    /// The copies whose handlers never finish.
    pub stuck: Vec<u64>,
    pub trace: Trace,
    /// The leases that have been granted since the last step.
    granted: Vec<Lease>,
    /// The copy of every sequence number that has been listed.
    copies: BTreeMap<u64, u64>,
}

impl Broker {
    pub fn new() -> Broker {
        let store = MemoryStore::default();
        let mut broker = Broker {
            machine: Machine::open(&store).unwrap(),
            store,
            now_ms: 1000,
            is_stalled: false,
            declared: Declared::default(),
            handlers: Vec::new(),
            stuck: Vec::new(),
            trace: Trace::default(),
            granted: Vec::new(),
            copies: BTreeMap::new(),
        };
        let kind = ExchangeKind::Fanout.into();
        let exchange = DeclareExchange { exchange: EXCHANGE.into(), kind, routes_when_due: true, ..Default::default() };
        broker.apply(Command::DeclareExchange(exchange));
        let fields = vec!["dedupe_window_ms".into()];
        broker.apply(Command::UpdateQueue(UpdateQueue { queue: HOLDING.into(), settings: plain_settings(), fields }));
        broker.record(Event::Other("start".into()));
        broker
    }

    /// Applies a command. The caller must [record](Self::record) what it was told.
    pub fn apply(&mut self, command: Command) -> Reply {
        let mut applied = self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap();
        let reply = applied.replies.remove(0);
        let received = if let Reply::Received { deliveries, .. } = &reply { &deliveries[..] } else { &[] };
        let pushed = applied.effects.iter().filter_map(|effect| match effect {
            Effect::Deliver { delivery, .. } => Some(delivery),
            _ => None,
        });
        self.granted.extend(received.iter().chain(pushed).map(|it| Lease { sequence: it.sequence, token: it.token }));
        reply
    }

    pub fn is_settled(&self) -> bool {
        self.machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > self.now_ms)
    }

    /// Runs the ticks that are due, and adds a step to the trace.
    pub fn record(&mut self, event: Event) {
        let sent_ms = self.now_ms;
        let mut ticks = 0;
        while !self.is_stalled && !self.is_settled() || self.machine.has_deferred_routing() {
            self.now_ms += u64::from(self.is_settled());
            self.apply(Command::Release(Release::default()));
            ticks += 1;
            assert!(ticks < TICKS_MAX, "the timer service is spinning at {}", self.now_ms);
        }
        let messages = self.browse();
        let mut deliveries = Vec::new();
        for lease in self.granted.drain(..) {
            let message = messages.iter().find(|it| it.sequence == lease.sequence);
            let message = message.expect("a delivered message should exist");
            self.handlers.push(Handler { queue: message.queue, copy: message.copy, lease });
            deliveries.push(message.clone());
        }
        self.trace.steps.push(Step {
            index: self.trace.steps.len(),
            sent_ms,
            now_ms: self.now_ms,
            event,
            declared: self.declared.clone(),
            messages,
            deliveries,
            running: self.handlers.iter().map(|it| it.copy).chain(self.stuck.iter().copied()).collect(),
            is_settled: self.is_settled(),
        });
    }

    pub fn last(&self) -> &Step {
        self.trace.steps.last().unwrap()
    }

    fn browse(&mut self) -> Vec<Message> {
        let mut listed: Vec<(Name, MessageView, Vec<Name>)> = Vec::new();
        for queue in [HOLDING, A, B, DEAD] {
            for view in STATES.into_iter().flat_map(|state| self.list(queue, state)) {
                match listed.iter_mut().find(|it| it.1.sequence == view.sequence) {
                    Some((_, _, destinations)) => destinations.push(queue),
                    None => listed.push((queue, view, Vec::new())),
                }
            }
        }
        let mut messages = Vec::new();
        for (queue, view, destinations) in listed {
            let MessageView { sequence, state, due_at_ms: due_ms, expires_at_ms: expires_ms, record, .. } = view;
            let job = self.job_of(&record.content);
            let is_rejected = record.deaths.first().is_some_and(|it| {
                matches!(it.reason(), DeathReason::Rejected | DeathReason::Exhausted) && !it.moved && it.queue != queue
            });
            let was_only_delayed = record.moved_from.as_ref().is_some_and(|from| from.was_only_delayed);
            let parent = record.moved_from.and_then(|from| self.copies.get(&from.sequence).copied());
            let copy = *self.copies.entry(sequence).or_insert(parent.unwrap_or(sequence));
            messages.push(Message {
                job,
                copy,
                queue,
                sequence,
                state,
                due_ms,
                expires_ms,
                is_rejected,
                was_only_delayed,
                destinations,
            });
        }
        messages
    }

    fn list(&self, queue: Name, state: MessageState) -> Vec<MessageView> {
        let mut views = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let browse = Browse { with_bodies: false, ..page(queue, state, &cursor, 1000) };
            let Ok(page) = self.machine.browse(&self.store, &browse).unwrap() else { break };
            views.extend(page.messages);
            next = page.next;
        }
        views
    }

    /// Returns the index of a message's job. A firing becomes a job when it is first seen.
    fn job_of(&mut self, content: &Content) -> usize {
        let Some(due_ms) = content.headers.get("dwell-schedule-due-ms") else {
            return content.correlation_id.parse().unwrap();
        };
        let at_ms = due_ms.parse().unwrap();
        let jobs = &mut self.trace.jobs;
        jobs.iter().position(|it| it.is_firing && it.at_ms == at_ms).unwrap_or_else(|| {
            jobs.push(Submitted { job: Job { queue: A, ..Job::default() }, at_ms, is_firing: true });
            jobs.len() - 1
        })
    }
}
