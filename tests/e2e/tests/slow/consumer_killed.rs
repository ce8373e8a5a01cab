//! Lease handling when a consumer crashes or reconnects, or when its node stops.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use dwell_proto::v1::{AckRequest, Attach, Lease, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, now_us};
use dwell_test_support::raw::{RawClient, message, to_lease};

const QUEUE: &str = "work";
const SESSION_TIMEOUT_MS: i64 = 8_000;

fn attach(consumer_id: &str, credit: u32, holding: Vec<Lease>) -> Attach {
    Attach {
        queue: QUEUE.to_owned(),
        consumer_id: consumer_id.to_owned(),
        credit,
        session_timeout_ms: SESSION_TIMEOUT_MS,
        holding,
        ..Default::default()
    }
}

/// Starts a cluster with `messages` queued messages and connects to its leader. The lease timeout is an hour, so leases
/// expire only when the consumer's session times out.
async fn cluster_with(messages: usize) -> (TestCluster, RawClient) {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let mut client = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    client.declare(QUEUE, QueueSettings { lease_timeout_ms: 3_600_000, ..Default::default() }).await.unwrap();
    let batch = (0..messages).map(|number| message(QUEUE, number.to_string(), None)).collect();
    client.publish(batch).await.unwrap();
    (cluster, client)
}

/// A consumer process that holds leases. It is killed on drop.
struct Victim(Child);

impl Victim {
    fn start(address: &str, consumer_id: &str, credit: usize) -> (Victim, Vec<Lease>) {
        let child = Command::new(env!("CARGO_BIN_EXE_holding-consumer"))
            .args([address, QUEUE, consumer_id, &credit.to_string(), &SESSION_TIMEOUT_MS.to_string()])
            .stdout(Stdio::piped())
            .spawn();
        let mut victim = Victim(child.unwrap());
        let mut lines = BufReader::new(victim.0.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(lines.next().as_deref(), Some("attached"));
        let leases = lines.take(credit).map(|line| {
            let (sequence, token) = line.split_once(' ').unwrap();
            Lease { sequence: sequence.parse().unwrap(), token: token.parse().unwrap() }
        });
        (victim, leases.collect())
    }

    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }

