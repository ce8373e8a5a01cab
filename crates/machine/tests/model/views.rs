//! Compares the state machine's query results with those of the reference model.

use std::sync::Arc;

use bytes::Bytes;
use dwell_machine::{
    Binding, Browse, Content, DeclareExchange, ExclusiveOwner, Filter, FiringRecord, HistoryEvent, HistorySubject,
    MessageRecord, MessageState, MessageView, MutationOutcome, PublishMessage, Table, holding_queue,
    limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, SCHEDULE_KEPT_MS},
    read_message,
};
use dwell_test_support::machine::STATES;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::model::compare::{Checked, Pair, fault, plain};
use crate::model::reference::{Message, Place, Queue};
use crate::model::schedules::next_after;
use crate::model::workload::{EXCHANGES, MESSAGE_IDS, QUEUES, SCHEDULES};

const HORIZONS_MS: [u64; 5] = [0, 1, 50, 120, 1_000_000];
/// The browse page size, kept small to exercise pagination.
const PAGE: usize = 2;
/// The maximum number of pages to browse, as a guard against infinite loops.
const PAGES_MAX: usize = 10_000;

impl Pair {
    pub fn compare_views(&self) -> Checked {
        prop_assert_eq!(self.machine.now_ms(), self.reference.now_ms, "cluster time");
        for name in QUEUES {
            self.compare_queue(name)?;
        }
        for exchange in EXCHANGES {
            self.compare_queue(&holding_queue(exchange))?;
        }
        self.compare_listing()?;
        self.compare_exchanges()?;
        self.compare_schedules()?;
        if let Some(due_ms) = self.reference.next_due_ms() {
            let wake_ms = self.machine.next_wake_ms();
            prop_assert!(
                wake_ms.is_some_and(|wake_ms| wake_ms <= due_ms),
                "a timer is due at {due_ms}, but the machine's next wakeup is {wake_ms:?}"
            );
        }
        for (sequence, message) in &self.reference.messages {
            let stored = read_message(&self.store, message.queue, *sequence)
                .map_err(fault)?
                .map(Arc::unwrap_or_clone)
                .map(plain);
            prop_assert_eq!(stored.as_ref(), Some(&message.record), "stored message {}", sequence);
            let name = &self.reference.queue(message.queue).name;
            let view = self.machine.message(&self.store, name, *sequence).map_err(fault)?;
            let view = view.map(|view| MessageView { record: plain(view.record), last_failure: None, ..view });
            prop_assert_eq!(view, Some(self.expected_view(*sequence)), "view of message {}", sequence);
        }
        Ok(())
    }

    /// Checks that a queue shows exactly the held messages of which it is a destination.
    fn compare_held(&self, queue: &Queue) -> Checked {
        for (&sequence, message) in self.reference.messages.iter().filter(|(_, message)| message.routes_due) {
            let view = self.machine.message(&self.store, &queue.name, sequence).map_err(fault)?;
            let expected = self.reference.shows(queue.id, message).then_some(message.due_at_ms);
            prop_assert_eq!(view.map(|view| view.due_at_ms), expected, "held message {} in {}", sequence, queue.name);
        }
        Ok(())
    }

    fn is_held(&self, queue: &Queue, view: &MessageView) -> bool {
        self.reference.messages.get(&view.sequence).is_some_and(|it| it.routes_due && it.queue != queue.id)
    }

    fn compare_queue(&self, name: &str) -> Checked {
        let view = self.machine.queue(name);
        let expected = self.reference.queues.iter().find(|queue| queue.name == name);
        prop_assert_eq!(view.is_some(), expected.is_some(), "existence of queue {}", name);
        let (Some(view), Some(expected)) = (view, expected) else { return Ok(()) };
        prop_assert_eq!(view.id, expected.id, "ID of {}", name);
        prop_assert_eq!(&view.name[..], name);
        prop_assert_eq!(view.kind, expected.kind, "kind of {}", name);
        prop_assert_eq!(&view.settings, &expected.settings, "settings of {}", name);
        prop_assert_eq!(view.created_at_ms, expected.created_at_ms, "creation time of {}", name);
        prop_assert_eq!(self.machine.queue_name(view.id), Some(name));
        prop_assert_eq!(view.counts, self.reference.counts(expected.id), "counts of {}", name);
        prop_assert_eq!(view.totals, expected.totals, "totals of {}", name);
        prop_assert_eq!(view.consumers, self.reference.active_consumer_count(expected.id), "consumers of {}", name);
        let is_away = self
            .reference
            .exclusive_owner(expected.id)
            .map(|(_, exclusive_owner)| exclusive_owner.session_deadline_ms.is_some());
        prop_assert_eq!(
            view.exclusive_owner.map(|exclusive_owner| exclusive_owner == ExclusiveOwner::Detached),
            is_away,
            "exclusive owner of {}",
            name
        );
        prop_assert_eq!(&view.declared_with, &expected.declared_with, "`declared_with` of {}", name);
        self.compare_held(expected)?;
        self.compare_forecast(expected)?;
        self.compare_history(expected)?;
        for filter in self.filters() {
            for state in STATES {
                self.compare_browse(expected, state, &filter)?;
            }
        }
        MESSAGE_IDS[1..].iter().try_for_each(|message_id| self.compare_messages_by_id(expected, message_id))
    }

