//! The owner, the secrets and the concurrency of a push queue.

use dwell_machine::*;

use super::fixture::*;

fn pushing(url: &str, secret: Option<&str>, keep_previous_secret: bool) -> QueueSettings {
    let secret = secret.map(|text| PushSecret { key: text.into() });
    let push = PushSettings { url: url.into(), secret, keep_previous_secret, ..Default::default() };
    QueueSettings { push: Some(Box::new(push)), ..Default::default() }
}

fn update(field: &str, settings: QueueSettings) -> Command {
    Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields: vec![field.into()] })
}

fn declare(version: u32, settings: QueueSettings) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), settings, version, ..Default::default() })
}

fn is_announced(node: &Node) -> bool {
    node.effects.iter().any(|effect| matches!(effect, Effect::PushChanged { .. }))
}

fn secrets(node: &Node) -> String {
    node.machine
        .push_queues()
        .into_iter()
        .flat_map(|queue| queue.secrets)
        .flat_map(|secret| secret.key)
        .map(char::from)
        .collect()
}

#[test]
fn secrets_rotate_without_the_old_one_and_survive_other_changes() {
    let mut node = Node::new(pushing("u", Some("A"), false));
    for (command, expected) in [
        (declare(0, pushing("u", None, false)), "A"),
        (declare(0, pushing("u", Some("X"), false)), "A"),
        (declare(1, pushing("v", None, false)), "A"),
        (declare(0, pushing("v", Some("X"), false)), "A"),
        (update("push", pushing("v", Some("B"), true)), "BA"),
        (update("push", pushing("v", Some("B"), true)), "BA"),
        (update("push", pushing("w", None, true)), "BA"),
        (update("paused", pushing("w", Some("X"), false)), "BA"),
        (declare(2, pushing("x", None, false)), "BA"),
        (update("push", pushing("w", None, false)), "B"),
        (declare(3, pushing("x", Some("C"), false)), "C"),
        (declare(4, pushing("x", Some("D"), true)), "DC"),
        (declare(5, pushing("x", None, false)), "D"),
        (update("push", QueueSettings::default()), ""),
        (update("push", pushing("u", None, true)), ""),
    ] {
        let before = node.machine.push_queues();
        node.effects.clear();
        node.apply(command.clone());
        assert_eq!(is_announced(&node), node.machine.push_queues() != before, "{command:?}");
        assert_eq!(secrets(&node), expected, "{command:?}");
        node.reopen();
        assert_eq!(secrets(&node), expected, "{command:?}");
    }
}

#[test]
fn replies_and_views_do_not_depend_on_the_secret() {
    let guess = |url| pushing(url, Some("guess"), true);
    let observe = |secret| {
        let mut node = Node::new(pushing("u", Some(secret), true));
        let declarations = [(0, "u"), (0, "v"), (1, "u"), (0, "v")].map(|(version, url)| declare(version, guess(url)));
        let replies = node.machine.apply(&mut node.store, 0, declarations.into()).unwrap().replies;
        assert_eq!(node.view().settings.push.unwrap().secret, None);
        format!("{replies:?} {:?}", node.view())
    };
    assert_eq!(observe("guess"), observe("other"));
    assert_eq!(format!("{:?}", guess("u")), format!("{:?}", pushing("u", Some("other"), true)));
}

#[test]
fn the_owner_is_the_user_who_set_the_url() {
    let mut node = Node::plain();
    for (user, command, owner) in [
        ("ann", declare(1, pushing("u", None, false)), "ann"),
        ("eve", declare(1, pushing("u", None, false)), "ann"),
        ("eve", update("push", pushing("v", None, false)), "eve"),
        ("ann", update("paused", QueueSettings::default()), "eve"),
        ("ann", declare(2, pushing("u", Some("A"), false)), "eve"),
    ] {
        node.apply(command.scoped_to_user(user));
        assert_eq!(node.view().push_owner, owner);
    }
}

