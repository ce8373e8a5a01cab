//! States of 0.3.0 that its golden backup lacks. Each test builds one with the current rules, and then gives the rows
//! that matter their old form.

use bytes::Bytes;
use dwell_machine::*;
use prost::Message as _;

use super::fixture::*;
use super::held::{delayed, later};

/// Replaces the value of each row of a table.
fn rewrite(node: &mut Node, table: Table, change: impl Fn(Bytes) -> Bytes) {
    let rows = node.store.rows().filter(|row| row.0 == table);
    for (row_key, value) in Vec::from_iter(rows.map(|(_, row_key, value)| (row_key.to_vec(), value))) {
        node.store.delete(table, &row_key);
        node.store.put(table, &row_key, change(value));
    }
}

fn run_conversion(node: &mut Node) -> Vec<Change> {
    // The counts already have their new form, and these tests do not use them.
    rewrite(node, Table::DueCounts, |value| value.slice(..1));
    let changes = convert::<_, StoreError>(&mut node.store, &mut |_| Ok(())).unwrap();
    node.machine = Machine::open(&node.store).unwrap();
    changes
}

fn with_push(push: PushSettings) -> QueueSettings {
    QueueSettings { push: Some(Box::new(push)), ..Default::default() }
}

#[test]
fn a_push_queue_sends_the_same_requests_and_hides_its_query() {
    for (secret, format) in [(Some(PushSecret { key: "k".into() }), PushFormat::Envelope), (None, PushFormat::Raw)] {
        let is_unsigned = secret.is_none();
        let mut node = Node::new(with_push(PushSettings { url: "u?token=t".into(), secret, ..Default::default() }));
        let changes = run_conversion(&mut node);

        let queue = node.machine.push_queues().remove(0);
        assert_eq!([queue.url().as_str(), queue.settings.url.as_str()], ["u?token=t", "u?..."]);
        assert_eq!((queue.settings.format(), queue.settings.unsigned), (format, is_unsigned));
        assert_eq!(changes.len(), usize::from(is_unsigned));
    }
}

#[test]
fn a_dead_letter_gets_its_push_headers_back_when_it_is_retried() {
    let push =
        with_push(PushSettings { url: "u".into(), message_headers: vec!["tenant".into()], ..Default::default() });
    let mut node = Node::new(QueueSettings { push: push.push, ..dead_letters_to("dead") });
    node.apply(declare("dead", QueueSettings::default()));
    let mut message = job("a");
    message.content.headers.insert("dwell-push-header-tenant".into(), "t".into());
    node.publish([message]);
    node.receive(1);
    node.reject(0);

    rewrite(&mut node, Table::Messages, |value| {
        let mut message = MessageRecord::decode(value.slice(1..)).unwrap();
        message.content.headers.remove(PUSH_QUEUE_HEADER).unwrap();
        [&value[..1], &message.encode_to_vec()].concat().into()
    });
    let unlisted = Change::UnlistedPushHeaders { queue: QUEUE.into(), headers: vec!["tenant".into()] };
    assert!(run_conversion(&mut node).contains(&unlisted));

    node.bulk(retry_all("dead"));
    node.receive(1);
    let message = read_message(&node.store, node.view().id, node.runs[1].lease.sequence).unwrap().unwrap();
    assert!(push_headers_apply(&message.content.headers, QUEUE));
}

#[test]
fn an_early_copy_is_removed_only_if_a_held_message_replaces_it() {
    for (action, scheduled) in [(ConflictAction::Replace, 0), (ConflictAction::Keep, 1)] {
        let mut node = delayed(ExchangeKind::Fanout, &[QUEUE]);
        node.publish([later(named("key"), 10)]);
        node.run_until(10);
        node.mutate("key", postpone(1000), false);
        // Field 32 of a ticket marked an early copy.
        for table in [Table::Due, Table::Overdue] {
            rewrite(&mut node, table, |value| [&value[..], &[0x80, 0x02, 0x01]].concat().into());
        }
        node.publish([later(keyed(action, "newer", 0), 5000)]);

        run_conversion(&mut node);
        assert_eq!(node.view().counts.scheduled, scheduled, "{action:?}");
    }
}

#[test]
fn a_user_without_a_recall_pattern_gets_the_write_pattern() {
    let mut node = Node::plain();
    for (user, recall) in [("implied", ""), ("explicit", "other")] {
        let permission = Some(Permission { write: "orders".into(), recall: recall.into(), ..Default::default() });
        node.apply(Command::PutUser(PutUser { user: user.into(), permission, ..Default::default() }));
    }

    assert_eq!(run_conversion(&mut node), [Change::RecallPermission { user: "implied".into() }]);
    let recall = |user| node.machine.user(user).unwrap().permission.recall.as_str();
    assert_eq!([recall("implied"), recall("explicit")], ["orders", "other"]);
}