    /// Returns one filter that matches every message and several selective ones.
    fn filters(&self) -> [Filter; 4] {
        let now_ms = self.reference.now_ms;
        [
            Filter::default(),
            Filter { headers: [("kind".to_owned(), "1".to_owned())].into(), ..Filter::default() },
            Filter { due_from_ms: now_ms.saturating_sub(20), due_before_ms: now_ms + 50, ..Filter::default() },
            Filter { priority_min: 1, priority_max: Some(1), ..Filter::default() },
        ]
    }

    fn compare_messages_by_id(&self, queue: &Queue, message_id: &str) -> Checked {
        let of_queue = self.reference.messages.iter().filter(|(_, message)| message.queue == queue.id);
        let with_id = of_queue.filter(|(_, message)| message.record.content.message_id == message_id);
        let expected: Vec<MessageView> = with_id.map(|(sequence, _)| self.expected_view(*sequence)).collect();
        let found = self.machine.messages_by_id(&self.store, &queue.name, message_id, 0).map_err(fault)?;
        let Some(found) = found else { return Err(TestCaseError::fail("no queue")) };
        let shown = found.messages.into_iter().filter(|view| !self.is_held(queue, view)).map(|view| MessageView {
            record: plain(view.record),
            last_failure: None,
            ..view
        });
        let shown: Vec<MessageView> = shown.collect();
        prop_assert_eq!(shown.len() == expected.len(), !found.has_more, "`has_more` for message ID {}", message_id);
        prop_assert_eq!(&shown[..], &expected[..shown.len()], "messages of {} with ID {}", queue.name, message_id);
        let Some(last) = shown.last() else { return Ok(()) };
        let rest = self.machine.messages_by_id(&self.store, &queue.name, message_id, last.sequence).map_err(fault)?;
        let rest = rest.map_or(0, |rest| rest.messages.iter().filter(|view| !self.is_held(queue, view)).count());
        prop_assert_eq!(rest > 0, found.has_more, "messages with ID {} after the first page", message_id);
        Ok(())
    }

    /// Checks that the stored history has exactly the newest events, and admits to any that are missing.
    fn compare_history(&self, queue: &Queue) -> Checked {
        for (id, expected) in &queue.history {
            let page = self.machine.history(&self.store, &queue.name, HistorySubject::MessageId(id), None);
            let Some(page) = page.map_err(fault)? else { return Err(TestCaseError::fail("no history")) };
            let (missing, newest) = expected.split_at(expected.len().saturating_sub(page.events.len()));
            let events = page.events.into_iter().rev().map(|event| HistoryEvent {
                message_id_hash: 0,
                message_id: String::new(),
                ..event
            });
            // Only the order of one message's events is specified.
            let [events, newest] = [events.collect(), newest.to_vec()].map(|mut events: Vec<HistoryEvent>| {
                events.sort_by_key(|event| event.sequence);
                events
            });
            prop_assert_eq!(events, newest, "history of {} in {}", id, queue.name);
            let is_old = |event: &HistoryEvent| event.at_ms <= page.since_ms || self.reference.time_changes > 0;
            let is_admitted = page.next.is_some() || missing.iter().all(|event| !page.complete && is_old(event));
            prop_assert!(is_admitted, "events of {} are missing in {}: {:?}", id, queue.name, missing);
        }
        Ok(())
    }

