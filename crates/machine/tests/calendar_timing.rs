//! Tests messages whose due time a calendar computes.

use dwell_machine::limits::HORIZON_MS;
use dwell_machine::*;

const HOUR_MS: u64 = 3_600_000;
/// Friday, 2027-01-08T13:00:00Z.
const NOW_MS: u64 = 1_799_413_200_000;
/// The following Monday, 09:00.
const MONDAY_MS: u64 = NOW_MS + 68 * HOUR_MS;

fn run_at(store: &mut MemoryStore, at_ms: u64, command: Command) -> Reply {
    Machine::open(store).unwrap().apply(store, at_ms, vec![command.with_digest()]).unwrap().replies.remove(0)
}

fn run(store: &mut MemoryStore, command: Command) -> Reply {
    run_at(store, NOW_MS, command)
}

fn office(version: u32, start: &str) -> Command {
    let weekly = vec![WeeklyPeriod { days: vec![1, 2, 3, 4, 5], start: start.into(), end: "17:00".into() }];
    let definition = CalendarDefinition { time_zone: "UTC".into(), weekly, ..Default::default() };
    let declaration = DeclareCalendar { calendar: "office".into(), definition, version, owner: String::new() };
    Command::DeclareCalendar(Box::new(declaration))
}

fn delete_office() -> Command {
    Command::DeleteCalendar(DeleteCalendar { calendar: "office".into() })
}

/// Returns a store with the calendar `office`, and the queue `q`, whose default delay must never apply.
fn namespace() -> MemoryStore {
    let mut store = MemoryStore::default();
    let settings = QueueSettings { default_delay_ms: HOUR_MS, ..Default::default() };
    run(&mut store, Command::DeclareQueue(DeclareQueue { queue: "q".into(), settings, ..Default::default() }));
    run(&mut store, office(0, "09:00"));
    store
}

fn working_hours(hours: u64) -> CalendarTiming {
    CalendarTiming { name: "office".into(), working_time_ms: hours * HOUR_MS, ..Default::default() }
}

fn message(timing: CalendarTiming) -> PublishMessage {
    let content = Content { message_id: "m".into(), ..Default::default() };
    PublishMessage { routing_key: "q".into(), content, calendar: Some(Box::new(timing)), ..Default::default() }
}

fn publish(messages: Vec<PublishMessage>) -> Command {
    Command::Publish(Publish { messages, producer: None })
}

fn numbered(sequence: u64) -> Option<ProducerSequence> {
    Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() })
}

fn due_times(reply: Reply) -> Vec<u64> {
    let Reply::Published { due_times_ms, .. } = reply else { panic!("{reply:?}") };
    due_times_ms
}

/// Returns the due time of the newest waiting message with the ID `m`.
fn stored_due_ms(store: &mut MemoryStore) -> u64 {
    let on_conflict = Some(OnConflict { action: ConflictAction::Keep.into(), max_wait_ms: 0 });
    let probe = PublishMessage { on_conflict, calendar: None, ..message(working_hours(0)) };
    let Reply::Published { results, .. } = run(store, publish(vec![probe])) else { panic!() };
    let [PublishResult::Routed(copies)] = &results[..] else { panic!("{results:?}") };
    let conflict = copies[0].conflict.unwrap();
    assert_eq!(conflict.outcome(), ConflictOutcome::Kept);
    conflict.due_at_ms
}

#[test]
fn a_calendar_starts_from_the_requested_due_time() {
    let open = || message(working_hours(0));
    for (given, due_ms) in [
        (open(), NOW_MS),
        (PublishMessage { due_at_ms: NOW_MS - 24 * HOUR_MS, ..open() }, NOW_MS),
        (PublishMessage { delay_ms: 5 * HOUR_MS, ..open() }, MONDAY_MS),
        (message(working_hours(4)), MONDAY_MS),
        (PublishMessage { delay_ms: HOUR_MS, ..message(working_hours(4)) }, MONDAY_MS + HOUR_MS),
        (message(CalendarTiming { working_days: 1, ..working_hours(0) }), MONDAY_MS + 4 * HOUR_MS),
        (message(CalendarTiming { time_zone: "Asia/Tokyo".into(), ..working_hours(0) }), MONDAY_MS - 9 * HOUR_MS),
    ] {
        let store = &mut namespace();
        let plain = PublishMessage { routing_key: "q".into(), ..Default::default() };
        assert_eq!(due_times(run(store, publish(vec![plain, given]))), [0, due_ms]);

        run(store, office(1, "10:00"));
        assert_eq!(stored_due_ms(store), due_ms);
    }
}

#[test]
fn a_retry_gets_its_original_due_time_after_the_calendar_has_changed() {
    let messages = vec![message(working_hours(4))];
    let idempotent = Publish { messages, producer: numbered(1) };
    let transaction = Command::Transact(Transact { acks: Vec::new(), publish: idempotent.clone() });
    let deduplicated = publish(vec![PublishMessage { dedupe_id: "d".into(), ..message(working_hours(4)) }]);

    for command in [Command::Publish(idempotent), transaction, deduplicated] {
        let store = &mut namespace();
        assert_eq!(due_times(run(store, command.clone())), [MONDAY_MS]);
        for change in [office(1, "10:00"), delete_office()] {
            run(store, change);
            assert_eq!(due_times(run_at(store, NOW_MS + 1000, command.clone())), [MONDAY_MS]);
        }
    }
}

