//! Tests that cost and latency do not grow with the number of messages.

use std::cell::Cell;

use bytes::Bytes;
use dwell_machine::*;

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 60 * 60 * 1000;

/// A store that counts the rows read.
struct CountingStore<'a> {
    inner: &'a MemoryStore,
    rows: Cell<usize>,
}

impl StoreRead for CountingStore<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.rows.set(self.rows.get() + 1);
        self.inner.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        let rows = self.inner.scan(table, from, to, limit)?;
        self.rows.set(self.rows.get() + rows.len());
        Ok(rows)
    }
}

/// A state machine with its store.
struct Node {
    machine: Machine,
    store: MemoryStore,
}

impl Node {
    fn with_queues(names: &[&str], settings: &QueueSettings) -> Node {
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let mut node = Node { machine, store };
        for name in names {
            let declare = DeclareQueue { queue: (*name).into(), settings: settings.clone(), ..Default::default() };
            node.apply(START_MS, Command::DeclareQueue(declare));
        }
        node
    }

    fn apply(&mut self, at_ms: u64, command: Command) -> Reply {
        self.machine.apply(&mut self.store, at_ms, vec![command]).unwrap().replies.remove(0)
    }

    /// Publishes `count` messages, calling `timing` to customize each one.
    fn fill(&mut self, count: u64, timing: impl Fn(u64, &mut PublishMessage)) {
        for first in (0..count).step_by(1000) {
            let messages = (first..count.min(first + 1000)).map(|number| {
                let mut message = message("q", b"x");
                timing(number, &mut message);
                message
            });
            let publish = Publish { messages: messages.collect(), producer: None };
            assert!(matches!(self.apply(START_MS, Command::Publish(publish)), Reply::Published { .. }));
        }
    }

    fn counts(&self) -> Counts {
        self.machine.queue("q").unwrap().counts
    }
}

fn settings() -> QueueSettings {
    QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() }
}

fn message(queue: &str, body: &'static [u8]) -> PublishMessage {
    let content = Content { body: Bytes::from_static(body), ..Content::default() };
    PublishMessage { routing_key: queue.into(), content, ..PublishMessage::default() }
}

#[test]
fn a_short_ttl_expires_on_time_behind_a_million_long_ttls() {
    let mut node = Node::with_queues(&["q"], &settings());
    node.fill(1_000_000, |_, message| message.ttl_ms = HOUR_MS);
    node.fill(1, |_, message| message.ttl_ms = 3_000);
    node.apply(START_MS + 2_999, Command::Release(Release::default()));
    assert_eq!(node.counts().ready, 1_000_001);
    assert_eq!(node.machine.next_wake_ms(), Some(START_MS + 3_000));
    node.apply(START_MS + 3_000, Command::Release(Release::default()));
    assert_eq!(node.counts().ready, 1_000_000);
    assert_eq!(node.machine.queue("q").unwrap().totals.expired, 1);
}

#[test]
fn a_short_delay_ends_on_time_regardless_of_publish_order() {
    for delays_ms in [[3_000, 5_000], [5_000, 3_000]] {
        let mut node = Node::with_queues(&["q"], &settings());
        node.fill(2, |number, message| message.delay_ms = delays_ms[number as usize]);
        node.apply(START_MS + 3_000, Command::Release(Release::default()));
        assert_eq!((node.counts().ready, node.counts().scheduled), (1, 1));
    }
}

#[test]
fn a_tick_releases_no_more_than_its_limit() {
    let full = limits::RELEASE_STEP_MAX as u64;
    let in_place = limits::RELEASE_IN_PLACE_MAX as u64;
    for (group, limit, released) in [("a", 0, full), ("a", 7, 7), ("a", u32::MAX, full), ("", 7, 1 + in_place)] {
        let mut node = Node::with_queues(&["q"], &settings());
        // The expiry timers are due too, and must not overtake the remaining releases.
        node.fill(released + 1, |number, message| {
            message.delay_ms = 2_000;
            message.group = group.into();
            message.ttl_ms = (number == released).into();
        });
        node.apply(START_MS + 3_000, Command::Release(Release { limit }));
        assert_eq!((node.counts().ready, node.counts().scheduled), (released, 1));
        assert!(node.machine.next_wake_ms().is_some_and(|at_ms| at_ms <= START_MS + 3_000));
    }
}