    fn compare_forecast(&self, queue: &Queue) -> Checked {
        let now_ms = self.reference.now_ms;
        let forecast = self.machine.forecast(&self.store, &queue.name, now_ms, &HORIZONS_MS).map_err(fault)?;
        let Some(forecast) = forecast else { return Err(TestCaseError::fail("no forecast")) };
        prop_assert_eq!(forecast.counts, self.reference.counts(queue.id), "counts in the forecast of {}", queue.name);
        let due = forecast.due.iter().map(|due| (due.horizon_ms, due.messages, due.exact || due.horizon_ms >= 1000));
        let scheduled =
            |message: &&Message| message.place == Place::Scheduled && self.reference.shows(queue.id, message);
        let opens_at_ms = queue.settings.paused_until_ms;
        let before = |due_ms: u64| {
            let scheduled = self.reference.messages.values().filter(scheduled);
            scheduled.filter(|message| message.due_at_ms.max(opens_at_ms) <= due_ms).count() as u64
        };
        let expected = HORIZONS_MS.iter().map(|&horizon_ms| (horizon_ms, before(now_ms + horizon_ms), true));
        prop_assert_eq!(due.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "forecast of {}", queue.name);
        for due in &forecast.due {
            let until_ms = now_ms + due.horizon_ms;
            let expected = if until_ms < opens_at_ms { 0 } else { self.firings_within(queue, until_ms) };
            // The forecast counts only a few thousand firings exactly, and estimates the rest.
            let may_differ = if due.horizon_ms < 1000 { 0 } else { expected / 50 + 5 };
            let differs = due.firings.abs_diff(expected) > may_differ;
            prop_assert!(!differs, "forecast of {}: got {:?}, expected {} firings", queue.name, due, expected);
        }
        Ok(())
    }

    /// Counts the schedule firings that will make a message ready in `queue` by `until_ms`.
    fn firings_within(&self, queue: &Queue, until_ms: u64) -> u64 {
        let reaches = |message: &PublishMessage| {
            // Clear the delay so that routing returns the final destination, not the exchange's internal queue for
            // delayed messages.
            let routes = self.reference.routes(&[PublishMessage { delay_ms: 0, due_at_ms: 0, ..message.clone() }]);
            routes.is_ok_and(|routes| routes[0].contains(&queue.id))
        };
        let going = self.reference.schedules.values().filter(|schedule| reaches(&schedule.definition.message));
        going
            .map(|schedule| {
                let message = &schedule.definition.message;
                let delay_ms = match (message.delay_ms, message.due_at_ms) {
                    (0, 0) if !message.immediate => queue.settings.default_delay_ms,
                    (delay_ms, 0) => delay_ms,
                    _ => 0,
                };
                let fires = |due_ms: &u64| (due_ms + delay_ms).max(message.due_at_ms) <= until_ms;
                let firings = schedule.firings_until(self.reference.now_ms, until_ms);
                firings.into_iter().filter(fires).take(schedule.firings_left()).count() as u64
            })
            .sum()
    }

    fn compare_browse(&self, queue: &Queue, state: MessageState, filter: &Filter) -> Checked {
        let mut sequences = Vec::new();
        let mut browse = Browse {
            queue: queue.name.clone(),
            state,
            filter: filter.clone(),
            cursor: Bytes::new(),
            limit: PAGE,
            with_bodies: true,
        };
        // Request message bodies on every other page.
        for number in 0..PAGES_MAX {
            browse.with_bodies = number % 2 == 0;
            let page = self.machine.browse(&self.store, &browse);
            let page = page.map_err(fault)?.map_err(|refusal| TestCaseError::fail(refusal.to_string()))?;
            prop_assert!(page.messages.len() <= PAGE, "page {} is too long", number);
            sequences.extend(page.messages.iter().map(|view| view.sequence));
            for view in page.messages.into_iter().filter(|view| !self.is_held(queue, view)) {
                let mut expected = match self.reference.messages.contains_key(&view.sequence) {
                    true => self.expected_view(view.sequence),
                    false => return Err(TestCaseError::fail(format!("message {} is gone", view.sequence))),
                };
                if !browse.with_bodies {
                    let content = Content { body: Bytes::new(), ..expected.record.content };
                    expected.record = MessageRecord { content, ..expected.record };
                }
                let view = MessageView { record: plain(view.record), last_failure: None, ..view };
                prop_assert_eq!(&view, &expected, "message in page {} of {}", number, queue.name);
            }
            match page.next {
                Some(next) => browse.cursor = next,
                None => break,
            }
        }
        let in_state = Filter {
            scheduled: state == MessageState::Scheduled,
            ready: state == MessageState::Ready,
            leased: state == MessageState::Leased,
            retained: state == MessageState::Retained,
            failed: state == MessageState::Failed,
            ..filter.clone()
        };
        let expected = self.reference.listed(queue.id, &in_state);
        prop_assert_eq!(sequences, expected, "{:?} messages of {}", state, queue.name);
        Ok(())
    }

