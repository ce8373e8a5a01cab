//! Tests the limits on the state machine's memory use and on the work done per log entry.

mod backlog;
mod consumers;
mod dead_letters;
mod eviction;
mod fixture;
mod producers;
mod routing;
mod sizes;
mod storage;

use dwell_machine::*;
use fixture::{Fixture, attach, once_at, published, schedule};

#[test]
fn lowering_credit_does_not_free_the_quota_of_held_leases() {
    const MAX: u32 = limits::LEASES_MAX as u32;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    run(Command::DeclareQueue(DeclareQueue {
        queue: "q".into(),
        settings: QueueSettings::default(),
        ..Default::default()
    }));
    let messages = vec![PublishMessage { routing_key: "q".into(), ..PublishMessage::default() }; 100];
    run(Command::Publish(Publish { messages, producer: None }));
    let attach = |consumer_id: &str, credit: u32, attachment: u64| {
        let queue = "q".to_owned();
        let consumer_id = consumer_id.to_owned();
        Command::Attach(Attach {
            queue,
            consumer_id,
            credit,
            attachment,
            session_timeout_ms: 100,
            holding: vec![],
            ..Default::default()
        })
    };
    run(attach("ann", MAX, 1));
    run(Command::SetCredit(SetCredit { consumer: 1, attachment: 1, credit: 1, cancel: false }));
    let refused = Reply::Refused(Refusal::TooManyLeases { limit: limits::LEASES_MAX });
    assert_eq!(run(attach("bob", MAX - 99, 2)), refused);
    assert!(matches!(run(attach("bob", MAX - 100, 2)), Reply::Attached { .. }));
}

#[test]
fn a_user_cannot_take_all_leases_and_removing_the_user_frees_them() {
    let mut fixture = Fixture::new();
    let declare = |queue: &str, user: &str| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..DeclareQueue::default() }).scoped_to_user(user)
    };
    let user = |user: &str, when: PutUserWhen| {
        Command::PutUser(PutUser { user: user.into(), when: when.into(), ..PutUser::default() })
    };
    for command in [user("root", PutUserWhen::First), user("eve", PutUserWhen::New), declare("mine", "eve")] {
        fixture.run(command);
    }
    fixture.run(declare("ours", "ann"));
    let taken = (1..).take_while(|number| {
        let reply = fixture.run(attach("mine", *number).scoped_to_user("eve"));
        assert!(!matches!(reply, Reply::Refused(Refusal::TooManyLeases { .. })));
        matches!(reply, Reply::Attached { .. })
    });
    let most = limits::LEASES_MAX / limits::CREDIT_MAX as usize / 2;
    assert_eq!(taken.count(), most);
    assert!(matches!(fixture.run(attach("ours", 1).scoped_to_user("ann")), Reply::Attached { .. }));
    // A consumer's credit is charged to the quota of the user who attached the consumer, regardless of who declared the
    // queue.
    assert!(matches!(
        fixture.run(attach("ours", 0).scoped_to_user("eve")),
        Reply::Refused(Refusal::UserQuotaExceeded { .. })
    ));

    let removed = fixture.run(Command::RemoveUser(RemoveUser { user: "eve".into() }));
    assert_eq!(removed, Reply::UserRemoved { queues: 1, exchanges: 0, schedules: 0 });
    fixture.release_all("mine");
    assert_eq!(fixture.machine.queue("mine").unwrap().consumers, 0, "sessions must end before their timeout");
}

#[test]
fn consumers_are_charged_to_their_user_and_not_to_the_queue_owner() {
    let mut fixture = Fixture::new();
    for queue in ["open", "other"] {
        fixture.run(
            Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..Default::default() }).scoped_to_user("root"),
        );
    }
    for number in 0..limits::LEASES_MAX as u64 / u64::from(limits::CREDIT_MAX) / 2 {
        assert!(matches!(fixture.run(attach("open", number).scoped_to_user("eve")), Reply::Attached { .. }));
    }
    let is_refused = |fixture: &mut Fixture, user| {
        let receive = Command::Receive(Receive { queue: "other".into(), messages_max: 1, ..Receive::default() });
        [receive, attach("other", 0).scoped_to_user(user)]
            .map(|command| matches!(fixture.run(command), Reply::Refused(_)))
    };
    assert_eq!(is_refused(&mut fixture, "eve"), [false, true]);
    fixture.machine = Machine::open(&fixture.store).unwrap();
    assert_eq!([is_refused(&mut fixture, "eve"), is_refused(&mut fixture, "ann")], [[false, true], [false, false]]);
}

