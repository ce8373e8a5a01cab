//! Tests that applying the same log produces a byte-identical state on every replica, regardless of restarts.

use bytes::Bytes;
use dwell_machine::{Applied, Batch, Command, Machine, MemoryStore, Release, SetClusterTime};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::model::config;
use crate::model::workload::{self, Client, Clock, START_MS, Step};

fn fail(error: impl std::fmt::Display) -> TestCaseError {
    TestCaseError::fail(error.to_string())
}

/// One node's state machine and store.
struct Replica {
    machine: Machine,
    store: MemoryStore,
}

impl Replica {
    fn new() -> Result<Self, TestCaseError> {
        let store = MemoryStore::default();
        Ok(Self { machine: Machine::open(&store).map_err(fail)?, store })
    }

    fn restart(&mut self) -> Result<(), TestCaseError> {
        self.machine = Machine::open(&self.store).map_err(fail)?;
        Ok(())
    }

    /// Decodes and applies one log entry.
    fn apply(&mut self, entry: Bytes) -> Result<Applied, TestCaseError> {
        let (at_ms, commands) = Batch::decode(entry).map_err(fail)?;
        self.machine.apply(&mut self.store, at_ms, commands).map_err(fail)
    }
}

/// A simulated leader that timestamps a client's commands and records them in a log.
struct Leader {
    replica: Replica,
    client: Client,
    clock_ms: u64,
    log: Vec<(Bytes, Applied)>,
}

impl Leader {
    /// Runs one workload step. Restart steps are ignored, because only the follower restarts in this test.
    fn step(&mut self, step: &Step) -> Result<(), TestCaseError> {
        match step {
            Step::Restart => Ok(()),
            Step::Entry { clock, ops } => {
                self.clock_ms = clock.after(self.clock_ms);
                let commands = ops.iter().map(|op| self.client.command(op, self.clock_ms)).collect();
                self.entry(commands)
            }
            Step::Settle { clock } => {
                self.clock_ms = clock.after(self.clock_ms);
                self.entry(vec![Command::Release(Release::default())])
            }
            Step::SetTime { clock, is_stale } => {
                self.clock_ms = clock.after(self.clock_ms);
                let machine = &self.replica.machine;
                let expected_now_ms = machine.now_ms();
                let expected_epoch = machine.time_changes();
                let expected_epoch = expected_epoch + u64::from(*is_stale);
                let set = SetClusterTime { at_ms: self.clock_ms, expected_now_ms, expected_epoch };
                self.entry(vec![Command::SetClusterTime(set)])
            }
        }
    }

    fn entry(&mut self, commands: Vec<Command>) -> Result<(), TestCaseError> {
        let entry = Batch::encode(self.clock_ms, commands.clone());
        let applied = self.replica.apply(entry.clone())?;
        self.client.observe(&commands, &applied);
        self.log.push((entry, applied));
        Ok(())
    }
}

fn lead(steps: &[Step]) -> Result<Leader, TestCaseError> {
    let replica = Replica::new()?;
    let client = Client::default();
    let mut leader = Leader { replica, client, clock_ms: START_MS, log: Vec::new() };
    for step in steps {
        leader.step(step)?;
    }
    for clock in [Clock::Forward(150), Clock::Forward(60_000)] {
        leader.step(&Step::Settle { clock })?;
    }
    Ok(leader)
}

/// Runs a workload and returns its log entries.
pub fn log_of(steps: &[Step]) -> Result<Vec<Bytes>, TestCaseError> {
    Ok(lead(steps)?.log.into_iter().map(|(entry, _)| entry).collect())
}

/// Replays a leader's log on a follower, occasionally restarting the follower between entries.
fn replay(steps: &[Step], restarts: &[bool]) -> Result<(), TestCaseError> {
    let leader = lead(steps)?;
    let mut follower = Replica::new()?;
    for (position, (entry, led)) in leader.log.iter().enumerate() {
        if restarts[position % restarts.len()] {
            follower.restart()?;
        }
        let followed = follower.apply(entry.clone())?;
        prop_assert_eq!(&followed.replies, &led.replies, "replies of entry {}", position);
        prop_assert_eq!(&followed.effects, &led.effects, "effects of entry {}", position);
        prop_assert_eq!(&followed.released, &led.released, "releases of entry {}", position);
    }
    let rows = |replica: &Replica| -> Vec<_> {
        replica.store.rows().map(|(table, key, value)| (table, Bytes::copy_from_slice(key), value)).collect()
    };
    prop_assert_eq!(rows(&follower), rows(&leader.replica));
    Ok(())
}

fn restarts() -> impl Strategy<Value = Vec<bool>> {
    prop::collection::vec(prop::bool::weighted(0.3), 70)
}

proptest! {
    #![proptest_config(config(8))]

    #[test]
    fn restarts_with_a_large_backlog_do_not_change_the_final_rows(
        steps in workload::floods(),
        restarts in restarts(),
    ) {
        replay(&steps, &restarts)?;
    }
}

proptest! {
    #![proptest_config(config(1))]

    #[test]
    fn random_restarts_do_not_change_the_final_rows(
        steps in workload::steps(),
        restarts in restarts(),
    ) {
        replay(&steps, &restarts)?;
    }

    #[test]
    fn an_entry_decodes_to_what_was_encoded(steps in workload::steps()) {
        let mut client = Client::default();
        for step in &steps {
            let Step::Entry { ops, .. } = step else { continue };
            let commands: Vec<Command> = ops.iter().map(|op| client.command(op, START_MS)).collect();
            let decoded = Batch::decode(Batch::encode(START_MS, commands.clone())).map_err(fail)?;
            prop_assert_eq!(decoded, (START_MS.into(), commands.clone()));
        }
    }
}

#[test]
fn a_restart_preserves_rows_and_cluster_time() -> Result<(), TestCaseError> {
    let mut replica = Replica::new()?;
    replica.apply(Batch::encode(START_MS, [Command::Release(Release::default())]))?;
    let before = replica.store.clone();
    replica.restart()?;
    assert!(replica.store == before);
    assert_eq!(replica.machine.now_ms(), START_MS);
    Ok(())
}
