//! Tests versioned queue declarations.

mod properties;

use dwell_machine::*;

use crate::replicas::Replicas;

const UNCHANGED: Reply = Reply::QueueDeclared { created: false };
const UPDATED: Reply = Reply::QueueUpdated { kept: Vec::new(), replaced: Vec::new() };

fn attempts(attempts_max: u32) -> QueueSettings {
    QueueSettings { attempts_max, ..Default::default() }
}

fn forwarding(attempts_max: u32) -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    QueueSettings { dead_letter, ..attempts(attempts_max) }
}

fn discarding(attempts_max: u32) -> QueueSettings {
    QueueSettings { failed: Some(FailedSettings { discard: true, ..Default::default() }), ..attempts(attempts_max) }
}

fn declare(version: u32, settings: QueueSettings) -> Command {
    declare_without(&[], version, settings)
}

fn declare_without(forbidden: &[DeclareAction], version: u32, settings: QueueSettings) -> Command {
    let forbidden = forbidden.iter().map(|action| *action as i32).collect();
    Command::DeclareQueue(DeclareQueue { queue: "q".into(), settings, version, forbidden, ..Default::default() })
}

fn update(field: &str, settings: QueueSettings) -> Command {
    Command::UpdateQueue(UpdateQueue { queue: "q".into(), settings, fields: vec![field.into()] })
}

fn difference(field: &'static str, current: &str, requested: &str) -> Vec<SettingDifference> {
    vec![SettingDifference { field, current: current.into(), requested: requested.into() }]
}

#[test]
fn the_highest_version_wins_in_any_order() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut node = Replicas::new();
        let settings = [attempts(3), forwarding(4), attempts(5)];
        for version in order {
            let reply = node.run(declare(version, settings[version as usize].clone()));
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        assert_eq!(node.run(declare(2, attempts(5))), UNCHANGED);
        let ignored = difference("attempts_max", "5", "3");
        assert_eq!(node.run(declare(0, attempts(3))), Reply::QueueSuperseded { version: 2, ignored });
        assert_eq!((node.queue("q").version, node.queue("q").settings), (2, attempts(5)));
    }
}

#[test]
fn an_update_survives_until_a_declaration_changes_the_same_setting() {
    let mut node = Replicas::new();
    let paused = |max| QueueSettings { paused: true, ..attempts(max) };
    node.run_all(vec![declare(0, attempts(3)), update("paused", paused(0)), update("attempts_max", attempts(9))]);
    for (version, max) in [(1, 5), (2, 6)] {
        let kept = difference("paused", "true", "false");
        assert_eq!(node.run(declare(version, attempts(max))), Reply::QueueUpdated { kept, replaced: Vec::new() });
        assert_eq!(node.run(declare(version, attempts(max))), UNCHANGED);
        assert_eq!(node.queue("q").settings, paused(max));
    }
}

