//! What nodes say of themselves: versions, formats, and the cluster that they belong to.

use std::sync::Arc;

use dwell_consensus::announcements::{Announcement, Announcements, Announcer};
use dwell_consensus::clock::{ClockMetrics, ClusterClock, SystemClock};
use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::peer::{PeerLinks, PeerMetrics};
use dwell_consensus::proposer::{ProposeError, Proposer};
use dwell_consensus::rest::Rest;
use dwell_consensus::state_machine::StateMachine;
use dwell_consensus::types::{DEFAULT_GROUP, NodeId};
use dwell_machine::{
    COMMAND_FORMAT, COMMAND_FORMAT_UNANNOUNCED, Command, Cron, DeclareSchedule, DetachAll, Identify, Pattern,
    Recurrence, Reply, ScheduleDefinition,
};
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{AnnounceRequest, PositionRequest, RaftVote, Route, VoteRequest};
use tonic::Code;

use super::cluster::{DEADLINE, TestCluster, undisturbed_options};

const OLD: NodeId = 3;

fn route(to: NodeId) -> Route {
    Route { group_id: DEFAULT_GROUP, from_node_id: 1, to_node_id: to, ..Route::default() }
}

fn daily() -> DeclareSchedule {
    let cron = Cron::new("@daily", "UTC").unwrap();
    let recurrence = Recurrence { pattern: Some(Pattern::Cron(cron)) };
    let definition = ScheduleDefinition { recurrence, ..ScheduleDefinition::default() };
    DeclareSchedule {
        schedule: "daily".into(),
        definition,
        replace: false,
        rules: DeclareSchedule::RULES,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_command_is_not_proposed_before_the_oldest_member_understands_it() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    cluster.announcers.insert(OLD, Announcer::new("0.0.9", COMMAND_FORMAT_UNANNOUNCED));
    cluster.start_all().await;
    let registry = prometheus::Registry::new();
    let links = PeerLinks::new(PeerMetrics::new(&registry).unwrap());
    let announcements = Announcements::default();
    let raft = cluster.raft(1);
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let proposer = Proposer::start(
        raft.clone(),
        Rest::of(&raft, Default::default()),
        clock.clone(),
        announcements.clone(),
        &registry,
    )
    .unwrap();
    let identify = || Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 0 });
    let refused = async || match proposer.propose(identify()).await {
        Err(ProposeError::NotUnderstood(refused)) => refused,
        other => panic!("it was proposed: {other:?}"),
    };
    assert_eq!(refused().await.announcement, None, "nobody was asked yet");

    // Who takes long to answer is asked again.
    let asked = async {
        while announcements.of(2).is_none() || announcements.of(OLD).is_none() {
            announcements.ask(&raft, &links, &clock, route).await;
        }
    };
    tokio::time::timeout(DEADLINE, asked).await.expect("both answer");
    let own = Announcement { command_format: COMMAND_FORMAT, ..announcements.of(2).unwrap() };
    announcements.record(1, own.clone());
    let refused = refused().await;
    assert_eq!((refused.node_id, refused.needs), (OLD, 2));
    assert_eq!(
        refused.to_string(),
        "to identify the cluster takes command format 2, and node 3, version 0.0.9, understands up to 1: upgrade it first"
    );
    proposer.propose(Command::DetachAll(DetachAll {})).await.unwrap();

    // A schedule is not kept from being declared by a member that would read it in the same way.
    let declare = daily();
    let refused = proposer.propose(Command::DeclareSchedule(Box::new(declare.clone()))).await.unwrap_err();
    let expected = "to declare this schedule takes command format 4, and node 3, version 0.0.9, understands up to 1: \
                    upgrade it first";
    assert_eq!(refused.to_string(), expected);
    let old = declare.in_first_format().unwrap();
    let declared = proposer.propose(Command::DeclareSchedule(Box::new(old))).await.unwrap();
    assert_eq!(declared, Reply::ScheduleDeclared { created: true });

    announcements.record(OLD, own);
    // The same in the new format means the same.
    let again = proposer.propose(Command::DeclareSchedule(Box::new(declare))).await.unwrap();
    assert_eq!(again, Reply::ScheduleDeclared { created: false });
    proposer.propose(identify()).await.unwrap();
    let id = raft.with_state_machine(|state_machine: &mut StateMachine| {
        let id = state_machine.machine().cluster_id();
        Box::pin(async move { id })
    });
    assert_eq!(id.await.unwrap(), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_command_of_a_new_cluster_is_applied_by_the_newest_rules_that_all_know() {
    let mut cluster = TestCluster::new(1, undisturbed_options());
    cluster.start_all().await;
    let (raft, registry, announcements) = (cluster.raft(1), prometheus::Registry::new(), Announcements::default());
    let own = Announcement {
        version: None,
        command_format: COMMAND_FORMAT,
        cluster_id: None,
        exhausted: None,
        ..Announcement::default()
    };
    announcements.record(1, own);
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    // By that it learns what time it is.
    announcements.ask(&raft, &PeerLinks::new(PeerMetrics::new(&registry).unwrap()), &clock, route).await;
    let proposer =
        Proposer::start(raft.clone(), Rest::of(&raft, Default::default()), clock, announcements, &registry).unwrap();
    let declared = proposer.propose(Command::DeclareSchedule(Box::new(daily()))).await.unwrap();
    assert_eq!(declared, Reply::ScheduleDeclared { created: true });
    let format = raft.with_state_machine(|state_machine: &mut StateMachine| {
        let format = state_machine.machine().command_format_applied();
        Box::pin(async move { format })
    });
    assert_eq!(format.await.unwrap(), COMMAND_FORMAT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_node_that_is_no_member_says_of_itself_is_new_once() {
    let mut cluster = TestCluster::new(1, undisturbed_options());
    cluster.start(1).await;
    let registry = prometheus::Registry::new();
    let links = PeerLinks::new(PeerMetrics::new(&registry).unwrap());
    let clock = ClusterClock::new(1, Arc::new(SystemClock), ClockMetrics::register(&registry).unwrap());
    let announcements = Announcements::default();
    let own = Announcement {
        version: Some("1.2.3".into()),
        command_format: COMMAND_FORMAT,
        cluster_id: None,
        exhausted: None,
        ..Announcement::default()
    };
    announcements.record(1, own.clone());
    announcements.record(2, own.clone());
    announcements.ask(&cluster.raft(1), &links, &clock, route).await;
    // What is known is not told again.
    assert_eq!((announcements.of(1), announcements.of(2)), (Some(own), None));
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
    let announced = client.announce(AnnounceRequest { route: ours, founds: false }).await.unwrap().into_inner();
    assert_eq!((announced.cluster_id, announced.command_format), (7, COMMAND_FORMAT));

    let theirs = Some(Route { cluster_id: 8, ..route(2) });
    let vote = Some(RaftVote { term: 99, node_id: 1, committed: false });
    let vote = VoteRequest { route: theirs, vote, leadership_transfer: true, ..VoteRequest::default() };
    let refused = client.vote(vote).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().starts_with("node 2 belongs to cluster 0000000000000007, and node 1 of"), "{refused}");
    let position = client.position(PositionRequest { route: theirs }).await.unwrap_err();
    assert_eq!(position.code(), Code::FailedPrecondition);
    assert_eq!(
        client.announce(AnnounceRequest { route: theirs, founds: false }).await.unwrap_err().code(),
        Code::FailedPrecondition
    );
    assert_eq!(cluster.metric(2, "dwell_peer_identity_refusals_total"), 3.0);
    let term = cluster.wait(2, "it has voted", |metrics| metrics.current_term > 0).await.current_term;
    assert_eq!(term, 1, "the vote of another cluster's node changes nothing");
}
