//! The owner, the credentials, the accepted messages and the concurrency of a push queue.

use dwell_machine::*;

use super::fixture::*;

fn pushing(url: &str, secret: Option<&str>, keep_previous_secret: bool) -> QueueSettings {
    let secret = secret.map(|text| PushSecret { key: text.into() });
    let push = PushSettings { url: url.into(), secret, keep_previous_secret, ..Default::default() };
    QueueSettings { push: Some(Box::new(push)), ..Default::default() }
}

fn to(url: &str) -> PushSettings {
    PushSettings { url: url.into(), ..Default::default() }
}

fn with_push(push: PushSettings) -> QueueSettings {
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
        (declare(0, pushing("u", Some("A"), false)), "A"),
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
fn a_redeclaration_must_have_a_current_secret_or_none() {
    let mut node = Node::new(pushing("u", Some("private-A"), false));
    node.update("push", pushing("u", Some("private-B"), true));
    for secret in [None, Some("private-A"), Some("private-B")] {
        assert_eq!(node.apply(declare(0, pushing("u", secret, false))), Reply::QueueDeclared { created: false });
    }
    let guess =
        DeclareQueue { queue: QUEUE.into(), settings: pushing("u", Some("private-C"), false), ..Default::default() };
    let refusal = node.refusal(Command::DeclareQueue(guess.clone()));
    assert!(matches!(refusal, Refusal::QueueDiffers { field: "push.secret", .. }), "{refusal}");
    assert!(!format!("{refusal:?} {:?}", node.view()).contains("private"));
    assert_eq!(format!("{:?}", guess.settings), format!("{:?}", pushing("u", Some("other"), false)));

    let forbidden = DeclareQueue { forbidden: vec![DeclareAction::Push.into()], ..guess };
    assert_eq!(node.apply(Command::DeclareQueue(forbidden)), Reply::DeclarationForbidden(DeclareAction::Push));
}

#[test]
fn the_default_secret_applies_only_to_a_signed_queue_without_one() {
    let offering = |key: &str, unsigned| {
        with_push(PushSettings { default_secret: Some(PushSecret { key: key.into() }), unsigned, ..to("u") })
    };
    let mut node = Node::new(offering("A", false));
    for (command, expected) in [
        (declare(0, offering("B", false)), "A"),
        (declare(1, offering("C", false)), "A"),
        (update("push", offering("D", false)), "A"),
        (update("push", offering("E", true)), ""),
        (declare(2, offering("F", false)), ""),
        (update("push", offering("G", false)), "G"),
    ] {
        node.apply(command.clone());
        assert_eq!(secrets(&node), expected, "{command:?}");
    }
}

/// Returns settings with the header `key`. An empty `query` or `key` is not given.
fn authenticated(url: &str, query: &str, key: &str) -> QueueSettings {
    let headers = (!key.is_empty()).then(|| ("key".to_owned(), key.to_owned())).into_iter().collect();
    let credentials = EndpointCredentials { query: query.into(), headers }.if_any();
    with_push(PushSettings { headers: vec!["key".into()], credentials, ..to(url) })
}

fn endpoint(node: &Node) -> String {
    let PushQueue { settings, credentials, .. } = node.machine.push_queues().remove(0);
    format!("{} {} {}", settings.url, credentials.query, credentials.headers.into_values().collect::<String>())
}

#[test]
fn credentials_stay_with_the_url_for_which_they_were_given() {
    let mut node = Node::new(authenticated("u?...", "Q", "K"));
    for (command, expected) in [
        (declare(0, authenticated("u?...", "Q", "K")), "u?... Q K"),
        (update("push", authenticated("u?...", "", "")), "u?... Q K"),
        (update("paused", QueueSettings::default()), "u?... Q K"),
        (update("push", authenticated("u?...", "Q", "L")), "u?... Q L"),
        (update("push", authenticated("v?...", "R", "M")), "v?... R M"),
        // Neither declaration replaces the URL of the update, so their credentials do not apply.
        (declare(1, authenticated("u?...", "Q", "K")), "v?... R M"),
        (declare(1, authenticated("u?...", "Q", "K")), "v?... R M"),
        (update("push", with_push(to("v"))), "v  "),
    ] {
        node.apply(command.clone());
        node.reopen();
        assert_eq!(endpoint(&node), expected, "{command:?}");
    }

    let mut node = Node::new(authenticated("u?...", "private-Q", "private-K"));
    let no_value = Refusal::PushHeaderMissing { name: "key".into() };
    for (settings, expected) in [
        (authenticated("v", "", ""), &no_value),
        (authenticated("u?...", "other", ""), &no_value),
        (authenticated("v?...", "", "K"), &Refusal::PushQueryMissing),
    ] {
        assert_eq!(node.refusal(update("push", settings)), *expected);
    }
    assert_eq!(node.refusal(declare(1, authenticated("v", "", ""))), no_value);
    for settings in [authenticated("u?...", "other", ""), authenticated("u?...", "", "other")] {
        let refusal = node.refusal(declare(0, settings));
        assert!(matches!(refusal, Refusal::QueueDiffers { .. }), "{refusal}");
        assert!(!format!("{refusal:?} {:?} {:?}", node.view(), node.machine.push_queues()).contains("private"));
    }
}

fn with_header(mut message: PublishMessage, name: &str, value: &str) -> PublishMessage {
    message.content.headers.insert(name.into(), value.into());
    message
}

#[test]
fn a_message_that_cannot_be_pushed_is_refused_on_every_route() {
    let mut node = Node::new(with_push(to("u")));
    for (exchange, routes_when_due) in [("now", false), ("later", true)] {
        let declare = DeclareExchange { exchange: exchange.into(), routes_when_due, ..Default::default() };
        node.apply(Command::DeclareExchange(declare));
        let binding = Binding {
            exchange: exchange.into(),
            destination: QUEUE.into(),
            routing_key: QUEUE.into(),
            ..Default::default()
        };
        node.apply(Command::Bind(binding));
    }
    for exchange in ["", "now", "later"] {
        let message = PublishMessage { exchange: exchange.into(), delay_ms: 1000, ..job("a") };
        let publish = |message| Publish { messages: vec![job("b"), message], producer: None };
        for (name, value) in [(PUSH_PATH_HEADER, "%2e%2e"), ("dwell-push-header-cookie", "a")] {
            let invalid = with_header(message.clone(), name, value);
            let recurrence = Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 1000, anchor_ms: 0 })) };
            let definition = ScheduleDefinition { message: invalid.clone(), recurrence, ..Default::default() };
            for command in [
                Command::Publish(publish(invalid.clone())),
                Command::Transact(Transact { acks: Vec::new(), publish: publish(invalid.clone()) }),
                Command::DeclareSchedule(Box::new(DeclareSchedule {
                    schedule: "s".into(),
                    definition,
                    ..Default::default()
                })),
            ] {
                assert!(matches!(node.refusal(command), Refusal::Unpushable { .. }), "{exchange} {name}");
            }
            node.publish([with_header(invalid, PUSH_QUEUE_HEADER, "other")]);
        }
        node.publish([with_header(message, PUSH_PATH_HEADER, "a%20b")]);
    }
    assert_eq!(node.view().counts.ready, 0);
}