#[test]
fn a_dead_letter_cycle_of_full_queues_does_bounded_work_per_entry() {
    // The cycle has more queues than a message's dead-letter history can hold, so cycle detection never triggers.
    const QUEUES: usize = limits::DEATHS_MAX + 8;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    let name = |queue: usize| format!("q{}", queue % QUEUES);
    let publish = |queue: usize| {
        let message = PublishMessage { routing_key: name(queue), ..PublishMessage::default() };
        Command::Publish(Publish { messages: vec![message], producer: None })
    };
    for queue in 0..QUEUES {
        let settings = QueueSettings {
            messages_max: 1,
            overflow: Overflow::DeadLetterHead.into(),
            dead_letter: Some(DeadLetter { exchange: String::new(), routing_key: Some(name(queue + 1)) }),
            ..QueueSettings::default()
        };
        run(Command::DeclareQueue(DeclareQueue { queue: name(queue), settings, ..Default::default() }));
    }
    for queue in 0..QUEUES {
        run(publish(queue));
    }
    run(publish(0));
    let ready: Vec<u64> = (0..QUEUES).map(|queue| machine.queue(&name(queue)).unwrap().counts.ready).collect();
    assert_eq!(ready.iter().sum::<u64>(), QUEUES as u64 + 1, "no message must be lost: {ready:?}");
    assert_eq!(ready.iter().max(), Some(&2), "a queue must exceed its limit by one: {ready:?}");
}

#[test]
fn a_request_that_exceeds_the_routing_budget_is_refused() {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    fixture.exchange("events", ExchangeKind::Topic);
    // These patterns are expensive to match. Their leading `#` can match at many offsets in a long key of repeated
    // words.
    for number in 0..64_u32 {
        let parts = (0..120).map(|place| if number >> (place % 6) & 1 == 0 { "*" } else { "a" });
        fixture.bind("events", "q", &format!("#.{}", parts.collect::<Vec<_>>().join(".")));
    }
    let mut publish = |message, count| fixture.publish(message, count);
    let refused = Reply::Refused(Refusal::TooMuchRouting { limit: limits::ROUTING_COST_MAX });
    assert_eq!(publish(published("events", &vec!["a"; 127].join(".")), 1), refused);
    assert!(matches!(publish(published("events", "order.eu.paid"), 1000), Reply::Published { .. }));
    assert!(matches!(publish(published("", "q"), 1000), Reply::Published { .. }));
}

#[test]
fn a_request_that_reaches_many_queues_may_make_half_as_many_copies() {
    let mut fixture = Fixture::new();
    fixture.fanout("narrow", 100);
    fixture.fanout("wide", 125);
    assert!(matches!(fixture.publish(published("narrow", ""), 100), Reply::Published { .. }));
    assert!(matches!(fixture.publish(published("wide", ""), 40), Reply::Published { .. }));
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let publish = Command::Publish(Publish { messages: vec![published("wide", ""); 41], producer });
    let refused = Reply::Refused(Refusal::TooManyCopies { copies: 5125, limit: 5000 });
    assert_eq!([fixture.run(publish.clone()) == refused, fixture.run(publish) == refused], [true; 2]);
}

#[test]
fn a_producer_ended_by_a_refusal_stores_no_later_request() {
    for (close_on_error, stored) in [(true, 1), (false, 2)] {
        let mut fixture = Fixture::new();
        fixture.fanout("all", 20);
        let publish = |sequence, messages| {
            let producer = ProducerSequence { producer_id: "p".into(), sequence, close_on_error, ..Default::default() };
            Command::Publish(Publish { messages: vec![published("all", ""); messages], producer: Some(producer) })
        };
        fixture.run(publish(1, 1));
        let refused = fixture.run(publish(2, 1000));
        fixture.machine = Machine::open(&fixture.store).unwrap();
        let behind = fixture.run(publish(3, 1));
        assert_eq!(fixture.ready("all-0"), stored);
        let ended = Reply::Refused(Refusal::ProducerEnded { producer_id: "p".into(), last: 2 });
        let has_ended = fixture.machine.producer(&fixture.store, "p").unwrap().unwrap().has_ended;
        assert_eq!([behind == ended, has_ended], [stored == 1; 2]);
        // Retries of earlier requests must still be accepted, because the original replies may have been lost.
        assert!(matches!(fixture.run(publish(1, 1)), Reply::Published { duplicate: true, .. }));
        assert_eq!(fixture.run(publish(2, 1000)), refused);
    }
}