#[test]
fn a_tick_counts_each_queue_toward_its_limit() {
    let mut node = Node::with_queues(&["a", "b", "q"], &settings());
    node.fill(3, |number, message| {
        message.delay_ms = 1;
        message.routing_key = ["a", "b", "q"][number as usize].into();
    });
    node.apply(START_MS + 1, Command::Release(Release { limit: 2 }));
    assert_eq!(node.counts().scheduled, 1);
}

#[test]
fn a_forecast_reads_a_bounded_number_of_rows() {
    let horizons_ms = [60_000, 7 * 60_000 + 17, HOUR_MS, 30 * HOUR_MS];
    let mut read = Vec::new();
    for count in [2_000, 400_000] {
        let mut node = Node::with_queues(&["q"], &settings());
        let delay_of = |number: u64| number * 7_919 * 7_919 % (40 * HOUR_MS) + 1;
        node.fill(count, |number, message| message.delay_ms = delay_of(number));
        let store = CountingStore { inner: &node.store, rows: Cell::new(0) };
        let forecast = node.machine.forecast(&store, "q", START_MS, &horizons_ms).unwrap().unwrap();
        for due in forecast.due {
            let expected = (0..count).filter(|number| delay_of(*number) <= due.horizon_ms).count() as u64;
            assert_eq!((due.messages, due.exact), (expected, true), "within {} ms", due.horizon_ms);
        }
        assert_eq!(forecast.counts.scheduled, count);
        read.push(store.rows.get());
    }
    assert!(read[1] < 4_000, "{read:?} rows were read");
}

#[test]
fn a_forecast_estimates_when_the_horizon_splits_a_burst() {
    let mut node = Node::with_queues(&["q"], &settings());
    node.fill(100_000, |number, message| message.delay_ms = HOUR_MS + number % 1000);
    let store = CountingStore { inner: &node.store, rows: Cell::new(0) };
    let horizons_ms = [HOUR_MS - 10_000, HOUR_MS + 500, HOUR_MS + 10_000];
    let due = node.machine.forecast(&store, "q", START_MS, &horizons_ms).unwrap().unwrap().due;
    assert_eq!((due[0].messages, due[0].exact), (0, true));
    assert!(!due[1].exact && due[1].messages <= 100_000, "{:?}", due[1]);
    assert_eq!((due[2].messages, due[2].exact), (100_000, true));
    assert!(store.rows.get() < 4_000, "{} rows were read", store.rows.get());
}

fn schedule(name: &str, exchange: &str, key: &str, pattern: Pattern) -> Command {
    let message = PublishMessage { exchange: exchange.into(), routing_key: key.into(), ..PublishMessage::default() };
    let recurrence = Recurrence { pattern: Some(pattern) };
    let definition =
        ScheduleDefinition { recurrence, misfire_after_ms: HOUR_MS, misfires_max: 1, message, ..Default::default() };
    let schedule = name.into();
    Command::DeclareSchedule(Box::new(DeclareSchedule { schedule, definition, ..Default::default() }))
}

fn firings(node: &Node, queue: &str, horizon_ms: u64) -> (u64, bool) {
    let forecast = node.machine.forecast(&node.store, queue, START_MS, &[horizon_ms]).unwrap().unwrap();
    (forecast.due[0].firings, forecast.due[0].exact)
}