fn bind(node: &mut Node, exchange: &str, queue: &str) {
    let binding = Binding { exchange: exchange.into(), destination: queue.into(), ..Default::default() };
    node.apply(Command::Bind(binding));
}

/// Returns a node with the delayed exchange `dx`, to which no queue is bound.
fn with_exchange(settings: QueueSettings) -> Node {
    let mut node = Node::new(settings);
    let declare = DeclareExchange { exchange: "dx".into(), routes_when_due: true, ..Default::default() };
    node.apply(Command::DeclareExchange(declare));
    node
}

fn with_path(exchange: &str, routing_key: &str) -> PublishMessage {
    let message = PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..job("a") };
    with_header(message, PUSH_PATH_HEADER, "b")
}

/// Returns the queue to which the push headers of the next message are confined.
fn confinement(node: &mut Node) -> Option<String> {
    node.run_until(node.machine.now_ms() + 1000);
    node.receive(1);
    let message = read_message(&node.store, node.view().id, node.runs[0].lease.sequence).unwrap().unwrap();
    assert_eq!(message.content.headers[PUSH_PATH_HEADER], "b");
    message.content.headers.get(PUSH_QUEUE_HEADER).cloned()
}

#[test]
fn one_subscriber_cannot_block_an_exchange_and_no_firing_is_refused() {
    let mut node = with_exchange(QueueSettings::default());
    node.apply(super::fixture::declare("hooks", with_push(to("u"))));
    let message = with_header(with_path("dx", ""), "dwell-push-header-cookie", "a");
    let recurrence = Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 1000, anchor_ms: 0 })) };
    let definition = ScheduleDefinition { message: message.clone(), recurrence, ..Default::default() };
    let schedule = DeclareSchedule { schedule: "s".into(), definition, ..Default::default() };
    node.apply(Command::DeclareSchedule(Box::new(schedule)));
    bind(&mut node, "dx", "hooks");
    node.run_until(node.machine.now_ms() + 1500);
    let stored = node.machine.export(&node.store, "hooks", &Filter::default(), &[]).unwrap().unwrap();
    let stored = match stored.next {
        Some(next) => node.machine.export(&node.store, "hooks", &Filter::default(), &next).unwrap().unwrap(),
        None => stored,
    };
    assert!(!stored.messages.is_empty());

    bind(&mut node, "dx", QUEUE);
    node.publish([PublishMessage { delay_ms: 1000, ..message.clone() }, message]);
    assert_eq!(node.view().counts.ready, 1);
}

