//! Tests that every RPC rejects invalid input with the documented status and without side effects.

mod queue_names;
mod checks;
mod consume;
mod membership;
mod routing_and_scheduling;
mod publish;
mod queues;
mod settle;

use dwell_checker::load::Load;
use dwell_proto::v1::QueueSettings;
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster};
use dwell_test_support::raw::{RawClient, message};

use checks::Checks;

use self::queue_names::UNTOUCHED;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_gets_the_documented_status_without_side_effects() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = leader % 3 + 1;
    let address = |node| cluster.node(node).unwrap().client_address();
    let mut client = RawClient::connect(&address(leader)).await.unwrap();
    client.declare(UNTOUCHED, QueueSettings::default()).await.unwrap();
    let mut messages: Vec<_> = (0..3).map(|number| message(UNTOUCHED, number.to_string(), None)).collect();
    messages.push(message(UNTOUCHED, "later", Some(3_600_000)));
    client.publish(messages).await.unwrap();
    let counts = client.counts(UNTOUCHED).await.unwrap();
    let term = cluster.node(leader).unwrap().status().await.unwrap().term;
    let processes: Vec<_> = cluster.nodes().iter().map(|node| node.process_id()).collect();
    let bystander = Load { queue: "bystander", messages: 2_000, rate: 200, delay_ms_max: 500, ..Load::default() };
    let bystander = bystander.start(&cluster.client()).await.unwrap();

    let mut checks = Checks::default();
    for (target, name) in [(leader, "leader"), (follower, "follower")] {
        checks.target = name;
        let mut client = RawClient::connect(&address(target)).await.unwrap();
        queues::check(&mut checks, &mut client).await;
        publish::check(&mut checks, &mut client).await;
        consume::check(&mut checks, &mut client).await;
        settle::check(&mut checks, &mut client).await;
        routing_and_scheduling::check(&mut checks, &mut client).await;
        membership::check(&mut checks, &mut client).await;
    }
    checks.report();

    assert_eq!(client.counts(UNTOUCHED).await.unwrap(), counts, "an invalid call changed the queue");
    bystander.finish().await.unwrap();
    assert_eq!(cluster.leader(READY_TIMEOUT).await.unwrap(), leader, "the leader changed");
    assert_eq!(cluster.node(leader).unwrap().status().await.unwrap().term, term, "the term changed");
    assert_eq!(cluster.nodes().iter().map(|node| node.process_id()).collect::<Vec<_>>(), processes);
}