#[test]
fn a_forecast_counts_or_extrapolates_schedule_firings() {
    let mut node = Node::with_queues(&["q", "other"], &settings());
    let hourly = || Pattern::Cron(Cron::new("@hourly", "UTC").unwrap());
    let every = |every_ms| Pattern::Interval(Interval { every_ms, anchor_ms: START_MS });
    let kind = ExchangeKind::Topic.into();
    let exchange = DeclareExchange { exchange: "e".into(), kind, ..Default::default() };
    node.apply(START_MS, Command::DeclareExchange(exchange));
    let binding =
        Binding { exchange: "e".into(), destination: "q".into(), routing_key: "a.#".into(), ..Binding::default() };
    node.apply(START_MS, Command::Bind(binding));
    node.apply(START_MS, schedule("by name", "", "q", hourly()));
    node.apply(START_MS, schedule("routed", "e", "a.b", hourly()));
    node.apply(START_MS, schedule("routed elsewhere", "e", "b", hourly()));
    node.apply(START_MS, schedule("elsewhere", "", "other", every(1000)));
    assert_eq!(firings(&node, "q", 24 * HOUR_MS), (48, true));
    assert_eq!(firings(&node, "other", 60_000), (60, true));
    // Once the forecast reaches its work limit, it estimates the remaining schedule firings instead of counting them.
    let (counted, exact) = firings(&node, "other", 100 * HOUR_MS);
    assert!(!exact && counted.abs_diff(360_000) < 3_600, "{counted}");

    for number in 0..limits::SCHEDULES_FORECAST_MAX {
        node.apply(START_MS, schedule(&format!("s{number}"), "", "q", every(HOUR_MS)));
    }
    let (counted, exact) = firings(&node, "q", HOUR_MS);
    assert_eq!((counted, exact), (limits::SCHEDULES_FORECAST_MAX as u64, false));
}

