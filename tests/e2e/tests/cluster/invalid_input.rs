//! Tests that every RPC rejects invalid input with the documented status and without side effects.

mod queue_names;
mod checks;
mod consume;
mod membership;
mod routing_and_scheduling;
mod publish;
mod queues;
mod settle;

use std::time::Duration;

use dwell_client::Client;
use dwell_e2e::history::Recorder;
use dwell_e2e::workload::{ConsumerSpec, ProducerSpec, wait_until_drained};
use dwell_proto::v1::QueueSettings;
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, patient};
use dwell_test_support::raw::{RawClient, message};

use checks::Checks;

use self::queue_names::UNTOUCHED;

const BYSTANDER: &str = "bystander";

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
    let load = tokio::spawn(bystander_load(cluster.client_addresses()));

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
    let verdict = load.await.unwrap();
    println!("concurrent valid load:\n{verdict}");
    assert_eq!((verdict.violations.as_slice(), verdict.confirmed), (&[][..], verdict.sent));
    assert_eq!(cluster.leader(READY_TIMEOUT).await.unwrap(), leader, "the leader changed");
    assert_eq!(cluster.node(leader).unwrap().status().await.unwrap().term, term, "the term changed");
    assert_eq!(cluster.nodes().iter().map(|node| node.process_id()).collect::<Vec<_>>(), processes);
}

/// Runs a normal producer and consumer while the test sends invalid requests. Returns a report of any delivery
/// guarantees that were violated.
async fn bystander_load(addresses: Vec<String>) -> dwell_e2e::history::Verdict {
    let client = Client::connect_with(addresses, patient()).unwrap();
    client.declare_queue(BYSTANDER, dwell_client::QueueSettings::default()).await.unwrap();
    let recorder = Recorder::default();
    let consumption = ConsumerSpec { queue: BYSTANDER.to_owned(), number: 0, credit: 100 };
    let consumer = consumption.start(&client, recorder.clone()).await.unwrap();
    let production = ProducerSpec {
        queue: BYSTANDER.to_owned(),
        first_id: 0,
        messages: 2_000,
        interval: Duration::from_millis(5),
        delay_ms_max: 500,
        body_bytes: 128,
    };
    production.run(client.clone(), recorder.clone()).await.unwrap();
    wait_until_drained(&client, BYSTANDER, READY_TIMEOUT).await.unwrap();
    consumer.stop().await.unwrap();
    recorder.history().check(&[])
}
