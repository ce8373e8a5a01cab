//! Tests groups in which some replicas store entries but do not apply them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use dwell_consensus::clock::{ClockMetrics, ClusterClock, SystemClock};
use dwell_consensus::group::{EffectSink, Group, GroupOptions};
use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::leader::error::MembershipError;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::peer::{PeerGroups, PeerLinks, PeerMetrics, PeerNetwork, serve};
use dwell_consensus::proposer::Batching;
use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::raft::recovery_gate::RecoveryGate;
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::replica::lifecycle::ReplicaStores;
use dwell_consensus::types::{DEFAULT_GROUP, NodeAddress, NodeId};
use dwell_machine::{Command, DetachAll, Effect, Released};
use dwell_storage::log::{Log, LogOptions};
use dwell_storage::state::{StateOptions, StateResources, StateStore};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use prometheus::Registry;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{Duration, timeout};

use super::cluster::{DEADLINE, wait};

struct NoEffects;

impl EffectSink for NoEffects {
    fn effects(&self, _effects: Vec<Effect>, _released: Vec<Released>) {}
}

async fn start_node(
    node_id: NodeId,
    listener: TcpListener,
    members: BTreeMap<NodeId, NodeAddress>,
    directory: &Path,
) -> Group {
    let registry = Registry::new();
    let logs = Log::open(&directory.join("log"), LogOptions::default()).unwrap();
    let resources = StateResources::new(StateOptions { memory_bytes: 32 << 20, ..StateOptions::default() }).unwrap();
    let state = StateStore::open(&directory.join("state"), &resources).unwrap();
    let snapshots = state.snapshot_directory().to_owned();
    let log = LogStore::open(logs.clone(), DEFAULT_GROUP).unwrap();

    let metrics = PeerMetrics::new(&registry).unwrap();
    let clock = ClusterClock::new(node_id, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let announcer = Announcer::default().with_clock(clock.clone());
    let identity = ClusterIdentity::new(None, node_id, |_| Ok(()));
    let options = GroupOptions {
        node_id,
        group_id: DEFAULT_GROUP,
        logs,
        stores: ReplicaStores { log, state, gate: RecoveryGate::default() },
        network: PeerNetwork::new(PeerLinks::new(metrics.clone()), DEFAULT_GROUP, node_id),
        raft: RaftOptions {
            election_timeout_min: Duration::from_millis(900),
            election_timeout_max: Duration::from_secs(1),
            ..RaftOptions::default()
        },
        clock,
        effects: Arc::new(NoEffects),
        timer_gate: None,
        partition: None,
        identity: identity.clone(),
    };
    let group = Group::start(options, members, announcer.clone(), &registry).await.unwrap();

    let groups = PeerGroups::new(node_id, metrics).identified(identity, announcer);
    let gate = group.recovery().gate().clone();
    let timers = group.hibernation().timers().clone();
    groups.insert(DEFAULT_GROUP, group.raft().clone(), group.log().clone(), snapshots, gate, timers);
    let incoming = dwell_transport::Tcp::default().incoming(listener);
    group.spawn(serve(incoming, groups, tonic::service::Routes::default(), std::future::pending()));
    group
}

/// Starts three nodes, and returns them with the leader first.
async fn start_three(directory: &TempDir) -> Vec<Group> {
    let mut listeners = Vec::new();
    let mut members = BTreeMap::new();
    for node_id in 1..=3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap().to_string();
        members.insert(node_id, NodeAddress { peer, client: String::new() });
        listeners.push((node_id, listener));
    }

    let mut groups = Vec::new();
    for (node_id, listener) in listeners {
        groups.push(start_node(node_id, listener, members.clone(), &directory.path().join(node_id.to_string())).await);
    }

    let leader = write_at_any(&groups).await;
    groups.sort_by_key(|group| group.node_id != leader);
    groups
}

async fn stop(groups: Vec<Group>) {
    for group in groups {
        group.stop().await;
    }
}

fn command() -> Command {
    Command::DetachAll(DetachAll {})
}

/// Retries a write until one of `groups` confirms it, and returns that node.
async fn write_at_any(groups: &[Group]) -> NodeId {
    let writes = groups.iter().map(|group| {
        Box::pin(async move {
            let mut progress = group.raft().metrics();
            while group.proposer.propose(command()).await.is_err() {
                progress.changed().await.unwrap();
            }
            group.node_id
        })
    });
    timeout(DEADLINE, futures::future::select_all(writes)).await.expect("a write should be confirmed").0
}

/// Keeps a replica from applying entries until the returned sender is dropped.
#[expect(clippy::disallowed_methods, reason = "the closure must be asynchronous, and the call is never cancelled")]
async fn hold_apply(group: &Group) -> oneshot::Sender<()> {
    let (hold, released) = oneshot::channel();
    let (held, is_held) = oneshot::channel();
    let raft = group.raft().clone();
    tokio::spawn(async move {
        let block = move |_: &mut StateMachine| {
            held.send(()).unwrap();
            Box::pin(async move { drop(released.await) }) as futures::future::BoxFuture<'static, ()>
        };
        let _ = raft.with_state_machine(|state_machine| block(state_machine)).await;
    });
    is_held.await.unwrap();
    hold
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_elected_with_a_backlog_hands_over() {
    let directory = TempDir::new().unwrap();
    let groups = start_three(&directory).await;
    let slow = &groups[2];
    let hold = hold_apply(slow).await;

    // openraft's default would block the follower after 1,024 commits.
    for _ in 0..1_100 {
        write_at_any(&groups[..2]).await;
    }
    let last_index = groups[0].raft().metrics().borrow_watched().last_log_index;
    let stored = wait(slow.raft(), "the slow node has the log", |metrics| metrics.last_log_index >= last_index).await;

    // This is how a follower takes over from a dead leader.
    let takeover = TransferLeaderRequest::new(stored.vote, slow.node_id, None);
    slow.raft().handle_transfer_leader(takeover).await.unwrap().unwrap();
    for group in &groups {
        wait(group.raft(), "the slow node leads", |metrics| metrics.current_leader == Some(slow.node_id)).await;
    }

    let leader = write_at_any(&groups[..2]).await;
    let leader = groups.iter().find(|group| group.node_id == leader).unwrap();
    let handed_back = leader.transfer().transfer_leader(Some(slow.node_id), None).await;
    assert!(matches!(handed_back, Err(MembershipError::NoSuccessor(_))), "{handed_back:?}");

    drop(hold);
    stop(groups).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_slows_down_only_while_every_follower_is_behind() {
    let directory = TempDir::new().unwrap();
    let groups = start_three(&directory).await;
    let leader = &groups[0];
    let first_hold = hold_apply(&groups[1]).await;
    let second_hold = hold_apply(&groups[2]).await;

    // The leader is pausing if a command stays out of the log while heartbeats are answered.
    let last_index = || leader.raft().metrics().borrow_watched().last_log_index;
    let until_paused = async {
        loop {
            let before = last_index();
            let reply = leader.proposer.submit(command(), Batching::Immediate).await;
            if timeout(Duration::from_secs(1), reply.wait()).await.is_err() && last_index() == before {
                return;
            }
        }
    };
    timeout(DEADLINE, until_paused).await.expect("the leader should pause");

    // With pauses, these writes would take several times the deadline.
    drop(first_hold);
    let writes = async {
        for _ in 0..100 {
            write_at_any(&groups[..2]).await;
        }
    };
    timeout(DEADLINE, writes).await.expect("one follower that keeps up should be enough");

    drop(second_hold);
    stop(groups).await;
}
