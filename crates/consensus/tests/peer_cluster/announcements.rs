//! Tests how nodes announce their versions, command formats and cluster IDs to each other.

use std::sync::Arc;

use dwell_consensus::clock::{ClockMetrics, ClusterClock, SystemClock};
use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::peer::announcements::{Announcement, Announcements};
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::peer::apply_lag::ApplyLag;
use dwell_consensus::peer::{PeerLinks, PeerMetrics};
use dwell_consensus::proposer::{ProposeError, Proposer};
use dwell_consensus::raft::handle::with_state;
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::raft::timers::RaftTimers;
use dwell_consensus::types::{DEFAULT_GROUP, NodeId};
use dwell_machine::{
    COMMAND_FORMAT, Command, Cron, DeclareSchedule, NEXT_FORMAT, Pattern, Recurrence, Reply, ScheduleDefinition,
};
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{AnnounceRequest, PositionRequest, RaftVote, Route, VoteRequest};
use tonic::Code;

use super::cluster::{DEADLINE, TestCluster, undisturbed_options};

const OLD: NodeId = 3;

fn route(to: NodeId) -> Route {
    Route {
        group_id: DEFAULT_GROUP,
        from_node_id: 1,
        to_node_id: to,
        command_format: COMMAND_FORMAT,
        ..Route::default()
    }
}

async fn adopted_format(cluster: &TestCluster) -> u32 {
    let raft = cluster.raft(1);
    let format = with_state(&raft, |state_machine: &mut StateMachine| state_machine.machine().command_format_applied());
    format.await.unwrap()
}

