//! Checks random series of declarations, updates, snapshots and restores.

use dwell_machine::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestCaseResult;

use super::{UNCHANGED, attempts, declare, discarding, forwarding, update};
use crate::replicas::Replicas;

/// A way to rebuild a state machine from stored rows.
#[derive(Debug, Clone, Copy)]
enum Recovery {
    Snapshot,
    Cluster,
    Namespace,
}

fn recover(store: &mut MemoryStore, recovery: Recovery) -> Machine {
    match recovery {
        Recovery::Snapshot => {}
        Recovery::Cluster => rebootstrap(store, COMMAND_FORMAT, 0, 8, [1].into(), &[].into()).unwrap(),
        Recovery::Namespace => bootstrap_namespace(store, COMMAND_FORMAT, 0, 0).unwrap(),
    }
    let mut machine = Machine::open(&*store).unwrap();
    machine
        .apply(store, 1, vec![Command::AdvanceIds(AdvanceIds::default()), Command::ResumeNamespace(ResumeNamespace {})])
        .unwrap();
    machine
}

fn settings() -> impl Strategy<Value = QueueSettings> {
    let failed = Some(FailedSettings { retention_ms: 5000, ..Default::default() });
    let failures = select(vec![attempts(0), forwarding(0), discarding(0), QueueSettings { failed, ..attempts(0) }]);
    (failures, 0_u32..3, any::<bool>()).prop_map(|(rest, attempts_max, paused)| QueueSettings {
        attempts_max,
        paused,
        ..rest
    })
}

/// Generates commands whose versions tend to rise, as in a series of rolling deployments.
fn steps() -> impl Strategy<Value = Vec<(Command, Recovery)>> {
    let field = prop::option::of(select(vec!["attempts_max", "paused", "failed", "dead_letter"]));
    let recovery = select(vec![Recovery::Snapshot, Recovery::Cluster, Recovery::Namespace]);
    prop::collection::vec((field, 0_u32..3, settings(), recovery), 1..20).prop_map(|steps| {
        let numbered = (0_u32..).zip(steps).map(|(index, (field, lead, settings, recovery))| match field {
            Some(field) => (update(field, settings), recovery),
            None => (declare(index / 3 + lead, settings), recovery),
        });
        numbered.collect()
    })
}

/// Checks that each setting follows the `new` declaration if it differs from the `old` one, and is otherwise kept.
fn check_merge([old, new, before, after]: [&QueueSettings; 4]) -> TestCaseResult {
    let source = |is_changed: bool| if is_changed { new } else { before };
    prop_assert_eq!(after.attempts_max, source(new.attempts_max != old.attempts_max).attempts_max);
    prop_assert_eq!(after.paused, source(new.paused != old.paused).paused);
    let sets_failed = new.failed.is_some() && new.failed != old.failed;
    prop_assert_eq!(&after.dead_letter, &source(new.dead_letter != old.dead_letter || sets_failed).dead_letter);
    // An AMQP queue spells out the default.
    if after.amqp.is_none() || sets_failed {
        let sets_target = new.dead_letter.is_some() && new.dead_letter != old.dead_letter;
        prop_assert_eq!(after.failed, source(new.failed != old.failed || sets_target).failed);
    }
    Ok(())
}

proptest! {
    #[test]
    fn versions_and_updates_merge_into_valid_settings_across_restores(is_amqp in any::<bool>(), steps in steps()) {
        let mut declared = QueueSettings { amqp: is_amqp.then(Default::default), ..attempts(0) };
        let mut node = Replicas::new();
        let mut version = 0;
        node.run(declare(0, declared.clone()));
        let mut backup = node.store.clone();
        for (command, recovery) in steps {
            let before = node.queue("q").settings;
            let reply = node.run(command.clone());
            let after = node.queue("q").settings;
            prop_assert!(after.failed.is_none() || after.dead_letter.is_none());
            match &command {
                Command::DeclareQueue(new) if new.version > version => {
                    check_merge([&declared, &new.settings, &before, &after])?;
                    prop_assert_eq!(node.run(command.clone()), UNCHANGED);
                    version = new.version;
                    declared = new.settings.clone();
                }
                Command::DeclareQueue(new) => {
                    let is_superseded = matches!(reply, Reply::QueueSuperseded { .. });
                    prop_assert_eq!((is_superseded, &after), (new.version < version, &before));
                }
                _ => prop_assert!(reply == Reply::Done || after == before),
            }

            let mut restored = recover(&mut backup, recovery);
            prop_assert_eq!(restored.apply(&mut backup, 1, vec![command]).unwrap().replies.remove(0), reply);
            for queue in [node.queue("q"), restored.queue("q").unwrap()] {
                prop_assert_eq!((queue.version, &queue.settings), (version, &after));
            }
        }
    }
}