#[test]
fn a_conflict_names_what_the_caller_changed_and_both_values() {
    let mut node = Replicas::new();
    node.run_all(vec![declare(4, attempts(3)), update("attempts_max", attempts(9))]);
    for (settings, field, current, requested) in [
        (QueueSettings { aging_ms: 90_000, ..attempts(3) }, "aging_ms", "none", "90s"),
        (attempts(0), "attempts_max", "3", "none"),
        (QueueSettings { bytes_max: 64 << 20, ..attempts(3) }, "bytes_max", "none", "64 MiB"),
        (QueueSettings { bytes_max: 1025, ..attempts(3) }, "bytes_max", "none", "1025 B"),
        (QueueSettings { overflow: Overflow::DropHead.into(), ..attempts(3) }, "overflow", "reject", "drop_head"),
        (forwarding(3), "dead_letter", "none", r#"queue "dead""#),
    ] {
        let queue = "q".into();
        let current = current.into();
        let requested = requested.into();
        let refusal = Refusal::QueueDiffers { queue, field, current, requested, version: 4 };
        assert_eq!(node.run(declare(4, settings)), Reply::Refused(refusal));
    }
}

#[test]
fn no_version_changes_an_immutable_setting() {
    let mut node = Replicas::new();
    node.run(declare(1, attempts(3)));
    for version in [1, 2] {
        let reply = node.run(declare(version, QueueSettings { priority_max: Some(9), ..attempts(5) }));
        assert_eq!(reply, Reply::Refused(Refusal::SettingFixed { field: "priority_max".into() }));
    }
    assert_eq!((node.queue("q").version, node.queue("q").settings), (1, attempts(3)));
}

#[test]
fn a_new_version_keeps_the_policy_and_the_owner() {
    let mut node = Replicas::new();
    let settings = PolicySettings { delivery_limit: Some(3), ..Default::default() };
    node.run(Command::SetPolicy(Box::new(Policy { name: "p".into(), settings, ..Default::default() })));
    node.run(declare(0, attempts(2)).scoped_to_user("ann"));
    assert_eq!(node.run(declare(1, attempts(9)).scoped_to_user("bob")), UPDATED);
    assert_eq!((node.queue("q").settings.attempts_max, &*node.queue("q").owner), (4, "ann"));
    node.run(Command::DeletePolicy(DeletePolicy { policy: "p".into(), operator: false }));
    assert_eq!(node.queue("q").settings, attempts(9));
}

#[test]
fn declaring_failed_or_dead_letter_undoes_an_update_of_the_other() {
    for (field, updated, declared) in
        [("dead_letter", forwarding(3), discarding(3)), ("failed", discarding(3), forwarding(3))]
    {
        let mut node = Replicas::new();
        node.run_all(vec![declare(0, attempts(3)), update(field, updated)]);
        let reply = node.run(declare_without(&[DeclareAction::Divert], 1, declared.clone()));
        assert_eq!(reply, Reply::DeclarationForbidden(DeclareAction::Divert));
        assert_eq!(node.run(declare(1, declared.clone())), UPDATED);
        assert_eq!(node.queue("q").settings, declared);
    }
}

#[test]
fn an_update_cannot_combine_failed_with_a_dead_letter_target() {
    for (field, new, own) in [("dead_letter", forwarding(3), discarding(3)), ("failed", discarding(3), forwarding(3))] {
        let mut node = Replicas::new();
        let reply = node.run_all(vec![declare(0, own.clone()), update(field, new.clone())]);
        assert!(matches!(reply, Reply::Refused(Refusal::InvalidCombination(_))), "{reply:?}");
        assert_eq!(node.queue("q").settings, own);
        let fields = vec!["failed".into(), "dead_letter".into()];
        node.run(Command::UpdateQueue(UpdateQueue { queue: "q".into(), settings: new.clone(), fields }));
        assert_eq!(node.queue("q").settings, new);
    }
}

#[test]
fn the_default_of_a_versioned_amqp_queue_applies_once_its_updated_target_is_removed() {
    let mut node = Replicas::new();
    let amqp = Some(AmqpSettings::default());
    node.run_all(vec![declare(0, QueueSettings { amqp, ..attempts(3) }), update("dead_letter", forwarding(0))]);
    node.run(declare(1, attempts(5)));
    assert_eq!(node.queue("q").settings, QueueSettings { amqp, ..forwarding(5) });
    node.run(update("dead_letter", attempts(0)));
    assert!(node.queue("q").settings.keeps_failed());
}

#[test]
fn an_amqp_declaration_is_superseded_only_by_a_version() {
    let mut node = Replicas::new();
    let amqp = |max| QueueSettings { amqp: Some(Default::default()), ..attempts(max) };
    node.run(declare(0, amqp(3)));
    for settings in [amqp(5), QueueSettings { priority_max: Some(9), ..amqp(3) }] {
        assert!(matches!(node.run(declare(0, settings)), Reply::Refused(Refusal::QueueDiffers { .. })));
    }
    node.run(declare(1, attempts(5)));
    assert_eq!(node.run(declare(0, amqp(5))), UNCHANGED);
    let ignored = difference("attempts_max", "5", "3");
    assert_eq!(node.run(declare(0, amqp(3))), Reply::QueueSuperseded { version: 1, ignored });
    assert_eq!(node.queue("q").settings, QueueSettings { failed: Some(FailedSettings::default()), ..amqp(5) });
}

#[test]
fn a_new_version_of_an_amqp_queue_keeps_failed_messages_by_default() {
    let mut node = Replicas::new();
    node.run(declare(0, QueueSettings { amqp: Some(Default::default()), ..attempts(3) }));
    let [keep, discard] = [false, true].map(|discard| Some(FailedSettings { discard, ..Default::default() }));
    for (version, settings, failed) in [
        (1, attempts(3), keep),
        (2, forwarding(3), None),
        (3, attempts(3), keep),
        (4, QueueSettings { failed: discard, ..attempts(3) }, discard),
        (5, attempts(3), keep),
    ] {
        assert_eq!(node.run(declare(version, settings.clone())), UPDATED);
        assert_eq!(node.run(declare(version, settings)), UNCHANGED);
        assert_eq!(node.queue("q").settings.failed, failed);
    }
}

#[test]
fn a_declaration_needs_permission_only_for_the_action_that_it_takes() {
    use DeclareAction::{Create, Divert, Update};
    let mut node = Replicas::new();
    for (forbidden, version, settings, reply) in [
        (&[Create][..], 1, forwarding(3), Reply::DeclarationForbidden(Create)),
        (&[Update, Divert], 1, forwarding(3), Reply::QueueDeclared { created: true }),
        (&[Create, Update, Divert], 1, forwarding(3), UNCHANGED),
        (&[Update], 2, forwarding(3), Reply::DeclarationForbidden(Update)),
        (&[Divert], 2, attempts(3), Reply::DeclarationForbidden(Divert)),
        (&[Divert], 2, QueueSettings { dead_letter_strategy: 2, ..forwarding(3) }, Reply::DeclarationForbidden(Divert)),
        (&[Create, Divert], 2, forwarding(5), UPDATED),
    ] {
        assert_eq!(node.run(declare_without(forbidden, version, settings)), reply);
    }
}