fn daily() -> DeclareSchedule {
    let cron = Cron::new("@daily", "UTC").unwrap();
    let recurrence = Recurrence { pattern: Some(Pattern::Cron(cron)) };
    let definition = ScheduleDefinition { recurrence, ..ScheduleDefinition::default() };
    DeclareSchedule { schedule: "daily".into(), definition, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_command_is_not_proposed_before_the_oldest_member_understands_it() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    for (node, format) in [(1, NEXT_FORMAT), (2, NEXT_FORMAT), (OLD, COMMAND_FORMAT)] {
        let metrics = ClockMetrics::register(&prometheus::Registry::new()).unwrap();
        let clock = ClusterClock::new(node, Arc::new(SystemClock), metrics);
        cluster.announcers.insert(node, Announcer::new("1.2.3", format).with_clock(clock));
    }
    cluster.start_all().await;
    let registry = prometheus::Registry::new();
    let links = PeerLinks::new(PeerMetrics::new(&registry).unwrap());
    let announcements = Announcements::default();
    let raft = cluster.raft(1);
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let proposer = Proposer::start(
        raft.clone(),
        RaftTimers::new(&raft, Default::default(), Default::default()),
        clock.clone(),
        announcements.clone(),
        Default::default(),
        ApplyLag::default(),
        &registry,
    )
    .unwrap();
    let gated = || Command::adopt_format(NEXT_FORMAT);
    let refused = async || match proposer.propose(gated()).await {
        Err(ProposeError::UnsupportedCommand(refused)) => refused,
        other => panic!("expected UnsupportedCommand, got {other:?}"),
    };
    assert_eq!(refused().await.announcement, None, "no member has been polled yet");

    // Poll repeatedly, because a member may be slow to respond.
    let asked = async {
        while announcements.get(2).is_none() || announcements.get(OLD).is_none() || clock.status().cluster_us.is_none()
        {
            announcements.poll_members(&raft, &links, &clock, route).await;
        }
    };
    tokio::time::timeout(DEADLINE, asked).await.expect("both peers should respond");
    let own = announcements.get(2).unwrap();
    announcements.record(1, own.clone());
    let refused = refused().await;
    assert_eq!((refused.node_id, refused.needs), (OLD, NEXT_FORMAT));
    let declared = proposer.propose(Command::DeclareSchedule(Box::new(daily()))).await.unwrap();
    assert_eq!(declared, Reply::ScheduleDeclared { created: true });
    assert_eq!(adopted_format(&cluster).await, COMMAND_FORMAT);

    announcements.record(OLD, own);
    proposer.propose(gated()).await.unwrap();
    assert_eq!(adopted_format(&cluster).await, NEXT_FORMAT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_applies_its_first_command_with_the_newest_common_format() {
    let mut cluster = TestCluster::new(1, undisturbed_options());
    cluster.start_all().await;
    let raft = cluster.raft(1);
    let registry = prometheus::Registry::new();
    let announcements = Announcements::default();
    let own = Announcement { command_format: NEXT_FORMAT, ..Announcement::default() };
    announcements.record(1, own);
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    // Poll the members to initialize cluster time.
    announcements.poll_members(&raft, &PeerLinks::new(PeerMetrics::new(&registry).unwrap()), &clock, route).await;
    let proposer = Proposer::start(
        raft.clone(),
        RaftTimers::new(&raft, Default::default(), Default::default()),
        clock,
        announcements,
        Default::default(),
        ApplyLag::default(),
        &registry,
    )
    .unwrap();
    let declared = proposer.propose(Command::DeclareSchedule(Box::new(daily()))).await.unwrap();
    assert_eq!(declared, Reply::ScheduleDeclared { created: true });
    assert_eq!(adopted_format(&cluster).await, NEXT_FORMAT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_with_an_older_format_is_neither_served_nor_heard() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    cluster.announcers.insert(OLD, Announcer::new("1.2.3", COMMAND_FORMAT - 1));
    cluster.start_all().await;
    let mut client = RaftClient::connect(format!("http://{}", cluster.listen_address(2))).await.unwrap();
    let request = AnnounceRequest { route: Some(Route { command_format: 0, ..route(2) }), bootstraps: true };
    let refused = client.announce(request).await.unwrap_err();
    assert!(refused.code() == Code::FailedPrecondition && refused.message().contains("older format"), "{refused}");

    let registry = prometheus::Registry::new();
    let links = PeerLinks::new(PeerMetrics::new(&registry).unwrap());
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let announcements = Announcements::default();
    let asked = async {
        while announcements.get(2).is_none() {
            announcements.poll_members(&cluster.raft(1), &links, &clock, route).await;
        }
    };
    tokio::time::timeout(DEADLINE, asked).await.expect("node 2 should respond");
    assert_eq!(announcements.get(OLD), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_member_retains_its_own_announcement() {
    let mut cluster = TestCluster::new(1, undisturbed_options());
    cluster.start(1).await;
    let registry = prometheus::Registry::new();
    let links = PeerLinks::new(PeerMetrics::new(&registry).unwrap());
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let announcements = Announcements::default();
    let own = Announcement {
        version: "1.2.3".into(),
        command_format: COMMAND_FORMAT,
        cluster_id: None,
        exhausted: None,
        ..Announcement::default()
    };
    announcements.record(1, own.clone());
    announcements.record(2, own.clone());
    announcements.poll_members(&cluster.raft(1), &links, &clock, route).await;
    // Polling must not discard the node's own announcement, because the node records it only once.
    assert_eq!((announcements.get(1), announcements.get(2)), (Some(own), None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_refused_and_changes_no_vote() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    for node in 1..=3 {
        cluster.identities.insert(node, ClusterIdentity::new(Some(7), 1, |_| Ok(())));
    }
    cluster.start_all().await;
    let mut client = RaftClient::connect(format!("http://{}", cluster.listen_address(2))).await.unwrap();
    let ours = Some(Route { cluster_id: 7, ..route(2) });
    let announced = client.announce(AnnounceRequest { route: ours, bootstraps: false }).await.unwrap().into_inner();
    assert_eq!((announced.cluster_id, announced.command_format), (7, COMMAND_FORMAT));

    let theirs = Some(Route { cluster_id: 8, ..route(2) });
    let vote = Some(RaftVote { term: 99, node_id: 1, committed: false });
    let vote = VoteRequest { route: theirs, vote, ..VoteRequest::default() };
    let refused = client.vote(vote).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(
        refused.message().starts_with("node 2 belongs to cluster 0000000000000007, but was contacted by node 1 of"),
        "{refused}"
    );
    let position = client.position(PositionRequest { route: theirs }).await.unwrap_err();
    assert_eq!(position.code(), Code::FailedPrecondition);
    assert_eq!(
        client.announce(AnnounceRequest { route: theirs, bootstraps: false }).await.unwrap_err().code(),
        Code::FailedPrecondition
    );
    assert_eq!(cluster.metric(2, "dwell_peer_identity_refusals_total"), 3.0);
    let term = cluster.wait(2, "node 2 has voted", |metrics| metrics.current_term > 0).await.current_term;
    assert_eq!(term, 1, "a vote request from another cluster must not change the term");
}