    fn expected_view(&self, sequence: u64) -> MessageView {
        let message = &self.reference.messages[&sequence];
        let (consumer, lease_deadline_ms) = match message.place {
            Place::Leased { consumer, deadline_ms, .. } => (consumer, deadline_ms),
            Place::Scheduled | Place::Ready | Place::Retained(_) | Place::Failed { .. } => (0, 0),
        };
        let consumer = self.reference.consumers.get(&consumer);
        let mut record = message.record.clone();
        record.rank_offset = sequence.wrapping_sub(message.rank);
        if let Place::Retained(Some(reason)) | Place::Failed { reason, .. } = message.place {
            let queue = &self.reference.queue(message.queue).name;
            let death = dwell_machine::Death {
                queue: queue.clone(),
                reason: reason.into(),
                exchange: record.exchange.clone(),
                routing_key: record.routing_key_in(queue).to_owned(),
                count: 1,
                first_at_ms: message.due_at_ms,
                last_at_ms: message.due_at_ms,
                error: message.error.clone(),
                ..Default::default()
            };
            record.deaths.insert(0, death);
        }
        MessageView {
            sequence,
            state: state_of(message),
            last_failure: None,
            record,
            body_bytes: message.record.content.body.len() as u64,
            delivery_count: message.delivery_count,
            due_at_ms: message.due_at_ms,
            expires_at_ms: message.expires_at_ms,
            lease_deadline_ms,
            consumer_id: consumer.map(|consumer| consumer.consumer_id.clone()).unwrap_or_default(),
        }
    }

    /// Checks pagination and prefix filtering when listing queues.
    fn compare_listing(&self) -> Checked {
        let names = |prefix: &str, after: Option<&str>, limit| -> Vec<String> {
            self.machine.queues(prefix, after, limit).iter().map(|view| view.name.to_string()).collect()
        };
        let mut expected: Vec<String> = self.reference.queues.iter().map(|queue| queue.name.clone()).collect();
        expected.sort();
        let mut listed = names("", None, 2);
        if let [_, last] = listed.as_slice() {
            let rest = names("", Some(last), 9);
            listed.extend(rest);
        }
        prop_assert_eq!(&listed, &expected, "queues in pages");
        expected.retain(|name| name.starts_with('b'));
        prop_assert_eq!(&names("b", None, 9), &expected, "queues with a prefix");
        Ok(())
    }

    fn compare_exchanges(&self) -> Checked {
        let there = self.machine.exchanges("", None, 9);
        let names: Vec<String> = there.iter().map(|view| view.name.clone()).collect();
        let expected: Vec<String> = self.reference.exchanges.keys().cloned().collect();
        prop_assert_eq!(names, expected, "exchanges");
        for view in there {
            let bindings = self.reference.bindings.values().filter(|binding| binding.exchange == view.name).count();
            prop_assert_eq!(view.bindings, bindings as u64, "bindings of {}", view.name);
            let declared = DeclareExchange {
                exchange: view.name.clone(),
                kind: view.kind.into(),
                alternate: view.alternate,
                auto_delete: view.auto_delete,
                internal: view.internal,
                routes_when_due: view.routes_when_due,
                declared_with: view.declared_with,
                ..Default::default()
            };
            prop_assert_eq!(&declared, &self.reference.exchanges[&view.name], "exchange");
        }
        let all: Vec<(u64, Binding)> = self.reference.bindings.iter().map(|(id, at)| (*id, at.clone())).collect();
        let bindings = |exchange| {
            let found = self.machine.bindings(exchange, 0)?;
            Some(found.map(|(id, binding)| (id, binding.clone())).collect::<Vec<_>>())
        };
        prop_assert_eq!(bindings(None), Some(all.clone()), "bindings");
        for exchange in EXCHANGES {
            let of_exchange = all.iter().filter(|(_, binding)| binding.exchange == exchange).cloned().collect();
            let is_there = self.reference.exchanges.contains_key(exchange);
            let expected: Option<Vec<(u64, Binding)>> = is_there.then_some(of_exchange);
            prop_assert_eq!(bindings(Some(exchange)), expected, "bindings of {}", exchange);
        }
        Ok(())
    }

