//! Tests what a replica reports before it has heard from any peer.

use std::sync::Arc;

use dwell_consensus::peer::{PeerLinks, PeerMetrics, PeerNetwork};
use dwell_consensus::raft::codec::log_id_of;
use dwell_consensus::raft::handle;
use dwell_consensus::raft::options::raft_config;
use dwell_consensus::types::{DEFAULT_GROUP, Entry, Vote};
use openraft::async_runtime::WatchReceiver as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};

use super::cluster::undisturbed_options;
use super::stores;

/// With one thread, Raft's task cannot run unless the start waits for it.
#[tokio::test]
async fn a_restarted_replica_knows_its_committed_entries_from_the_first_moment() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, state_machine, _, _hold) = stores::open(directory.path());
    let committed = log_id_of(1, 2, 0);
    log.save_vote(&Vote::new_committed(1, 2)).await.unwrap();
    log.blocking_append([Entry::new_blank(committed)]).await.unwrap();
    log.save_committed(Some(committed)).await.unwrap();

    let config = Arc::new(raft_config(&undisturbed_options()).unwrap());
    let links = PeerLinks::new(PeerMetrics::new(&prometheus::Registry::new()).unwrap());
    let raft = handle::start(1, config, PeerNetwork::new(links, DEFAULT_GROUP, 1), log, state_machine).await.unwrap();

    let metrics = raft.data_metrics().borrow_watched().clone();
    assert_eq!((metrics.last_log, metrics.local_committed), (Some(committed), Some(committed)));
    raft.shutdown().await.unwrap();
}