#[test]
fn dead_letter_fanout_is_incremental_and_complete() {
    const MESSAGES: u32 = 500;
    let mut fixture = Fixture::new();
    fixture.fanout("dead", 50);
    let dead_letter = Some(DeadLetter { exchange: "dead".into(), routing_key: None });
    fixture.declare("q", QueueSettings { dead_letter, ..QueueSettings::default() });
    let messages = vec![published("", "q"); MESSAGES as usize];
    fixture.run(Command::Publish(Publish { messages, producer: None }));
    let receive = Receive { queue: "q".into(), messages_max: MESSAGES, lease_timeout_ms: 60_000, bytes_max: 0 };
    let Reply::Received { deliveries, .. } = fixture.run(Command::Receive(receive)) else {
        panic!("the receive call failed")
    };
    let leases = deliveries.iter().map(|delivery| Lease { sequence: delivery.sequence, token: delivery.token });
    let nack =
        Nack { queue: "q".into(), leases: leases.collect(), reject: true, error: "no".into(), ..Nack::default() };
    fixture.run(Command::Nack(nack));
    let immediate = fixture.ready("dead-0");
    let most = fixture.release_all("dead-0").max(immediate);
    assert!(
        immediate > 0 && most * 50 <= (limits::BACKGROUND_COST_MAX / limits::COST_PER_COPY) as u64 + 50,
        "{immediate}, {most}"
    );
    assert_eq!((fixture.ready("dead-0"), fixture.ready("dead-49")), (MESSAGES.into(), MESSAGES.into()));
    let last = fixture.machine.message(&fixture.store, "dead-0", u64::from(MESSAGES) + 1).unwrap().unwrap();
    assert_eq!(last.record.content.headers["x-last-death-error"], "no");
}

#[test]
fn schedule_fanout_is_incremental_and_complete() {
    const SCHEDULES: u64 = 100;
    let mut fixture = Fixture::new();
    fixture.fanout("all", 100);
    for number in 0..SCHEDULES {
        let declared = fixture.run(schedule(&number.to_string(), published("all", ""), &once_at(1_000)));
        assert_eq!(declared, Reply::ScheduleDeclared { created: true });
    }
    fixture.at_ms = 1_000;
    let most = fixture.release_all("all-0");
    assert!(most * 100 <= (limits::BACKGROUND_COST_MAX / limits::COST_PER_COPY) as u64 + 100, "{most}");
    assert_eq!((fixture.ready("all-0"), fixture.ready("all-99")), (SCHEDULES, SCHEDULES));
}

#[test]
fn overloaded_schedules_delay_only_their_own_user() {
    let mut fixture = Fixture::new();
    fixture.schedules("eve", 3000, &Pattern::Interval(Interval { every_ms: 100, anchor_ms: 0 }));
    fixture.schedules("zoe", 1, &once_at(5_000));
    let delayed = PublishMessage { due_at_ms: 5_000, ..published("", "zoe") };
    fixture.publish(delayed, 1);
    // Simulate an overloaded cluster that fires one batch of schedules every 200 ms. Even at 1,000 schedules per batch,
    // the cluster could handle only a sixth of the load.
    for turn in 1..=26 {
        fixture.at_ms = 200 * turn;
        fixture.run(Command::Release(Release::default()));
        fixture.run(Command::FireSchedules(FireSchedules { turn }));
        fixture.machine = Machine::open(&fixture.store).unwrap();
    }
    assert_eq!(fixture.ready("zoe"), 2);
    assert!(fixture.ready("eve") > 0 && fixture.machine.schedules_pending() > 0);
}

#[test]
fn a_pending_schedule_can_be_changed_and_otherwise_fires_once() {
    const SCHEDULES: usize = 200;
    let mut fixture = Fixture::new();
    fixture.schedules("eve", SCHEDULES, &once_at(1_000));
    fixture.schedules("zoe", 0, &once_at(1_000));
    fixture.at_ms = 1_000;
    fixture.run(Command::Release(Release::default()));
    assert_eq!(fixture.machine.schedule("eve-196", 0).unwrap().fired, 0);
    let pause = ControlSchedule { schedule: "eve-196".into(), control: ScheduleControl::Pause.into() };
    fixture.run(Command::ControlSchedule(pause));
    fixture.run(Command::DeleteSchedule(DeleteSchedule { schedule: "eve-197".into() }));
    let Command::DeclareSchedule(mut update) = schedule("eve-198", published("", "zoe"), &once_at(9_000)) else {
        panic!("wrong command")
    };
    update.version = 1;
    fixture.run(Command::DeclareSchedule(update).scoped_to_user("zoe"));
    fixture.run(schedule("eve-199", published("", "eve"), &once_at(1_000)).scoped_to_user("zoe"));
    let mut restarted =
        Fixture { machine: Machine::open(&fixture.store).unwrap(), store: fixture.store.clone(), ..fixture };
    for fixture in [&mut fixture, &mut restarted] {
        fixture.release_all("eve");
        assert_eq!((fixture.ready("eve"), fixture.ready("zoe")), (SCHEDULES as u64 - 3, 1));
    }
    assert!(fixture.store.rows().eq(restarted.store.rows()));
}

