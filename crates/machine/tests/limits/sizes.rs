//! What is large counts for more than what is small.

use std::collections::BTreeMap;

use dwell_machine::*;

use crate::bench::{Bench, once_at, published, schedule};

const MIB: usize = 1024 * 1024;

fn headers(count: usize, value: &str) -> BTreeMap<String, String> {
    (0..count).map(|number| (number.to_string(), value.to_owned())).collect()
}

fn large(exchange: &str, routing_key: &str, bytes: usize) -> PublishMessage {
    let content = Content { body: vec![0; bytes].into(), ..Content::default() };
    PublishMessage { content, ..published(exchange, routing_key) }
}

#[test]
fn headers_are_copied_up_to_a_limit_and_a_body_is_shared() {
    let mut bench = Bench::new();
    bench.fanout("all", 300);
    let content = Content { headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
    let refused = bench.publish(PublishMessage { content, ..published("all", "") }, 1);
    assert!(matches!(refused, Reply::Refused(Refusal::TooMuchCopying { .. })), "{refused:?}");
    assert!(matches!(bench.publish(large("all", "", MIB), 1), Reply::Published { .. }));
    assert_eq!(bench.ready("all-299"), 1);
}

#[test]
fn large_messages_become_dead_letters_a_few_at_a_time() {
    let mut bench = Bench::new();
    bench.declare("dead", QueueSettings::default());
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    bench.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
    bench.publish(large("", "q", MIB), 30);
    let most = bench.release_all("dead");
    assert!(most <= 8 && bench.ready("dead") == 30, "{most}");
}

#[test]
fn a_dead_letter_with_large_headers_reaches_many_queues_in_parts_and_each_once() {
    const QUEUES: usize = 300;
    for (format, is_in_parts) in [(FORMAT_OF_PARTS - 1, false), (FORMAT_OF_PARTS, true)] {
        let mut bench = Bench::of_format(format);
        bench.fanout("all", QUEUES);
        let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
        bench.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
        let content = Content { body: "body".into(), headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
        bench.publish(PublishMessage { content, ..published("", "q") }, 1);
        let copies =
            |bench: &Bench| (0..QUEUES).map(|number| bench.ready(&format!("all-{number}"))).collect::<Vec<_>>();
        bench.at_ms += 10;
        bench.run(Command::Release(Release {}));
        assert_eq!(copies(&bench).contains(&0), is_in_parts);
        bench.machine = Machine::open(&bench.store).unwrap();
        bench.release_all("q");
        assert_eq!(copies(&bench), [1; QUEUES]);
        let totals = bench.machine.queue("q").unwrap().totals;
        assert_eq!((totals.dead_lettered, totals.dead_letters_lost), (1, 0));
        let (state, filter, cursor) = (MessageState::Ready, Filter::default(), Default::default());
        let last = Browse { queue: "all-299".into(), state, filter, cursor, limit: 1, with_bodies: true };
        let letter = bench.machine.browse(&bench.store, &last).unwrap().unwrap().messages.remove(0).record;
        assert_eq!((&letter.content.body[..], letter.deaths.len(), letter.deaths[0].count), (&b"body"[..], 1, 1));
        let messages = bench.store.rows().filter(|(table, ..)| *table == Table::Messages).count();
        assert_eq!(messages, QUEUES, "the one that died is gone");
    }
}

#[test]
fn dead_letters_that_were_left_for_later_go_on_when_their_queue_is_deleted() {
    const QUEUES: usize = 200;
    let mut bench = Bench::new();
    bench.fanout("all", QUEUES);
    // Its messages share their bodies with those of another queue.
    bench.fanout("both", 1);
    let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
    bench.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
    bench.bind("both", "q", "");
    let content = Content { body: "body".into(), headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
    bench.publish(PublishMessage { content, ..published("both", "") }, 5);
    bench.at_ms += 10;
    bench.run(Command::Release(Release {}));
    let delete = |queue: &str| Command::DeleteQueue(DeleteQueue { queue: queue.into(), ..Default::default() });
    assert_eq!(bench.run(delete("q")), Reply::QueueDeleted { messages: 0 }, "all have died");
    bench.machine = Machine::open(&bench.store).unwrap();
    bench.release_all("all-0");
    for queue in (0..QUEUES).map(|number| format!("all-{number}")) {
        assert_eq!(bench.run(delete(&queue)), Reply::QueueDeleted { messages: 5 }, "{queue}");
    }
    bench.run(delete("both-0"));
    bench.declare("last", QueueSettings::default());
    bench.release_all("last");
    let rows = |wanted| bench.store.rows().filter(|(table, ..)| *table == wanted).count();
    assert_eq!([Table::Queues, Table::Messages, Table::Bodies, Table::BodyShares].map(rows), [1, 0, 0, 0]);
}

#[test]
fn a_step_of_a_recall_by_header_and_a_page_without_bodies_read_a_few_large_messages() {
    let mut bench = Bench::new();
    bench.declare("q", QueueSettings::default());
    bench.publish(large("", "q", MIB), 30);
    let filter = Filter { headers: headers(1, "no such"), ..Filter::default() };
    let revision = Some(Revision::Recall(Recall {}));
    let step = bench.run(Command::ReviseMatching(ReviseMatching {
        queue: "q".into(),
        filter,
        revision,
        ..Default::default()
    }));
    assert!(matches!(step, Reply::RevisedMatching { examined: 8, next: Some(_), .. }), "{step:?}");
    let (state, filter, cursor) = (MessageState::Ready, Filter::default(), Default::default());
    let browse = Browse { queue: "q".into(), state, filter, cursor, limit: 100, with_bodies: false };
    let page = bench.machine.browse(&bench.store, &browse).unwrap().unwrap();
    assert_eq!((page.messages.len(), page.next.is_some()), (8, true));
}

#[test]
fn bindings_and_schedules_of_a_user_take_no_more_memory_than_is_left_for_others() {
    let mut bench = Bench::new();
    bench.declare("q", QueueSettings::default());
    for user in ["eve", "ann"] {
        bench.run(
            Command::DeclareExchange(DeclareExchange { exchange: user.into(), ..Default::default() }).of_user(user),
        );
    }
    let bind = |exchange: &str, number: usize| {
        let (exchange, destination, routing_key) = (exchange.into(), "q".into(), number.to_string());
        Command::Bind(Binding { exchange, destination, routing_key, headers: headers(256, ""), ..Binding::default() })
    };
    let is_refused = |reply| matches!(reply, Reply::Refused(Refusal::ShareUsedUp { .. }));
    let bound = (0..1000).take_while(|number| !is_refused(bench.run(bind("eve", *number)))).count();
    assert!((200..300).contains(&bound), "{bound}");
    let nightly = || schedule("nightly", large("", "q", MIB), &once_at(1000)).of_user("eve");
    bench.machine = Machine::open(&bench.store).unwrap();
    assert!(is_refused(bench.run(nightly())) && !is_refused(bench.run(bind("ann", 0))));
    bench.run(Command::DeleteExchange(DeleteExchange { exchange: "eve".into(), ..Default::default() }));
    assert_eq!(bench.run(nightly()), Reply::ScheduleDeclared { created: true });
}
