//! What bounds the machine's memory, and the work of an entry.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its closures too")]

#[path = "limits/bench.rs"]
mod bench;
#[path = "limits/sizes.rs"]
mod sizes;

use bench::{Bench, attach, once_at, published, schedule};
use dwell_machine::*;

#[test]
fn credit_that_was_lowered_below_what_is_held_does_not_make_room_for_more_leases() {
    const MAX: u32 = limits::LEASES_MAX as u32;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    run(Command::adopt_current_format());
    run(Command::DeclareQueue(DeclareQueue {
        queue: "q".into(),
        settings: QueueSettings::default(),
        ..Default::default()
    }));
    let messages = vec![PublishMessage { routing_key: "q".into(), ..PublishMessage::default() }; 100];
    run(Command::Publish(Publish { messages, producer: None }));
    let attach = |consumer_id: &str, credit: u32, attachment: u64| {
        let (queue, consumer_id) = ("q".to_owned(), consumer_id.to_owned());
        Command::Attach(Attach {
            queue,
            consumer_id,
            credit,
            attachment,
            session_timeout_ms: 100,
            holding: vec![],
            rules: Attach::RULES,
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
fn a_user_who_takes_all_leases_that_he_can_leaves_some_and_all_are_back_when_he_is_removed() {
    let mut bench = Bench::new();
    let declare = |queue: &str, user: &str| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..DeclareQueue::default() }).of_user(user)
    };
    let user = |user: &str, when: PutUserWhen| {
        Command::PutUser(PutUser { user: user.into(), when: when.into(), ..PutUser::default() })
    };
    for command in [user("root", PutUserWhen::First), user("eve", PutUserWhen::New), declare("mine", "eve")] {
        bench.run(command);
    }
    bench.run(declare("ours", "ann"));
    let taken = (1..).take_while(|number| {
        let reply = bench.run(attach("mine", *number).of_user("eve"));
        assert!(!matches!(reply, Reply::Refused(Refusal::TooManyLeases { .. })));
        matches!(reply, Reply::Attached { .. })
    });
    let most = limits::LEASES_MAX / limits::CREDIT_MAX as usize / 2;
    assert_eq!(taken.count(), most);
    assert!(matches!(bench.run(attach("ours", 1).of_user("ann")), Reply::Attached { .. }));
    // Whoever declared the queue: what a consumer takes counts for its own user.
    assert!(matches!(bench.run(attach("ours", 0).of_user("eve")), Reply::Refused(Refusal::ShareUsedUp { .. })));

    let removed = bench.run(Command::RemoveUser(RemoveUser { user: "eve".into() }));
    assert_eq!(removed, Reply::UserRemoved { queues: 1, exchanges: 0, schedules: 0 });
    bench.release_all("mine");
    assert_eq!(bench.machine.queue("mine").unwrap().consumers, 0, "although they had a day");
}

#[test]
fn who_may_read_one_queue_does_not_use_up_the_share_of_the_others_that_an_administrator_has_declared() {
    let mut bench = Bench::of_format(FORMAT_OF_AIMS);
    for queue in ["open", "other"] {
        bench.run(Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..Default::default() }).of_user("root"));
    }
    for number in 0..limits::LEASES_MAX as u64 / u64::from(limits::CREDIT_MAX) / 2 {
        assert!(matches!(bench.run(attach("open", number).of_user("eve")), Reply::Attached { .. }));
    }
    let is_refused = |bench: &mut Bench, user| {
        let receive = Command::Receive(Receive { queue: "other".into(), messages_max: 1, ..Receive::default() });
        [receive, attach("other", 0).of_user(user)].map(|command| matches!(bench.run(command), Reply::Refused(_)))
    };
    assert_eq!(is_refused(&mut bench, "ann"), [true, true], "as older nodes have it");
    bench.run(Command::adopt_current_format());
    assert_eq!(is_refused(&mut bench, "eve"), [false, true]);
    bench.machine = Machine::open(&bench.store).unwrap();
    assert_eq!([is_refused(&mut bench, "eve"), is_refused(&mut bench, "ann")], [[false, true], [false, false]]);
}