    fn compare_schedules(&self) -> Checked {
        for name in SCHEDULES {
            let view = self.machine.schedule(name, 3);
            let expected = self.reference.schedules.get(name);
            prop_assert_eq!(view.is_some(), expected.is_some(), "existence of schedule {}", name);
            let (Some(view), Some(expected)) = (view, expected) else { continue };
            prop_assert_eq!(&view.definition, &expected.definition, "definition of {}", name);
            prop_assert_eq!(view.paused, expected.paused, "schedule {} is paused", name);
            prop_assert_eq!(view.next_due_ms, expected.next_due_ms.unwrap_or(0), "next due time of {}", name);
            let following = |due_ms: &u64| next_after(&expected.definition, *due_ms);
            let left = expected.firings_left().saturating_sub(expected.held.len()).min(3);
            let upcoming: Vec<u64> = std::iter::successors(expected.next_due_ms, following).take(left).collect();
            prop_assert_eq!(view.upcoming, upcoming, "due times of {}", name);
            prop_assert_eq!(view.fired, expected.fired, "firings of {}", name);
            prop_assert_eq!(view.skipped, expected.skipped, "skips of {}", name);
            let now_ms = self.reference.now_ms;
            let lasting = |firing: &&FiringRecord| firing.fired_ms + SCHEDULE_KEPT_MS > now_ms;
            let there: Vec<&FiringRecord> = view.history.iter().filter(lasting).collect();
            let expected: Vec<&FiringRecord> = expected.history.iter().filter(lasting).collect();
            prop_assert_eq!(there, expected, "history of {}", name);
        }
        Ok(())
    }

    /// Compares the number of stored rows with the reference model, to detect leaks. The state machine must have no
    /// pending work.
    pub fn compare_rows(&self) -> Checked {
        let rows = |table: Table| self.store.rows().filter(|row| row.0 == table).count();
        let with = |property: fn(&Message) -> bool| {
            self.reference.messages.values().filter(|message| property(message)).count()
        };
        let reference = &self.reference;
        let ready = with(|message| message.place == Place::Ready);
        prop_assert_eq!(rows(Table::Queues), reference.queues.len(), "rows of queues");
        prop_assert_eq!(rows(Table::Consumers), reference.consumers.len(), "rows of consumers");
        prop_assert_eq!(rows(Table::Exchanges), reference.exchanges.len(), "rows of exchanges");
        prop_assert_eq!(rows(Table::Bindings), reference.bindings.len(), "rows of bindings");
        prop_assert_eq!(rows(Table::Schedules), reference.schedules.len(), "rows of schedules");
        prop_assert_eq!(rows(Table::Users), reference.users.len(), "rows of users");
        prop_assert_eq!(self.machine.users(None, 100), reference.users.values().cloned().collect::<Vec<_>>(), "users");
        prop_assert_eq!(rows(Table::Producers), reference.producers.len(), "rows of producers");
        let durable = reference.producers.values().filter(|producer| producer.is_durable).count();
        prop_assert_eq!(rows(Table::Positions), durable, "rows of positions");
        for (id, producer) in &reference.producers {
            let position = self.machine.producer(&self.store, id).map_err(fault)?.map(|it| it.position);
            prop_assert_eq!(position.as_ref(), Some(&producer.position), "position of {}", id);
        }
        // A deleted queue's deduplication IDs may remain in the store until they expire.
        prop_assert!(rows(Table::Dedupe) >= reference.dedupe.len(), "rows of deduplication IDs");
        let noted = |endings: &Vec<(u64, String, MutationOutcome)>| endings.len().div_ceil(ENDINGS_PER_ROW as usize);
        let rows_max = (ENDINGS_KEPT_MIN / ENDINGS_PER_ROW) as usize + 1;
        let endings: usize = reference.endings.values().map(|endings| noted(endings).min(rows_max)).sum();
        prop_assert_eq!(rows(Table::Endings), endings, "rows of final outcomes");
        prop_assert!(rows(Table::Leases) <= with(|at| state_of(at) == MessageState::Leased), "runs of leases");
        prop_assert_eq!(rows(Table::Retained), with(Message::is_retained), "rows of retained dead letters");
        prop_assert_eq!(rows(Table::Failed), with(Message::is_failed), "rows of failed messages");
        prop_assert!(rows(Table::LastFailures) <= with(|message| !message.is_parked()), "rows of last failures");
        if rows(Table::Garbage) == 0 {
            prop_assert_eq!(rows(Table::Messages), reference.messages.len(), "rows of messages");
            let indexed: usize = [Table::Due, Table::Overdue, Table::Ready, Table::Waiting].map(rows).iter().sum();
            prop_assert_eq!(indexed, ready + with(|message| message.place == Place::Scheduled), "index rows");
            let with_id = with(|message| !message.record.content.message_id.is_empty());
            prop_assert_eq!(rows(Table::MessageIds), with_id, "rows of message IDs");
        }
        Ok(())
    }
}

fn state_of(message: &Message) -> MessageState {
    match message.place {
        Place::Scheduled => MessageState::Scheduled,
        Place::Ready => MessageState::Ready,
        Place::Leased { .. } => MessageState::Leased,
        Place::Retained(_) => MessageState::Retained,
        Place::Failed { .. } => MessageState::Failed,
    }
}
