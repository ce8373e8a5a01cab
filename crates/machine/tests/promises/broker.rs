//! A state machine whose commands, replies and queries are recorded.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::machine::{STATES, page};

use super::calendar::{CALENDAR, DailyHour, START_MS};
use super::scenario::{EXCHANGE, QUEUE, WAIT};
use super::trace::{Measurement, Message, Place, Step, Trace};

pub struct Broker {
    pub machine: Machine,
    store: MemoryStore,
    pub now_ms: u64,
    pub trace: Trace,
    pub calendar: DailyHour,
    log: Vec<(u64, Command)>,
    /// The number of sequence numbers that bulk reschedules may have used up without creating a message.
    gaps_max: u64,
    /// The distance between consecutive sequence numbers.
    stride: u64,
}

fn queues() -> [(Place, String); 3] {
    [
        (Place::Queue, QUEUE.into()),
        (Place::Wait, WAIT.into()),
        (Place::Exchange, format!("{EXCHANGE}{HOLDING_QUEUE_SUFFIX}")),
    ]
}

impl Broker {
    pub fn new(settings: &QueueSettings, partition: Option<Partition>) -> Broker {
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let now_ms = if settings.calendar.is_empty() { 1000 } else { START_MS };
        let mut calendar = DailyHour::default();
        let declare_calendar = calendar.open_at(8);
        let stride = partition.map_or(1, |partition| partition.count.into());
        let mut broker =
            Broker { machine, store, now_ms, trace: Trace::default(), calendar, log: Vec::new(), gaps_max: 0, stride };
        if partition.is_some() {
            broker.apply(Command::AdvanceIds(AdvanceIds { partition, ..AdvanceIds::default() }));
        }
        broker.apply(declare_calendar);
        let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some(QUEUE.into()) });
        let wait = QueueSettings { message_ttl_ms: 1500, dead_letter, history: settings.history, ..Default::default() };
        for (queue, settings) in [(QUEUE.into(), settings.clone()), (WAIT.into(), wait)] {
            broker.apply(Command::DeclareQueue(DeclareQueue { queue, settings, ..Default::default() }));
        }
        let delayed = DeclareExchange { exchange: EXCHANGE.into(), routes_when_due: true, ..Default::default() };
        broker.apply(Command::DeclareExchange(delayed));
        let [.., (_, queue)] = queues();
        broker.apply(Command::UpdateQueue(UpdateQueue {
            queue,
            settings: settings.clone(),
            fields: vec!["history".into()],
        }));
        let exchange = EXCHANGE.into();
        let destination = QUEUE.into();
        let routing_key = QUEUE.into();
        broker.record(Command::Bind(Binding { exchange, destination, routing_key, ..Default::default() }));
        broker
    }

    fn apply(&mut self, command: Command) -> Applied {
        self.log.push((self.now_ms, command.clone()));
        self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap()
    }

    /// Applies a command and adds a step to the trace. The caller fills in what only the workers know.
    pub fn record(&mut self, command: Command) -> Vec<Effect> {
        let Applied { mut replies, effects, .. } = self.apply(command.clone());
        let mut last_sequence = self.trace.steps.last().map_or(0, |it| it.last_sequence);
        if let (Command::MutateMatching(it), Reply::MutatedMatching { counts, .. }) = (&command, &replies[0])
            && matches!(it.mutation, Some(Mutation::Reschedule(_)))
        {
            self.gaps_max += counts.mutated + counts.skipped.superseded;
        }
        while let Some(gaps) =
            (0..=self.gaps_max).find(|gaps| !self.history(last_sequence + (gaps + 1) * self.stride).is_empty())
        {
            last_sequence += (gaps + 1) * self.stride;
            self.gaps_max -= gaps;
        }
        let step = Step {
            index: self.trace.steps.len(),
            now_ms: self.now_ms,
            command,
            reply: replies.remove(0),
            messages: self.browse(),
            view: self.machine.queue(QUEUE).unwrap(),
            is_closed: self.is_closed_at(self.now_ms),
            last_sequence,
            is_settled: self.machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > self.now_ms),
            published: None,
            measurement: None,
            starts: Vec::new(),
            running: Vec::new(),
            free_workers: Vec::new(),
            victims: Default::default(),
        };
        self.trace.steps.push(step);
        effects
    }

    fn is_closed_at(&self, at_ms: u64) -> bool {
        let settings = self.machine.queue(QUEUE).unwrap().settings;
        at_ms < settings.paused_until_ms || !settings.calendar.is_empty() && !self.calendar.is_open(at_ms)
    }

    pub fn last(&mut self) -> &mut Step {
        self.trace.steps.last_mut().unwrap()
    }

    pub fn reopen(&mut self) {
        self.machine = Machine::open(&self.store).unwrap();
    }

    /// Reads the autoscaling metric, and then lets unlimited workers loose on a copy of the store. Returns `None` if
    /// something happens that the metric does not claim to predict: a lease ends, or a message expires or overflows.
    pub fn measure(&self, lead_time_ms: u64) -> Option<Measurement> {
        // Nor does it predict that held messages replace jobs which wait for the opening.
        if self.is_closed_at(self.now_ms) && self.trace.jobs.iter().any(|job| job.via_exchange) {
            return None;
        }

        let mut store = self.store.clone();
        let mut machine = Machine::open(&self.store).unwrap();
        let receive = Receive { queue: QUEUE.into(), messages_max: 100, lease_timeout_ms: 60_000, bytes_max: 0 };
        // Over time, a rate spreads starts out, so their number is not the number of jobs that run together.
        if lead_time_ms > 0 {
            let fields = vec!["rate_limit".into(), "group_rate_limit".into()];
            let unpace = UpdateQueue { queue: QUEUE.into(), fields, ..Default::default() };
            machine
                .apply(
                    &mut store,
                    self.now_ms,
                    vec![Command::UpdateQueue(unpace), Command::Release(Release::default())],
                )
                .unwrap();
        }
        let workload = machine.workload(&store, QUEUE, self.now_ms, lead_time_ms).unwrap().unwrap();
        let before = machine.queue(QUEUE).unwrap();
        assert_eq!(workload.leased, before.counts.leased);
        let workers = (0..self.trace.jobs.len() as u64).map(|number| {
            let consumer_id = format!("extra {number}");
            let attachment = u64::MAX - number;
            Command::Attach(Attach { queue: QUEUE.into(), consumer_id, attachment, credit: 1, ..Default::default() })
        });
        machine.apply(&mut store, self.now_ms, workers.collect()).unwrap();
        let mut next_ms = Some(self.now_ms);
        while let Some(at_ms) = next_ms.filter(|it| *it <= self.now_ms + lead_time_ms) {
            let commands = vec![Command::Release(Release::default()), Command::Receive(receive.clone())];
            match &machine.apply(&mut store, at_ms, commands).unwrap().replies[1] {
                Reply::Received { deliveries, .. } if deliveries.is_empty() => next_ms = machine.next_wake_ms(),
                Reply::Received { .. } => {}
                _ => return None,
            }
        }
        let [old, new] =
            [&self.machine, &machine].map(|machine| [QUEUE, WAIT].map(|it| machine.queue(it).unwrap().totals));
        let surprises = |it: Totals| it.returned + it.expired + it.overflowed + it.refused + it.dead_lettered;
        let started = new[0].delivered - before.totals.delivered;
        (old.map(surprises) == new.map(surprises)).then_some(Measurement { lead_time_ms, workload, started })
    }

    /// Returns the events of a sequence number, oldest first. A held message can keep its number in the queue.
    fn history(&self, sequence: u64) -> Vec<HistoryEvent> {
        let read = |(_, queue): (Place, String)| {
            self.machine.history(&self.store, &queue, HistorySubject::Sequence(sequence), None)
        };
        queues().into_iter().flat_map(|queue| read(queue).unwrap().unwrap().events).rev().collect()
    }

    fn browse(&self) -> Vec<Message> {
        let mut messages = Vec::new();
        for (place, queue) in queues() {
            for state in STATES {
                let page =
                    self.machine.browse(&self.store, &page(&queue, state, &Bytes::new(), 1000)).unwrap().unwrap();
                assert_eq!(page.next, None);
                for MessageView { sequence, record, due_at_ms: due_ms, expires_at_ms: expires_ms, .. } in page.messages
                {
                    let job = u64::from_be_bytes(record.content.body[..].try_into().unwrap()) as usize;
                    let id = self.trace.jobs[job].id;
                    let group = self.trace.jobs[job].group;
                    let priority = record.priority;
                    messages.push(Message { job, sequence, place, state, id, group, priority, due_ms, expires_ms });
                }
            }
        }
        // A queue also lists the messages that the exchange holds for it, with the priority that they will get.
        messages.sort_by_key(|it| (it.sequence, it.place == Place::Queue));
        messages.dedup_by(|listed, held| {
            if listed.sequence == held.sequence {
                held.priority = listed.priority;
            }
            listed.sequence == held.sequence
        });
        messages
    }

    /// Completes the trace. Also asserts that restarts have changed nothing, and that no rows outlive the queues.
    pub fn finish(mut self) -> Trace {
        for sequence in 1..=self.last().last_sequence {
            self.trace.history.insert(sequence, self.history(sequence));
        }
        let mut store = MemoryStore::default();
        let mut follower = Machine::open(&store).unwrap();
        for (at_ms, command) in self.log.drain(..) {
            follower.apply(&mut store, at_ms, vec![command]).unwrap();
        }
        assert!(store.rows().eq(self.store.rows()), "the replicas have diverged");
        self.apply(Command::DeleteExchange(DeleteExchange {
            exchange: EXCHANGE.into(),
            if_unused: false,
            if_empty: false,
        }));
        for (_, queue) in queues() {
            self.apply(Command::DeleteQueue(DeleteQueue { queue, ..Default::default() }));
        }
        self.apply(Command::DeleteCalendar(DeleteCalendar { calendar: CALENDAR.into() }));
        self.now_ms += 60_000;
        (0..5).for_each(|_| drop(self.apply(Command::Release(Release::default()))));
        let tables =
            self.store.rows().map(|row| row.0).filter(|table| ![Table::Zones, Table::TopologyChanges].contains(table));
        // A partition deletes no calendar.
        let tables = tables.filter(|table| self.stride == 1 || *table != Table::Calendars);
        assert_eq!(tables.collect::<Vec<_>>(), [Table::Meta], "rows have leaked");
        self.trace
    }
}