#[test]
fn full_queues_whose_dead_letters_go_around_end_an_entry_after_bounded_work() {
    // More than a message remembers of its deaths, so that none meets a queue that it knows.
    const QUEUES: usize = limits::DEATHS_MAX + 8;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    run(Command::adopt_current_format());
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
    assert_eq!(ready.iter().sum::<u64>(), QUEUES as u64 + 1, "nothing is lost: {ready:?}");
    assert_eq!(ready.iter().max(), Some(&2), "one stands above its queue's limit: {ready:?}");
}

#[test]
fn a_request_whose_queues_take_too_long_to_find_is_refused_and_others_are_not() {
    let mut bench = Bench::new();
    bench.declare("q", QueueSettings::default());
    bench.exchange("events", ExchangeKind::Topic);
    // After the first word any number of them match the key of a long row of equal ones, at many places at once.
    for number in 0..64_u32 {
        let parts = (0..120).map(|place| if number >> (place % 6) & 1 == 0 { "*" } else { "a" });
        bench.bind("events", "q", &format!("#.{}", parts.collect::<Vec<_>>().join(".")));
    }
    let mut publish = |message, count| bench.publish(message, count);
    let refused = Reply::Refused(Refusal::TooMuchRouting { limit: limits::LOOKS_MAX });
    assert_eq!(publish(published("events", &vec!["a"; 127].join(".")), 1), refused);
    assert!(matches!(publish(published("events", "order.eu.paid"), 1000), Reply::Published { .. }));
    assert!(matches!(publish(published("", "q"), 1000), Reply::Published { .. }));
}

#[test]
fn a_request_that_reaches_many_queues_may_make_half_as_many_copies() {
    for (format, is_bounded) in [(FORMAT_OF_RETRIES - 1, false), (FORMAT_OF_RETRIES, true)] {
        let mut bench = Bench::of_format(format);
        bench.fanout("narrow", 100);
        bench.fanout("wide", 125);
        assert!(matches!(bench.publish(published("narrow", ""), 100), Reply::Published { .. }));
        assert!(matches!(bench.publish(published("wide", ""), 40), Reply::Published { .. }));
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
        let publish = Command::Publish(Publish { messages: vec![published("wide", ""); 41], producer });
        let refused = Reply::Refused(Refusal::TooManyCopies { copies: 5125, limit: 5000 });
        assert_eq!([bench.run(publish.clone()) == refused, bench.run(publish) == refused], [is_bounded; 2]);
    }
}

#[test]
fn nothing_that_was_sent_behind_a_refused_request_is_stored_if_that_ends_its_producer() {
    for (format, ends_if_refused, stored) in
        [(FORMAT_OF_RETRIES, true, 1), (FORMAT_OF_RETRIES, false, 2), (FORMAT_OF_RETRIES - 1, true, 2)]
    {
        let mut bench = Bench::of_format(format);
        bench.fanout("all", 20);
        let publish = |sequence, messages| {
            let producer =
                ProducerSequence { producer_id: "p".into(), sequence, ends_if_refused, ..Default::default() };
            Command::Publish(Publish { messages: vec![published("all", ""); messages], producer: Some(producer) })
        };
        bench.run(publish(1, 1));
        let refused = bench.run(publish(2, 1000));
        bench.machine = Machine::open(&bench.store).unwrap();
        let behind = bench.run(publish(3, 1));
        assert_eq!(bench.ready("all-0"), stored);
        let ended = Reply::Refused(Refusal::ProducerEnded { producer_id: "p".into(), last: 2 });
        let told = bench.machine.producer(&bench.store, "p").unwrap().unwrap().has_ended;
        assert_eq!([behind == ended, told], [stored == 1; 2]);
        // Their answers may have been lost.
        assert!(matches!(bench.run(publish(1, 1)), Reply::Published { duplicate: true, .. }));
        assert_eq!(bench.run(publish(2, 1000)), refused);
    }
}

