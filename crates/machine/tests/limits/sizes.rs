//! Tests the limits that depend on the size of messages and definitions.

use std::collections::BTreeMap;

use dwell_machine::*;

use crate::limits::fixture::{Fixture, once_at, published, schedule};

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
    let mut fixture = Fixture::new();
    fixture.fanout("all", 300);
    let content = Content { headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
    let refused = fixture.publish(PublishMessage { content, ..published("all", "") }, 1);
    assert!(matches!(refused, Reply::Refused(Refusal::TooMuchCopying { .. })), "{refused:?}");
    assert!(matches!(fixture.publish(large("all", "", MIB), 1), Reply::Published { .. }));
    assert_eq!(fixture.ready("all-299"), 1);
}

#[test]
fn large_messages_become_dead_letters_a_few_at_a_time() {
    let mut fixture = Fixture::new();
    fixture.declare("dead", QueueSettings::default());
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    fixture.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
    fixture.publish(large("", "q", MIB), 30);
    let most = fixture.release_all("dead");
    assert!(most <= 8 && fixture.ready("dead") == 30, "{most}");
}

#[test]
fn a_dead_letter_with_large_headers_fans_out_in_batches_without_duplicates() {
    const QUEUES: usize = 300;
    let mut fixture = Fixture::new();
    fixture.fanout("all", QUEUES);
    let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
    fixture.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
    let content = Content { body: "body".into(), headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
    fixture.publish(PublishMessage { content, ..published("", "q") }, 1);
    let copies =
        |fixture: &Fixture| (0..QUEUES).map(|number| fixture.ready(&format!("all-{number}"))).collect::<Vec<_>>();
    fixture.at_ms += 10;
    fixture.run(Command::Release(Release::default()));
    assert!(copies(&fixture).contains(&0));
    fixture.machine = Machine::open(&fixture.store).unwrap();
    fixture.release_all("q");
    assert_eq!(copies(&fixture), [1; QUEUES]);
    let totals = fixture.machine.queue("q").unwrap().totals;
    assert_eq!((totals.dead_lettered, totals.dead_letters_lost), (1, 0));
    let state = MessageState::Ready;
    let filter = Filter::default();
    let cursor = Default::default();
    let last = Browse { queue: "all-299".into(), state, filter, cursor, limit: 1, with_bodies: true };
    let letter = fixture.machine.browse(&fixture.store, &last).unwrap().unwrap().messages.remove(0).record;
    assert_eq!((&letter.content.body[..], letter.deaths.len(), letter.deaths[0].count), (&b"body"[..], 1, 1));
    let messages = fixture.store.rows().filter(|(table, ..)| *table == Table::Messages).count();
    assert_eq!(messages, QUEUES, "the original message must be deleted");
}

#[test]
fn deferred_dead_letters_survive_the_deletion_of_their_queue() {
    const QUEUES: usize = 200;
    let mut fixture = Fixture::new();
    fixture.fanout("all", QUEUES);
    // Bind a second queue so that it shares message bodies with `q`.
    fixture.fanout("both", 1);
    let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
    fixture.declare("q", QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() });
    fixture.bind("both", "q", "");
    let content = Content { body: "body".into(), headers: headers(1, &"x".repeat(60_000)), ..Content::default() };
    fixture.publish(PublishMessage { content, ..published("both", "") }, 5);
    fixture.at_ms += 10;
    fixture.run(Command::Release(Release::default()));
    let delete = |queue: &str| Command::DeleteQueue(DeleteQueue { queue: queue.into(), ..Default::default() });
    assert_eq!(fixture.run(delete("q")), Reply::QueueDeleted { messages: 0 }, "all messages must have expired");
    fixture.machine = Machine::open(&fixture.store).unwrap();
    fixture.release_all("all-0");
    for queue in (0..QUEUES).map(|number| format!("all-{number}")) {
        assert_eq!(fixture.run(delete(&queue)), Reply::QueueDeleted { messages: 5 }, "{queue}");
    }
    fixture.run(delete("both-0"));
    fixture.declare("last", QueueSettings::default());
    fixture.release_all("last");
    let rows = |wanted| fixture.store.rows().filter(|(table, ..)| *table == wanted).count();
    assert_eq!([Table::Queues, Table::Messages, Table::Bodies, Table::BodyShares].map(rows), [1, 0, 0, 0]);
}

#[test]
fn recall_steps_and_browse_pages_limit_the_bytes_read() {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    fixture.publish(large("", "q", MIB), 30);
    let filter = Filter { headers: headers(1, "no such"), ..Filter::default() };
    let mutation = Some(Mutation::Recall(Recall {}));
    let step = fixture.run(Command::MutateMatching(MutateMatching {
        queue: "q".into(),
        filter,
        mutation,
        ..Default::default()
    }));
    assert!(matches!(&step, Reply::MutatedMatching { counts, next: Some(_), .. } if counts.examined == 8), "{step:?}");
    let state = MessageState::Ready;
    let filter = Filter::default();
    let cursor = Default::default();
    let browse = Browse { queue: "q".into(), state, filter, cursor, limit: 100, with_bodies: false };
    let page = fixture.machine.browse(&fixture.store, &browse).unwrap().unwrap();
    assert_eq!((page.messages.len(), page.next.is_some()), (8, true));
}

#[test]
fn bindings_and_schedules_share_a_per_user_memory_quota() {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    for user in ["eve", "ann"] {
        fixture.run(
            Command::DeclareExchange(DeclareExchange { exchange: user.into(), ..Default::default() })
                .scoped_to_user(user),
        );
    }
    let bind = |exchange: &str, number: usize| {
        let exchange = exchange.into();
        let destination = "q".into();
        let routing_key = number.to_string();
        Command::Bind(Binding { exchange, destination, routing_key, headers: headers(256, ""), ..Binding::default() })
    };
    let is_refused = |reply| matches!(reply, Reply::Refused(Refusal::UserQuotaExceeded { .. }));
    let bound = (0..1000).take_while(|number| !is_refused(fixture.run(bind("eve", *number)))).count();
    assert!((200..300).contains(&bound), "{bound}");
    let nightly = || schedule("nightly", large("", "q", MIB), &once_at(1000)).scoped_to_user("eve");
    fixture.machine = Machine::open(&fixture.store).unwrap();
    assert!(is_refused(fixture.run(nightly())) && !is_refused(fixture.run(bind("ann", 0))));
    fixture.run(Command::DeleteExchange(DeleteExchange { exchange: "eve".into(), ..Default::default() }));
    assert_eq!(fixture.run(nightly()), Reply::ScheduleDeclared { created: true });
}