#[test]
fn a_message_without_a_valid_due_time_is_refused_and_so_is_its_retry() {
    let calendar = || "office".to_owned();
    let no_due_time = |problem| Refusal::NoDueTime { calendar: calendar(), problem };
    for (given, refusal) in [
        (
            message(CalendarTiming { name: "shop".into(), ..working_hours(0) }),
            Refusal::CalendarNotFound { calendar: "shop".into() },
        ),
        (
            message(CalendarTiming { time_zone: "Mars".into(), ..working_hours(0) }),
            no_due_time(CalendarError::TimeZone { name: "Mars".into() }),
        ),
        (PublishMessage { delay_ms: HORIZON_MS, ..message(working_hours(1)) }, no_due_time(CalendarError::TooFar)),
        (
            PublishMessage { expires_at_ms: MONDAY_MS, ..message(working_hours(4)) },
            Refusal::ExpiresBeforeDue { calendar: calendar(), due_at_ms: MONDAY_MS },
        ),
    ] {
        let store = &mut namespace();
        let command = Command::Publish(Publish { messages: vec![given], producer: numbered(1) });
        assert_eq!(run(store, command.clone()), Reply::Refused(refusal.clone()));

        run(store, delete_office());
        assert_eq!(run(store, command), Reply::Refused(refusal));
    }
}

#[test]
fn a_conflict_action_reports_the_due_time_of_the_waiting_message() {
    let store = &mut namespace();
    let mut resolve = |action: ConflictAction, hours| {
        let on_conflict = Some(OnConflict { action: action.into(), max_wait_ms: 0 });
        due_times(run(store, publish(vec![PublishMessage { on_conflict, ..message(working_hours(hours)) }])))
    };
    assert_eq!(resolve(ConflictAction::Keep, 4), [MONDAY_MS]);
    assert_eq!(resolve(ConflictAction::Keep, 5), [MONDAY_MS]);
    assert_eq!(resolve(ConflictAction::Replace, 5), [MONDAY_MS + HOUR_MS]);
}

#[test]
fn a_reschedule_applies_its_calendar_once() {
    let store = &mut namespace();
    run(store, publish(vec![message(working_hours(1))]));
    let reschedule = Command::MutateById(MutateById {
        queue: "q".into(),
        message_id: "m".into(),
        mutation: Some(Mutation::Reschedule(Reschedule::default())),
        calendar: Some(Box::new(working_hours(4))),
        producer: numbered(1),
        ..Default::default()
    });

    for _attempt in 0..2 {
        let reply = run(store, reschedule.clone());
        assert!(matches!(reply, Reply::Mutated { due_at_ms: MONDAY_MS, .. }), "{reply:?}");
        run(store, delete_office());
    }
    assert_eq!(stored_due_ms(store), MONDAY_MS);
}

/// Declares the delayed exchange `later`, and binds `q` to it.
fn declare_later(store: &mut MemoryStore) {
    let exchange = || "later".to_owned();
    let kind = ExchangeKind::Fanout.into();
    run(
        store,
        Command::DeclareExchange(DeclareExchange {
            exchange: exchange(),
            kind,
            routes_when_due: true,
            ..Default::default()
        }),
    );

    let destination_kind = DestinationKind::Queue.into();
    run(
        store,
        Command::Bind(Binding {
            exchange: exchange(),
            destination_kind,
            destination: "q".into(),
            ..Default::default()
        }),
    );
}

/// Fires the timers that are due at a time, and returns the numbers of scheduled and ready messages in a queue.
fn counts_at(store: &mut MemoryStore, at_ms: u64, queue: &str) -> (u64, u64) {
    run_at(store, at_ms, Command::Release(Release::default()));
    let counts = Machine::open(store).unwrap().queue(queue).unwrap().counts;
    (counts.scheduled, counts.ready)
}

#[test]
fn a_retry_after_the_closing_is_not_held_if_its_original_has_passed_a_delayed_exchange() {
    let store = &mut namespace();
    declare_later(store);
    let closing_ms = NOW_MS + 4 * HOUR_MS;
    let given = PublishMessage { exchange: "later".into(), dedupe_id: "d".into(), ..message(working_hours(0)) };

    for at_ms in [closing_ms - 1, closing_ms] {
        assert_eq!(due_times(run_at(store, at_ms, publish(vec![given.clone()]))), [closing_ms - 1]);
    }
    assert_eq!(counts_at(store, closing_ms, &holding_queue("later")), (0, 0));
    assert_eq!(counts_at(store, MONDAY_MS, "q"), (0, 1));
}

#[test]
fn a_long_working_delay_is_charged_to_its_publisher() {
    let [short, long] = [1, 10_000].map(|hours| {
        let store = &mut namespace();
        let commands = vec![publish(vec![message(working_hours(hours))])];
        Machine::open(store).unwrap().apply(store, NOW_MS, commands).unwrap().costs[0]
    });
    assert!(long >= short + 100, "{short} and {long}");
}

#[test]
fn a_ttl_starts_at_the_due_time_and_a_delayed_exchange_holds_the_message_until_then() {
    for (exchange, waits_in) in [("", "q".to_owned()), ("later", holding_queue("later"))] {
        let store = &mut namespace();
        declare_later(store);
        let given = PublishMessage { exchange: exchange.into(), ttl_ms: HOUR_MS, ..message(working_hours(4)) };
        assert_eq!(due_times(run(store, publish(vec![given]))), [MONDAY_MS]);
        run(store, delete_office());

        assert_eq!(counts_at(store, MONDAY_MS - 1, &waits_in), (1, 0));
        assert_eq!(counts_at(store, MONDAY_MS, "q"), (0, 1));
        assert_eq!(counts_at(store, MONDAY_MS + HOUR_MS - 1, "q"), (0, 1));
        assert_eq!(counts_at(store, MONDAY_MS + HOUR_MS, "q"), (0, 0));
    }
}