#[test]
fn dead_letters_that_go_to_many_queues_are_made_little_by_little_and_none_is_lost() {
    const MESSAGES: u32 = 500;
    let mut bench = Bench::new();
    bench.fanout("dead", 50);
    let dead_letter = Some(DeadLetter { exchange: "dead".into(), routing_key: None });
    bench.declare("q", QueueSettings { dead_letter, ..QueueSettings::default() });
    let messages = vec![published("", "q"); MESSAGES as usize];
    bench.run(Command::Publish(Publish { messages, producer: None }));
    let receive = Receive { queue: "q".into(), messages_max: MESSAGES, lease_timeout_ms: 60_000, bytes_max: 0 };
    let Reply::Received { deliveries, .. } = bench.run(Command::Receive(receive)) else {
        panic!("nothing is received")
    };
    let leases = deliveries.iter().map(|delivery| Lease { sequence: delivery.sequence, token: delivery.token });
    let nack =
        Nack { queue: "q".into(), leases: leases.collect(), reject: true, reason: "no".into(), ..Nack::default() };
    bench.run(Command::Nack(nack));
    let at_once = bench.ready("dead-0");
    let most = bench.release_all("dead-0").max(at_once);
    assert!(
        at_once > 0 && most * 50 <= (limits::ERRANDS_MAX / limits::LOOKS_PER_COPY) as u64 + 50,
        "{at_once}, {most}"
    );
    assert_eq!((bench.ready("dead-0"), bench.ready("dead-49")), (MESSAGES.into(), MESSAGES.into()));
    let last = bench.machine.message(&bench.store, "dead-0", u64::from(MESSAGES) + 1).unwrap().unwrap();
    assert_eq!(last.record.content.headers["x-last-death-explanation"], "no");
}

#[test]
fn schedules_that_fire_at_once_into_many_queues_do_so_little_by_little_and_each_fires() {
    const SCHEDULES: u64 = 100;
    let mut bench = Bench::new();
    bench.fanout("all", 100);
    for number in 0..SCHEDULES {
        let declared = bench.run(schedule(&number.to_string(), published("all", ""), &once_at(1_000)));
        assert_eq!(declared, Reply::ScheduleDeclared { created: true });
    }
    bench.at_ms = 1_000;
    let most = bench.release_all("all-0");
    assert!(most * 100 <= (limits::ERRANDS_MAX / limits::LOOKS_PER_COPY) as u64 + 100, "{most}");
    assert_eq!((bench.ready("all-0"), bench.ready("all-99")), (SCHEDULES, SCHEDULES));
}

#[test]
fn schedules_that_fire_more_than_can_be_stored_make_only_those_of_their_own_user_late() {
    let mut bench = Bench::new();
    bench.schedules("eve", 3000, &Pattern::Interval(Interval { every_ms: 100, anchor_ms: 0 }));
    bench.schedules("zoe", 1, &once_at(5_000));
    let delayed = PublishMessage { deliver_at_ms: 5_000, ..published("", "zoe") };
    bench.publish(delayed, 1);
    // A cluster that has time for a step each 200 ms: a sixth of what would be needed, if a step fired a thousand.
    for turn in 1..=26 {
        bench.at_ms = 200 * turn;
        bench.run(Command::Release(Release {}));
        bench.run(Command::FireSchedules(FireSchedules { turn }));
        bench.machine = Machine::open(&bench.store).unwrap();
    }
    assert_eq!(bench.ready("zoe"), 2);
    assert!(bench.ready("eve") > 0 && bench.machine.schedules_in_line() > 0);
}