#[test]
fn a_reused_sequence_number_reveals_an_unpushable_message() {
    let mut node = Node::new(with_push(to("u")));
    let publish = |digest: u8, message| {
        let producer =
            ProducerSequence { producer_id: "p".into(), sequence: 1, digest: digest.into(), ..Default::default() };
        Command::Publish(Publish { messages: vec![message], producer: Some(producer) })
    };
    let unlisted = with_header(job("a"), "dwell-push-header-cookie", "a");
    node.apply(publish(1, job("a")));
    assert!(matches!(node.refusal(publish(2, job("b"))), Refusal::SequenceReused { .. }));
    assert!(matches!(node.refusal(publish(2, unlisted.clone())), Refusal::Unpushable { .. }));
    // A retry keeps its outcome, whatever the queue's settings are by then.
    assert!(matches!(node.apply(publish(1, unlisted)), Reply::Published { duplicate: true, .. }));
}

#[test]
fn push_headers_pass_through_a_delay_queue_and_are_confined_to_the_next_queue() {
    for is_moved in [false, true] {
        let mut node = Node::plain();
        for (queue, url, next) in
            [("staging", None, "hooks"), ("hooks", Some("u"), "alerts"), ("alerts", Some("v"), QUEUE)]
        {
            let push = url.map(|url| Box::new(to(url)));
            let settings = QueueSettings { push, message_ttl_ms: 10, ..dead_letters_to(next) };
            node.apply(super::fixture::declare(queue, settings));
        }
        // An import has this mark.
        node.publish([with_header(with_path("", "staging"), PUSH_QUEUE_HEADER, "staging")]);
        if is_moved {
            for (from, to) in [("staging", "hooks"), ("hooks", "alerts"), ("alerts", QUEUE)] {
                node.bulk(move_all(from, to));
            }
        }
        assert_eq!(confinement(&mut node).as_deref(), Some("hooks"));
    }
}

#[test]
fn push_headers_are_confined_after_push_is_turned_off() {
    let mut node = Node::plain();
    let settings = QueueSettings { push: Some(Box::new(to("u"))), message_ttl_ms: 10, ..dead_letters_to(QUEUE) };
    node.apply(super::fixture::declare("hooks", settings));
    node.publish([with_path("", "hooks")]);
    let off = UpdateQueue { queue: "hooks".into(), settings: QueueSettings::default(), fields: vec!["push".into()] };
    node.apply(Command::UpdateQueue(off));
    node.reopen();
    assert_eq!(confinement(&mut node).as_deref(), Some("hooks"));
}

#[test]
fn the_push_headers_of_a_held_message_apply_only_where_it_is_routed() {
    for (is_bound, is_moved, expected) in [(true, false, None), (true, true, None), (false, true, Some("dx@delayed"))] {
        let mut node = with_exchange(QueueSettings::default());
        if is_bound {
            bind(&mut node, "dx", QUEUE);
        }
        node.publish([PublishMessage { delay_ms: 100, ..with_path("dx", "") }]);
        if is_moved {
            node.bulk(move_all("dx@delayed", QUEUE));
        }
        assert_eq!(confinement(&mut node).as_deref(), expected);
    }
}