#[test]
fn the_cost_of_a_recall_by_id_grows_with_its_matches() {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    let [one, many] = [1, 100].map(|count| {
        let content = Content { message_id: "m".into(), ..Default::default() };
        fixture.publish(PublishMessage { routing_key: "q".into(), content, ..Default::default() }, count);
        let mutation = Some(Mutation::Recall(Default::default()));
        let recall = MutateById { queue: "q".into(), message_id: "m".into(), mutation, ..Default::default() };
        fixture.machine.apply(&mut fixture.store, 1, vec![Command::MutateById(recall)]).unwrap().costs[0]
    });
    assert!(one > 0 && many == 100 * one, "{one}, {many}");
}

#[test]
fn a_refused_command_reports_its_cost() {
    let mut fixture = Fixture::new();
    fixture.fanout("all", 3);
    fixture.run(Command::DeclareQueue(DeclareQueue { queue: "one".into(), ..Default::default() }));
    let to = |exchange: &str, key: &str| PublishMessage {
        exchange: exchange.into(),
        routing_key: key.into(),
        ..Default::default()
    };
    let requests = [vec![to("", "one")], vec![to("all", ""), to("", "missing")], vec![to("all", "")]];
    let commands = requests.map(|messages| Command::Publish(Publish { messages, producer: None }));
    let applied = fixture.machine.apply(&mut fixture.store, 1, commands.into()).unwrap();
    assert!(matches!(applied.replies[1], Reply::Refused(_)));
    let [named, refused, copied] = applied.costs[..] else { panic!("{applied:?}") };
    assert!(named == 0 && 0 < refused && refused < copied, "{:?}", applied.costs);
}

#[test]
fn an_entry_grants_a_bounded_number_of_leases() {
    const MESSAGES: u64 = limits::CREDIT_MAX as u64;
    let mut fixture = Fixture::new();
    for (queue, requests) in [("long", 10), ("short", 1)] {
        fixture.declare(queue, QueueSettings::default());
        (0..requests).for_each(|_| drop(fixture.publish(published("", queue), 1000)));
    }
    let leased = |fixture: &Fixture| ["long", "short"].map(|queue| fixture.machine.queue(queue).unwrap().counts.leased);
    let most = limits::DISPATCHED_MAX as u64;
    fixture.machine.apply(&mut fixture.store, 1, vec![attach("long", 1), attach("short", 2)]).unwrap();
    assert_eq!((leased(&fixture), fixture.machine.queues_pending_dispatch()), ([most, 0], 2));
    fixture.machine = Machine::open(&fixture.store).unwrap();
    fixture.run(Command::Release(Release::default()));
    assert_eq!(leased(&fixture), [most + most / 2, 1000], "both queues must make progress");
    fixture.release_all("long");
    assert_eq!((leased(&fixture), fixture.machine.queues_pending_dispatch()), ([MESSAGES, 1000], 0));
}

#[test]
fn producers_with_many_outcomes_expire_incrementally() {
    const PRODUCERS: usize = 200;
    let mut fixture = Fixture::new();
    for (number, sequence) in
        (0..PRODUCERS).flat_map(|number| (1..=limits::PRODUCER_WINDOW).map(move |it| (number, it)))
    {
        let producer = Some(ProducerSequence { producer_id: number.to_string(), sequence, ..Default::default() });
        fixture.run(Command::Publish(Publish { messages: vec![published("", "missing")], producer }));
    }
    let known = |fixture: &Fixture| fixture.store.rows().filter(|(table, ..)| *table == Table::Producers).count();
    fixture.at_ms += limits::PRODUCER_IDLE_MS;
    fixture.run(Command::Release(Release::default()));
    assert!((PRODUCERS / 2..PRODUCERS).contains(&known(&fixture)), "{}", known(&fixture));
    fixture.declare("q", QueueSettings::default());
    fixture.release_all("q");
    assert_eq!(known(&fixture), 0);
}

#[test]
fn a_full_request_to_a_wide_consistent_hash_exchange_routes_identically_after_a_restart() {
    let mut fixture = Fixture::new();
    fixture.exchange("shards", ExchangeKind::ConsistentHash);
    let queues: Vec<String> = (0..256).map(|number| format!("q{number}")).collect();
    for (number, queue) in queues.iter().enumerate() {
        fixture.declare(queue, QueueSettings::default());
        fixture.bind("shards", queue, &(2 + number % 3).to_string());
        fixture.bind("shards", queue, "1");
    }
    let mut restarted =
        Fixture { machine: Machine::open(&fixture.store).unwrap(), store: fixture.store.clone(), ..fixture };
    for fixture in [&mut fixture, &mut restarted] {
        let messages = (0..1000).map(|key| published("shards", &key.to_string())).collect();
        fixture.run(Command::Publish(Publish { messages, producer: None }));
        assert_eq!(queues.iter().map(|queue| fixture.ready(queue)).sum::<u64>(), 1000);
    }
    assert!(fixture.store.rows().eq(restarted.store.rows()));
}