#[test]
fn a_schedule_in_line_may_be_paused_deleted_replaced_or_taken_over_and_else_fires_once() {
    const SCHEDULES: usize = 200;
    let mut bench = Bench::new();
    bench.schedules("eve", SCHEDULES, &once_at(1_000));
    bench.schedules("zoe", 0, &once_at(1_000));
    bench.at_ms = 1_000;
    bench.run(Command::Release(Release {}));
    assert_eq!(bench.machine.schedule("eve-196", 0).unwrap().fired, 0);
    let pause = ControlSchedule { schedule: "eve-196".into(), control: ScheduleControl::Pause.into() };
    bench.run(Command::ControlSchedule(pause));
    bench.run(Command::DeleteSchedule(DeleteSchedule { schedule: "eve-197".into() }));
    bench.run(schedule("eve-198", published("", "zoe"), &once_at(9_000)).of_user("zoe"));
    bench.run(schedule("eve-199", published("", "eve"), &once_at(1_000)).of_user("zoe"));
    let mut restarted = Bench { machine: Machine::open(&bench.store).unwrap(), store: bench.store.clone(), ..bench };
    for bench in [&mut bench, &mut restarted] {
        bench.release_all("eve");
        assert_eq!((bench.ready("eve"), bench.ready("zoe")), (SCHEDULES as u64 - 3, 1));
    }
    assert!(bench.store.rows().eq(restarted.store.rows()));
}

#[test]
fn what_a_command_has_cost_is_told_also_if_it_is_refused() {
    let mut bench = Bench::new();
    bench.fanout("all", 3);
    bench.run(Command::DeclareQueue(DeclareQueue { queue: "one".into(), ..Default::default() }));
    let to = |exchange: &str, key: &str| PublishMessage {
        exchange: exchange.into(),
        routing_key: key.into(),
        ..Default::default()
    };
    let requests = [vec![to("", "one")], vec![to("all", ""), to("", "missing")], vec![to("all", "")]];
    let commands = requests.map(|messages| Command::Publish(Publish { messages, producer: None }));
    let applied = bench.machine.apply(&mut bench.store, 1, commands.into()).unwrap();
    assert!(matches!(applied.replies[1], Reply::Refused(_)));
    let [named, refused, copied] = applied.costs[..] else { panic!("{applied:?}") };
    assert!(named == 0 && 0 < refused && refused < copied, "{:?}", applied.costs);
}

#[test]
fn an_entry_grants_so_many_leases_and_release_steps_do_the_rest() {
    const MESSAGES: u64 = limits::CREDIT_MAX as u64;
    let mut bench = Bench::new();
    for (queue, requests) in [("long", 10), ("short", 1)] {
        bench.declare(queue, QueueSettings::default());
        (0..requests).for_each(|_| drop(bench.publish(published("", queue), 1000)));
    }
    let leased = |bench: &Bench| ["long", "short"].map(|queue| bench.machine.queue(queue).unwrap().counts.leased);
    let most = limits::DISPATCHED_MAX as u64;
    bench.machine.apply(&mut bench.store, 1, vec![attach("long", 1), attach("short", 2)]).unwrap();
    assert_eq!((leased(&bench), bench.machine.queues_behind()), ([most, 0], 2));
    bench.machine = Machine::open(&bench.store).unwrap();
    bench.run(Command::Release(Release {}));
    assert_eq!(leased(&bench), [most + most / 2, 1000], "neither waits for the other");
    bench.release_all("long");
    assert_eq!((leased(&bench), bench.machine.queues_behind()), ([MESSAGES, 1000], 0));
}

#[test]
fn producers_with_many_outcomes_are_forgotten_little_by_little() {
    const PRODUCERS: usize = 200;
    let mut bench = Bench::new();
    for (number, sequence) in
        (0..PRODUCERS).flat_map(|number| (1..=limits::PRODUCER_WINDOW).map(move |it| (number, it)))
    {
        let producer = Some(ProducerSequence { producer_id: number.to_string(), sequence, ..Default::default() });
        bench.run(Command::Publish(Publish { messages: vec![published("", "missing")], producer }));
    }
    let known = |bench: &Bench| bench.store.rows().filter(|(table, ..)| *table == Table::Producers).count();
    bench.at_ms += limits::PRODUCER_IDLE_MS;
    bench.run(Command::Release(Release {}));
    assert!((PRODUCERS / 2..PRODUCERS).contains(&known(&bench)), "{}", known(&bench));
    bench.declare("q", QueueSettings::default());
    bench.release_all("q");
    assert_eq!(known(&bench), 0);
}