#[test]
fn a_message_to_a_hundred_queues_is_stored_with_one_body() {
    let names: Vec<String> = (0..100).map(|number| format!("q{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut node = Node::with_queues(&names, &settings());
    let kind = ExchangeKind::Fanout.into();
    node.apply(
        START_MS,
        Command::DeclareExchange(DeclareExchange { exchange: "all".into(), kind, ..Default::default() }),
    );
    for name in &names {
        let binding = Binding { exchange: "all".into(), destination: (*name).into(), ..Binding::default() };
        assert_eq!(node.apply(START_MS, Command::Bind(binding)), Reply::Bound { created: true });
    }
    let bytes = |node: &Node| node.store.rows().map(|(_, key, value)| key.len() + value.len()).sum::<usize>();
    let before = bytes(&node);
    static BODY: [u8; 100_000] = [7; 100_000];
    let routed = PublishMessage { exchange: "all".into(), ..message("", &BODY) };
    node.apply(START_MS, Command::Publish(Publish { messages: vec![routed], producer: None }));
    let added = bytes(&node) - before;
    assert!((100_000..130_000).contains(&added), "{added} bytes for a body of 100000 in 100 queues");

    // The shared body is deleted when the last queue removes its copy of the message.
    for (position, name) in names.iter().enumerate() {
        let queue = (*name).to_owned();
        let receive = Receive { queue: queue.clone(), messages_max: 1, lease_timeout_ms: 0, bytes_max: 0 };
        let Reply::Received { deliveries, queue: id } = node.apply(START_MS, Command::Receive(receive)) else {
            panic!()
        };
        let delivery = &deliveries[0];
        let stored = read_message(&node.store, id, delivery.sequence).unwrap().unwrap();
        assert_eq!(stored.content.body.len(), BODY.len());
        let leases = vec![Lease { sequence: delivery.sequence, token: delivery.token }];
        node.apply(START_MS, Command::Ack(Ack { queue, leases }));
        let bodies = node.store.rows().filter(|(table, ..)| *table == Table::Bodies).count();
        assert_eq!(bodies, usize::from(position + 1 < names.len()));
    }
}

#[test]
fn a_large_recall_runs_in_bounded_steps_between_other_commands() {
    let mut node = Node::with_queues(&["q", "other"], &settings());
    node.fill(500_000, |number, message| {
        message.delay_ms = HOUR_MS + number % 1_000;
        message.priority = (number % 2) as u32;
    });
    let mut cursor = Bytes::new();
    let mut mutated = 0;
    let mut steps = 0;
    loop {
        let filter = Filter { scheduled: true, priority_min: 1, ..Filter::default() };
        let mutation = Some(Mutation::Recall(Recall {}));
        let step = MutateMatching {
            queue: "q".into(),
            filter,
            revoke: false,
            cursor,
            mutation,
            recall_pattern: None,
            ..Default::default()
        };
        let Reply::MutatedMatching { counts, next, .. } = node.apply(START_MS, Command::MutateMatching(step)) else {
            panic!("a step was refused")
        };
        let examined = counts.examined;
        assert!(examined <= 2 * limits::MUTATE_STEP_MAX as u64, "{examined} messages in one step");
        mutated += counts.mutated;
        steps += 1;
        let publish = Publish { messages: vec![message("other", b"x")], producer: None };
        assert!(matches!(node.apply(START_MS, Command::Publish(publish)), Reply::Published { .. }));
        let Some(next) = next else { break };
        cursor = next;
    }
    assert_eq!((mutated, node.counts().scheduled), (250_000, 250_000));
    assert_eq!(node.machine.queue("other").unwrap().counts.ready, steps);
    assert_eq!(node.machine.queue("q").unwrap().totals.recalled, 250_000);
}

fn browse(filter: Filter, cursor: Bytes) -> Browse {
    Browse { queue: "q".into(), state: MessageState::Scheduled, filter, cursor, limit: 10, with_bodies: true }
}

fn header(name: &str, value: &str) -> Filter {
    Filter { headers: [(name.to_owned(), value.to_owned())].into(), ..Filter::default() }
}

#[test]
fn a_selective_browse_scans_a_bounded_number_of_messages_and_returns_a_cursor() {
    const MESSAGES: u64 = 100_000;
    let mut node = Node::with_queues(&["q"], &settings());
    node.fill(MESSAGES, |number, message| {
        message.delay_ms = HOUR_MS + number;
        let customer = if number == 70_000 { "42" } else { "7" };
        message.content.headers.insert("customer".into(), customer.into());
    });
    let mut cursor = Bytes::new();
    let mut pages = 0;
    let mut shown = Vec::new();
    loop {
        let store = CountingStore { inner: &node.store, rows: Cell::new(0) };
        let page = node.machine.browse(&store, &browse(header("customer", "42"), cursor)).unwrap().unwrap();
        assert!(store.rows.get() <= 5 * limits::BROWSE_STEP_MAX, "{} rows for one page", store.rows.get());
        pages += 1;
        shown.extend(page.messages.iter().map(|view| view.due_at_ms));
        let Some(next) = page.next else { break };
        cursor = next;
    }
    assert_eq!((pages, shown), (MESSAGES as usize / limits::BROWSE_STEP_MAX, vec![START_MS + HOUR_MS + 70_000]));

    // Filtering by due time narrows the index scan, so messages outside the range are not examined.
    let filter = Filter {
        due_from_ms: START_MS + HOUR_MS + 90_000,
        due_before_ms: START_MS + HOUR_MS + 90_003,
        ..header("customer", "7")
    };
    let store = CountingStore { inner: &node.store, rows: Cell::new(0) };
    let page = node.machine.browse(&store, &browse(filter, Bytes::new())).unwrap().unwrap();
    assert_eq!((page.messages.len(), page.next), (3, None));
    assert!(store.rows.get() < 50, "{} rows for 3 messages", store.rows.get());
}

#[test]
fn a_header_scan_over_large_bodies_ends_early() {
    const MESSAGES: u64 = 100;
    static BODY: [u8; 1024 * 1024] = [7; 1024 * 1024];
    let mut node = Node::with_queues(&["q"], &settings());
    node.fill(MESSAGES, |_, message| {
        message.delay_ms = HOUR_MS;
        message.content.body = Bytes::from_static(&BODY);
    });
    let filter = header("customer", "42");
    let page = node.machine.browse(&node.store, &browse(filter.clone(), Bytes::new())).unwrap().unwrap();
    assert!(page.messages.is_empty() && page.next.is_some());
    let mutation = Some(Mutation::Recall(Recall {}));
    let command = MutateMatching { queue: "q".into(), filter, mutation, ..MutateMatching::default() };
    let counted = DryRun::default().count_mutation(&node.machine, &node.store, &command, START_MS).unwrap();
    let expected = BulkCounts { examined: 8, ..BulkCounts::default() };
    let is_early = matches!(&counted, Reply::MutatedMatching { counts, next: Some(_), .. } if **counts == expected);
    assert!(is_early, "{counted:?}");
}

#[test]
fn a_move_takes_8_mib_per_step_and_preserves_order() {
    static BODY: [u8; 1024 * 1024] = [7; 1024 * 1024];
    let mut node = Node::with_queues(&["q", "other"], &settings());
    node.fill(20, |number, message| {
        message.content.body = Bytes::from_static(&BODY);
        message.content.message_id = number.to_string();
    });
    let filter = Filter { ready: true, ..Filter::default() };
    let mut step =
        MoveMatching { queue: "q".into(), filter, cursor: Bytes::new(), to: "other".into(), ..Default::default() };
    let mut moved = Vec::new();
    loop {
        let Reply::MutatedMatching { counts, next, .. } = node.apply(START_MS, Command::MoveMatching(step.clone()))
        else {
            panic!("a step was refused")
        };
        moved.push(counts.mutated);
        let Some(next) = next else { break };
        step.cursor = next;
    }
    assert_eq!((&moved[..], node.counts()), (&[8, 8, 4][..], Counts::default()));
    let receive = Receive { queue: "other".into(), messages_max: 20, lease_timeout_ms: 0, bytes_max: 0 };
    let Reply::Received { deliveries, .. } = node.apply(START_MS, Command::Receive(receive)) else { panic!("refused") };
    let of = |delivery: &Delivery| read_message(&node.store, delivery.queue, delivery.sequence).unwrap().unwrap();
    let order: Vec<String> = deliveries.iter().map(|delivery| of(delivery).content.message_id.clone()).collect();
    assert_eq!(order, (0..20).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_dry_run_counts_in_bounded_steps_and_changes_nothing() {
    let mut node = Node::with_queues(&["q"], &settings());
    node.fill(10_000, |number, message| {
        message.delay_ms = if number % 5 == 0 { 0 } else { HOUR_MS + number };
        message.priority = (number % 2) as u32;
    });
    node.apply(
        START_MS,
        Command::Receive(Receive { queue: "q".into(), messages_max: 100, lease_timeout_ms: 0, bytes_max: 0 }),
    );
    let before = node.store.clone();
    let filter = Filter { priority_min: 1, ..Filter::default() };
    let mutation = Some(Mutation::Recall(Recall {}));
    let mut command = MutateMatching { queue: "q".into(), filter, mutation, ..MutateMatching::default() };
    let mut sums = (0, 0, 0);
    let mut steps = 0;
    loop {
        let counted = DryRun::default().count_mutation(&node.machine, &node.store, &command, START_MS).unwrap();
        let Reply::MutatedMatching { counts, next, .. } = counted else { panic!("{counted:?}") };
        let BulkCounts { examined, mutated, skipped, .. } = *counts;
        assert!(examined <= limits::MUTATE_STEP_MAX as u64, "{examined} messages in one step");
        sums = (sums.0 + examined, sums.1 + mutated, sums.2 + skipped.leased);
        steps += 1;
        let Some(next) = next else { break };
        command.cursor = next;
    }
    assert_eq!((sums, steps), ((10_000, 4_900, 100), 6));
    assert_eq!(node.store, before);
}

#[test]
fn a_time_correction_proceeds_in_bounded_steps() {
    const IDS: u64 = 20_000;
    const SCHEDULES: usize = 350;
    let settings = QueueSettings { dedupe_window_ms: limits::DEDUPE_WINDOW_MS_MAX, ..settings() };
    let mut node = Node::with_queues(&["q"], &settings);
    let timing = |number: u64, message: &mut PublishMessage| {
        message.dedupe_id = number.to_string();
        message.delay_ms = HOUR_MS + number;
    };
    node.fill(IDS, timing);
    for number in 0..SCHEDULES {
        let pattern = Some(Pattern::Interval(Interval { every_ms: HOUR_MS, anchor_ms: START_MS }));
        let definition = ScheduleDefinition {
            recurrence: Recurrence { pattern },
            message: message("q", b"x"),
            ..ScheduleDefinition::default()
        };
        let declare = DeclareSchedule { schedule: number.to_string(), definition, ..Default::default() };
        node.apply(START_MS + 2 * HOUR_MS, Command::DeclareSchedule(Box::new(declare)));
    }

    // Rewind cluster time to a point before the messages are due. None of them has been marked as ready yet.
    let set = SetClusterTime { at_ms: START_MS + 1, expected_now_ms: START_MS + 2 * HOUR_MS, expected_epoch: 0 };
    let reply = node.apply(START_MS + 1, Command::SetClusterTime(set));
    assert!(matches!(reply, Reply::ClusterTimeSet(TimeSet { dedupe_ids: IDS, .. })), "{reply:?}");
    let windows = |node: &Node| node.store.rows().filter(|(table, ..)| *table == Table::Windows).count();
    assert_eq!(windows(&node), 0, "the command must not migrate timers");
    let upcoming: Vec<u64> =
        (0..SCHEDULES).map(|number| node.machine.schedule(&number.to_string(), 1).unwrap().next_due_ms).collect();
    let mut ticks = 0;
    while node.machine.is_setting_time() {
        let before = windows(&node);
        assert_eq!(node.machine.next_wake_ms(), Some(0), "the next step must be due immediately");
        node.apply(START_MS + 1, Command::Release(Release::default()));
        assert!(windows(&node) - before <= limits::MOVE_STEP_MAX);
        // Deduplication must work whether or not the ID's expiry timer has been migrated to `Table::Windows`.
        let again = PublishMessage { dedupe_id: (ticks * 97 % IDS).to_string(), ..message("q", b"x") };
        let reply = node.apply(START_MS + 1, Command::Publish(Publish { messages: vec![again], producer: None }));
        let Reply::Published { results, .. } = reply else { panic!("{reply:?}") };
        assert!(
            matches!(results.as_slice(), [PublishResult::Routed(copies)] if copies[0].first.is_some()),
            "{results:?}"
        );
        ticks += 1;
        assert!(ticks < 200, "the time change must finish");
    }
    assert_eq!(windows(&node), IDS as usize);
    assert!(ticks > 40, "{ticks} ticks");
    for (number, next_due_ms) in upcoming.into_iter().enumerate() {
        assert_eq!(node.machine.schedule(&number.to_string(), 1).unwrap().next_due_ms, next_due_ms);
    }
    assert_eq!((node.counts().scheduled, node.counts().ready), (IDS, 0));
}

#[test]
fn a_tzdb_update_writes_only_the_schedules_that_move() {
    let mut node = Node::with_queues(&[], &settings());
    let zones = ["Europe/Vienna", "America/Vancouver", "Asia/Tokyo", "UTC"];
    for number in 0..2_000_u64 {
        let time_zone = zones[number as usize % zones.len()];
        let cron = Cron::new(&format!("{} 9 * * *", number % 60), time_zone).unwrap();
        let definition = ScheduleDefinition {
            recurrence: Recurrence { pattern: Some(Pattern::Cron(cron)) },
            message: message("q", b"x"),
            ..ScheduleDefinition::default()
        };
        let declare = DeclareSchedule { schedule: format!("s{number}"), definition, ..Default::default() };
        node.apply(START_MS, Command::DeclareSchedule(Box::new(declare)));
    }
    let before = node.store.clone();
    let reply = node.apply(START_MS, Command::RenewTimeZones(bundled_tzdb_update()));
    let Reply::TimeZonesRenewed { moved_count, moved, .. } = reply else { panic!("{reply:?}") };
    assert_eq!((moved_count, moved.len()), (500, limits::MOVED_SCHEDULES_MAX));
    let rows = |store: &MemoryStore| -> Vec<_> {
        let schedules = store.rows().filter(|(table, ..)| *table == Table::Schedules);
        schedules.map(|(_, key, value)| (key.to_vec(), value)).collect()
    };
    let written = rows(&before).into_iter().zip(rows(&node.store)).filter(|(before, after)| before != after).count();
    assert_eq!(written, 500);
}