#[test]
fn exported_push_headers_are_confined() {
    let mut node = Node::plain();
    node.publish([with_path("", QUEUE)]);
    let page = node.machine.export(&node.store, QUEUE, &Filter::default(), &[]).unwrap().unwrap();
    assert_eq!(page.messages[0].to_publish("other").content.headers[PUSH_QUEUE_HEADER], QUEUE);
}

#[test]
fn a_higher_version_reports_that_it_undoes_a_rotation() {
    let mut node = Node::new(authenticated("u", "", "K"));
    node.update("push", authenticated("u", "", "L"));
    for (version, replaced) in [(1, vec!["push.headers"]), (2, Vec::new())] {
        let reply = node.apply(declare(version, authenticated("u", "", "K")));
        assert_eq!(reply, Reply::QueueUpdated { kept: Vec::new(), replaced });
    }
}

#[test]
fn another_query_ends_a_hold() {
    let credentials = |query: &str| EndpointCredentials { query: query.into(), ..Default::default() }.if_any();
    let settings =
        |query| with_push(PushSettings { credentials: credentials(query), retry_after_max_ms: 9000, ..to("u?...") });
    let mut node = Node::new(settings("Q"));
    let queue_id = node.machine.push_queues()[0].id;
    let hold = HoldPush { queue_id, url: "u?...".into(), delay_ms: 5000, credentials: credentials("Q") };
    for (command, is_held) in [
        (Command::HoldPush(hold.clone()), true),
        (update("push", settings("")), true),
        (update("push", settings("R")), false),
        (Command::HoldPush(hold), false),
    ] {
        node.apply(command.clone());
        assert_eq!(node.machine.push_queues()[0].held_until_ms > 0, is_held, "{command:?}");
    }
    assert_eq!(node.machine.push_url(queue_id).as_deref(), Some("u?R"));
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
fn a_hold_belongs_to_its_url_and_is_limited_by_the_current_maximum() {
    let with_max = |url: &str, retry_after_max_ms: u64| {
        let push = PushSettings { url: url.into(), retry_after_max_ms, ..Default::default() };
        QueueSettings { push: Some(Box::new(push)), ..Default::default() }
    };
    let mut node = Node::new(with_max("u", 9000));
    let queue_id = node.machine.push_queues()[0].id;
    let hold = |url: &str, delay_ms: u64| {
        Command::HoldPush(HoldPush { queue_id, url: url.into(), delay_ms, credentials: None })
    };
    node.apply(hold("u", 0));
    let now_ms = node.machine.push_queues()[0].held_until_ms;
    for (command, expected_ms) in [
        (hold("u", 5000), 5000),
        (hold("u", 1000), 5000),
        (
            Command::HoldPush(HoldPush { queue_id: queue_id + 1, url: "u".into(), delay_ms: 6000, credentials: None }),
            5000,
        ),
        (hold("u", u64::MAX), 9000),
        (update("push", with_max("u", 10_000)), 9000),
        (update("push", with_max("u", 2000)), 2000),
        (update("push", with_max("v", 2000)), 0),
        (hold("u", 1000), 0),
    ] {
        node.apply(command.clone());
        node.reopen();
        assert_eq!(node.machine.push_queues()[0].held_until_ms.saturating_sub(now_ms), expected_ms, "{command:?}");
    }
}

#[test]
fn a_hold_keeps_its_remaining_time_when_cluster_time_is_set_back() {
    let push = PushSettings { url: "u".into(), retry_after_max_ms: 9000, ..Default::default() };
    let mut node = Node::new(QueueSettings { push: Some(Box::new(push)), ..Default::default() });
    node.run_until(100_000);
    let queue_id = node.machine.push_queues()[0].id;
    node.apply(Command::HoldPush(HoldPush { queue_id, url: "u".into(), delay_ms: 5000, credentials: None }));
    let expected_now_ms = node.machine.now_ms();
    node.apply(Command::SetClusterTime(dwell_machine::SetClusterTime {
        at_ms: 10,
        expected_now_ms,
        expected_epoch: 0,
    }));
    node.reopen();
    let queue = node.machine.push_queues().remove(0);
    assert_eq!((queue.held_until_ms, queue.time_changes), (5010, 1));
}

#[test]
fn push_queues_are_limited_per_user_and_per_namespace() {
    let mut node = Node::plain();
    let settings = pushing("u", None, false);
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
