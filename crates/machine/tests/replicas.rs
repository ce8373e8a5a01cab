//! A fixture that checks that every command has the same effect after a restart.

use dwell_machine::*;

/// Two replicas that must stay identical. The second one restarts before every command.
pub struct Replicas {
    pub machine: Machine,
    pub store: MemoryStore,
    restarted: MemoryStore,
    pub at_ms: u64,
}

impl Replicas {
    pub fn new() -> Replicas {
        let store = MemoryStore::default();
        let restarted = MemoryStore::default();
        Replicas { machine: Machine::open(&store).unwrap(), store, restarted, at_ms: 1 }
    }

    /// Applies one log entry and returns the reply to its last command.
    pub fn run_all(&mut self, commands: Vec<Command>) -> Reply {
        Machine::open(&self.restarted).unwrap().apply(&mut self.restarted, self.at_ms, commands.clone()).unwrap();
        let mut applied = self.machine.apply(&mut self.store, self.at_ms, commands).unwrap();
        assert!(self.store.rows().eq(self.restarted.rows()), "a restart changed the stored rows");
        applied.replies.pop().unwrap()
    }

    pub fn run(&mut self, command: Command) -> Reply {
        self.run_all(vec![command])
    }

    pub fn advance(&mut self, by_ms: u64) {
        self.at_ms += by_ms;
        while self.machine.next_wake_ms().is_some_and(|wake_ms| wake_ms <= self.at_ms) {
            self.run(Command::Release(Release::default()));
        }
    }

    pub fn queue(&self, name: &str) -> QueueView {
        self.machine.queue(name).unwrap()
    }
}