    /// Suspends the process, leaving its connection open.
    fn freeze(&self) {
        let id = rustix::process::Pid::from_child(&self.0);
        rustix::process::kill_process(id, rustix::process::Signal::STOP).unwrap();
        // Wait for the threads to stop, because the signal is delivered asynchronously.
        rustix::process::waitid(rustix::process::WaitId::Pid(id), rustix::process::WaitIdOptions::STOPPED).unwrap();
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_consumers_messages_are_redelivered_after_the_session_timeout() {
    let (cluster, mut client) = cluster_with(20).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let (mut victim, held) = Victim::start(&address, "victim", 20);
    assert_eq!(held.len(), 20);
    let mut heir = client.attach(attach("heir", 100, vec![])).await.unwrap();
    assert!(heir.is_silent(Duration::from_millis(500)).await, "leased messages went to a second consumer");

    let killed_at_us = now_us();
    victim.kill();
    let inherited = heir.take(20).await.unwrap();
    let waited_ms = (now_us() - killed_at_us) / 1000;
    println!("took over 20 messages {waited_ms} ms after the kill; the session timeout is {SESSION_TIMEOUT_MS} ms");
    assert!(waited_ms >= SESSION_TIMEOUT_MS as u64, "redelivered before the session timeout");
    assert!(inherited.iter().all(|delivery| delivery.attempt == 2), "{inherited:?}");
    let sequences = |leases: &[Lease]| leases.iter().map(|lease| lease.sequence).collect::<Vec<_>>();
    let leases: Vec<Lease> = inherited.iter().map(to_lease).collect();
    assert_eq!(sequences(&leases), sequences(&held), "messages should be redelivered in their original order");

    let stale = AckRequest { queue: QUEUE.to_owned(), leases: held.clone() };
    assert_eq!(client.messages.ack(stale).await.unwrap().into_inner().lost, held, "old leases should be lost");
    assert_eq!(client.counts(QUEUE).await.unwrap().leased, 20, "stale acks should have no effect");
    assert_eq!(heir.ack(leases).await.unwrap().lost, []);
    assert_eq!(client.counts(QUEUE).await.unwrap(), Default::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_consumers_messages_are_redelivered_after_the_session_timeout() {
    let (cluster, mut client) = cluster_with(10).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = cluster.nodes().iter().find(|node| node.id() != leader).unwrap();
    // Attach one consumer to the leader and another to a follower. Each node will close the connection once its
    // consumer stops responding. The leader must not mistake either disconnect for a graceful close.
    let victims = [cluster.node(leader).unwrap(), follower]
        .map(|node| Victim::start(&node.client_address(), &format!("victim-{}", node.id()), 5));
    let held: Vec<Lease> = victims.iter().flat_map(|(_, held)| held.clone()).collect();
    let mut heir = client.attach(attach("heir", 10, vec![])).await.unwrap();
    // Freeze the consumer processes. Their connections stay open, and their leases have no deadline.
    let frozen_at_us = now_us();
    victims.iter().for_each(|(victim, _)| victim.freeze());
    let inherited = heir.take(10).await.unwrap();
    let waited_ms = (now_us() - frozen_at_us) / 1000;
    assert!(waited_ms >= SESSION_TIMEOUT_MS as u64, "redelivered before the session timeout: {waited_ms} ms");
    assert!(inherited.iter().all(|delivery| delivery.attempt == 2), "{inherited:?}");
    let leases: Vec<Lease> = inherited.iter().map(to_lease).collect();
    let sequences = |leases: &[Lease]| leases.iter().map(|lease| lease.sequence).collect::<BTreeSet<_>>();
    assert_eq!(sequences(&leases), sequences(&held));
    assert_eq!(heir.ack(leases).await.unwrap().lost, []);
    assert_eq!(client.counts(QUEUE).await.unwrap(), Default::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_a_follower_does_not_raise_delivery_counts() {
    let (cluster, mut client) = cluster_with(5).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = cluster.nodes().iter().find(|node| node.id() != leader).unwrap();
    let (_victim, held) = Victim::start(&follower.client_address(), "victim", 5);
    let mut heir = client.attach(attach("heir", 5, vec![])).await.unwrap();
    follower.stop().await.unwrap();
    let inherited = heir.take(5).await.unwrap();
    assert!(inherited.iter().all(|delivery| delivery.attempt == 1), "{inherited:?}");
    let leases: Vec<Lease> = inherited.iter().map(to_lease).collect();
    let sequences = |leases: &[Lease]| leases.iter().map(|lease| lease.sequence).collect::<Vec<_>>();
    assert_eq!(sequences(&leases), sequences(&held));
    assert_eq!(heir.ack(leases).await.unwrap().lost, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_reconnects_in_time_keeps_its_leases() {
    let (cluster, mut client) = cluster_with(15).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let (mut victim, held) = Victim::start(&address, "phoenix", 10);
    let (mut other, left) = Victim::start(&address, "other", 5);
    let mut heir = client.attach(attach("heir", 100, vec![])).await.unwrap();
    victim.kill();

    // The consumer reconnects immediately and reclaims six of its ten leased messages.
    let mut returned = RawClient::connect(&address).await.unwrap();
    let mut phoenix = returned.attach(attach("phoenix", 10, held[..6].to_vec())).await.unwrap();
    assert!(phoenix.attached.resumed, "{:?}", phoenix.attached);
    assert_eq!(phoenix.attached.lost, [], "the consumer should keep the leases that it claims");
    let again = phoenix.take(4).await.unwrap();
    let forgotten: Vec<u64> = again.iter().map(|delivery| to_lease(delivery).sequence).collect();
    assert_eq!(forgotten, held[6..].iter().map(|lease| lease.sequence).collect::<Vec<_>>());
    assert!(again.iter().all(|delivery| delivery.attempt == 1), "no message should be requeued: {again:?}");

    // Kill the second consumer, which never reconnects. By the time its session expires, the first consumer's original
    // session timeout has also passed. Only the second consumer's messages may be reassigned; the first consumer must
    // keep its leases.
    other.kill();
    let inherited: Vec<Lease> = heir.take(5).await.unwrap().iter().map(to_lease).collect();
    let sequences = |leases: &[Lease]| leases.iter().map(|lease| lease.sequence).collect::<Vec<_>>();
    assert_eq!(sequences(&inherited), sequences(&left));
    assert_eq!(heir.ack(inherited).await.unwrap().lost, []);
    assert_eq!(phoenix.ack(held[..6].to_vec()).await.unwrap().lost, []);
    assert_eq!(phoenix.ack(again.iter().map(to_lease).collect()).await.unwrap().lost, []);
    assert_eq!(client.counts(QUEUE).await.unwrap(), Default::default());
    phoenix.close().await.unwrap();
    heir.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_reconnects_too_late_has_lost_its_leases() {
    let (cluster, mut client) = cluster_with(5).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let (mut victim, held) = Victim::start(&address, "late", 5);
    let mut heir = client.attach(attach("heir", 5, vec![])).await.unwrap();
    victim.kill();
    let inherited = heir.take(5).await.unwrap();

    let mut returned = RawClient::connect(&address).await.unwrap();
    let late = returned.attach(attach("late", 5, held.clone())).await.unwrap();
    assert!(!late.attached.resumed, "{:?}", late.attached);
    assert_eq!(late.attached.lost, held);
    assert_eq!(heir.ack(inherited.iter().map(to_lease).collect()).await.unwrap().lost, []);
    assert_eq!(client.counts(QUEUE).await.unwrap(), Default::default());
}
