//! Runs openraft's storage test suite against Dwell's log store and state machine.

use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::types::TypeConfig;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::stores::support::{open_log, open_state};

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let log = open_log(&directory.path().join("log"));
        let state = open_state(&directory.path().join("state")).unwrap();
        Ok((directory, log, state))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stores_pass_openrafts_suite() {
    Suite::test_all(OnDisk).await.unwrap();
}