#[test]
fn only_setting_the_url_ends_a_suspension() {
    let changed = |change: fn(&mut PushSettings)| {
        let mut settings = pushing("u", None, false);
        change(settings.push.as_mut().unwrap());
        settings
    };
    for (command, takes_over) in [
        (update("push", pushing("u", Some("B"), true)), false),
        (update("push", pushing("u", None, false)), false),
        (update("push", changed(|push| push.concurrency = 3)), false),
        (declare(0, pushing("u", None, false)), false),
        (declare(2, pushing("u", Some("B"), true)), false),
        (declare(2, changed(|push| push.take_ownership = true)), false),
        (update("push", changed(|push| push.take_ownership = true)), true),
        (update("push", pushing("v", None, false)), true),
        (declare(2, pushing("v", None, false)), true),
    ] {
        let mut node = Node::plain();
        node.apply(declare(1, pushing("u", Some("A"), false)).scoped_to_user("ann").with_owner_id(1));
        let owner = Owner { name: "ann".into(), id: 1 };
        let suspension = Some(Suspension::OwnerRemoved.into());
        let suspend = SetSuspension { kind: WorkKind::Push.into(), name: QUEUE.into(), owner, suspension };
        node.apply(Command::SetSuspension(suspend.clone()));
        node.apply(command.clone().scoped_to_user("ann").with_owner_id(2));
        if takes_over {
            // The leader may have decided before the update.
            node.apply(Command::SetSuspension(suspend));
        }
        node.reopen();
        let queue = node.machine.push_queues().remove(0);
        let expected = if takes_over { (2, None) } else { (1, Some(Suspension::OwnerRemoved)) };
        assert_eq!((queue.owner.id, queue.suspension), expected, "{command:?}");
    }
}

#[test]
fn push_queues_are_limited_per_user_and_per_namespace() {
    let (mut node, settings) = (Node::plain(), pushing("u", None, false));
    let create = |number: u32| {
        Command::DeclareQueue(DeclareQueue {
            queue: number.to_string(),
            settings: settings.clone(),
            ..Default::default()
        })
    };
    let commands = (0..=500).map(|number| create(number).scoped_to_user("ann")).collect();
    let replies = node.machine.apply(&mut node.store, 0, commands).unwrap().replies;
    assert!(matches!(replies[500], Reply::Refused(Refusal::UserQuotaExceeded { has: 500, .. })));
    node.reopen();
    let commands = (500..=1000).map(create).chain([update("push", settings.clone())]).collect();
    let replies = node.machine.apply(&mut node.store, 0, commands).unwrap().replies;
    let full = Reply::Refused(Refusal::TooManyPushQueues { limit: 1000 });
    assert_eq!(replies.iter().filter(|reply| **reply == full).count(), 2);
    node.apply(Command::DeleteQueue(DeleteQueue { queue: "0".into(), ..Default::default() }));
    assert!(is_announced(&node));
    node.apply(update("push", settings));
}

#[test]
fn a_pusher_and_its_successor_share_the_concurrency() {
    let push = Some(Box::new(PushSettings { concurrency: 2, ..Default::default() }));
    let mut node = Node::new(QueueSettings { push, ..Default::default() });
    node.publish(vec![job("a"); 5]);
    node.attach(1, 2);
    node.attach(2, 2);
    assert_eq!(node.runs.len(), 2);
    node.ack(0);
    assert_eq!(node.runs.len(), 3);
}

#[test]
fn a_zero_ttl_message_waits_for_push_as_for_a_busy_consumer() {
    let message = |body| [PublishMessage { zero_ttl: true, ttl_ms: 100, ..job(body) }];
    let mut node = Node::new(pushing("u", None, false));
    node.publish(message("attempted"));
    node.attach(1, 1);
    node.snooze(0, 0);
    node.fail(1, 0);

    node.publish(message("late"));
    node.apply(Command::SetCredit(SetCredit { consumer: 1, attachment: 1, credit: 0, cancel: false }));
    node.snooze(2, 0);
    assert_eq!(node.view().counts.ready, 1);
    node.run_until(101);
    node.attach(2, 1);
    assert_eq!(node.bodies(), ["attempted", "attempted", "late"]);
}
