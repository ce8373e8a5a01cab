//! TLS on client and peer connections, including certificate rotation under load.

use std::time::{Duration, Instant};

use dwell_client::{Client, ClientOptions, ConsumeOptions, PublishMessage, QueueSettings, TlsFiles};
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{TestCluster, until};
use dwell_transport::{Tls, Transport};
use tokio::io::AsyncReadExt as _;

/// The timeout for each step of a test. It is at least ten times the normal duration of a step.
const DEADLINE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

async fn start(files: &TlsFiles) -> TestCluster {
    let environment = environment(files, &["CLIENT", "PEER"]);
    let environment: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    TestCluster::start(&environment).await.unwrap()
}

fn client(cluster: &TestCluster, files: &TlsFiles) -> Client {
    let options = ClientOptions::default().retry_deadline(Duration::from_secs(20)).tls(files.clone()).unwrap();
    Client::connect_with(cluster.client_addresses(), options).unwrap()
}

async fn metric(cluster: &TestCluster, node: u64, line: &str) -> Option<f64> {
    let (_, text) = cluster.node(node).unwrap().http_get("/metrics").await.unwrap();
    text.lines().find_map(|found| found.strip_prefix(line)).and_then(|value| value.trim().parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_rotate_under_load_without_loss() {
    let directory = tempfile::tempdir().unwrap();
    let old = Authority::new().unwrap();
    let new = Authority::new().unwrap();
    let files = old.sign(&[&old], 2090, directory.path()).unwrap();
    let cluster = start(&files).await;
    let client_files = old.sign(&[&old, &new], 2090, &directory.path().join("client")).unwrap();
    let working = client(&cluster, &client_files);
    working.declare_queue("q", QueueSettings::default()).await.unwrap();

    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let publisher = working.publisher(Default::default());
    let (count, mut counted) = tokio::sync::watch::channel(0);
    // This closure is called after each step of the certificate rotation to check that publishing still makes progress.
    let mut wait_for_progress = async || {
        let enough = *counted.borrow() + 30;
        tokio::time::timeout(DEADLINE, counted.wait_for(|confirmed| *confirmed >= enough)).await.unwrap().unwrap();
    };
    let publishing = tokio::spawn(async move {
        let mut confirmed = 0_u64;
        let mut gap = Duration::ZERO;
        let mut last = Instant::now();
        while !*stopped.borrow_and_update() {
            publisher.publish_one(PublishMessage::new("q", confirmed.to_string())).await.unwrap();
            confirmed += 1;
            count.send_replace(confirmed);
            gap = gap.max(last.elapsed());
            last = Instant::now();
        }
        (confirmed, gap)
    });
    let mut consumer = working.consume("q", ConsumeOptions::default()).await.unwrap();

    // Make all nodes trust the new CA first, then switch to certificates that it signed.
    old.sign(&[&old, &new], 2091, directory.path()).unwrap();
    wait_for_reload(&cluster, 2091).await;
    wait_for_progress().await;
    new.sign(&[&old, &new], 2092, directory.path()).unwrap();
    wait_for_reload(&cluster, 2092).await;
    wait_for_progress().await;
    let only_new = new.sign(&[&new], 2092, &directory.path().join("later")).unwrap();
    assert_eq!(
        client(&cluster, &only_new).list_queues("").await.unwrap().len(),
        1,
        "trusting only the new CA should suffice"
    );

    // A restart forces new peer connections, which use the new certificates.
    cluster.node(2).unwrap().kill().await.unwrap();
    cluster.node(2).unwrap().start().unwrap();
    cluster.wait_ready(DEADLINE).await.unwrap();
    wait_for_progress().await;
    stop.send(true).unwrap();
    let (confirmed, gap) = publishing.await.unwrap();
    let mut received = std::collections::BTreeSet::new();
    while (received.len() as u64) < confirmed {
        let delivery =
            tokio::time::timeout(DEADLINE, consumer.next()).await.expect("a message was lost").unwrap().unwrap();
        received.insert(String::from_utf8(delivery.message.body.to_vec()).unwrap());
        delivery.ack().await.unwrap();
    }
    println!("{confirmed} confirmed and received, longest confirm gap {gap:?}");
}

/// Waits until every node reports that its client and peer certificates expire in `last_year`.
async fn wait_for_reload(cluster: &TestCluster, last_year: i32) {
    const YEAR_SECONDS: f64 = 31_557_600.0;
    let deadline = Instant::now() + DEADLINE;
    for node in 1..=3 {
        for port in ["clients", "peers"] {
            let line = format!("dwell_tls_certificate_expiry_timestamp_seconds{{port=\"{port}\"}}");
            while 1970 + (metric(cluster, node, &line).await.unwrap() / YEAR_SECONDS) as i32 != last_year {
                assert!(Instant::now() < deadline, "node {node} has not reloaded the certificate for {port}");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_certificates_are_refused_and_clients_cannot_act_as_peers() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Authority::new().unwrap();
    let others = Authority::new().unwrap();
    let files = ours.sign(&[&ours], 2090, directory.path()).unwrap();
    let cluster = start(&files).await;
    assert!(client(&cluster, &files).list_queues("").await.unwrap().is_empty());

    let options = || ClientOptions::default().retry_deadline(Duration::from_secs(2));
    let plain = Client::connect_with(cluster.client_addresses(), options()).unwrap();
    let is_reported = async || plain.list_queues("").await.unwrap_err().to_string().contains("requires TLS");
    until("a plaintext client gets a security error", is_reported).await;

    let stranger = others.sign(&[&ours], 2090, &directory.path().join("stranger")).unwrap();
    let client = Client::connect_with(cluster.client_addresses(), options().tls(stranger.clone()).unwrap()).unwrap();
    let error = client.list_queues("").await.unwrap_err().to_string();
    println!("with a certificate from another CA: {error}");

    let peer_address = cluster.node(1).unwrap().peer_address();
    let mut byte = [0];
    let mut peer = Tls::open(files).unwrap().connect(peer_address.clone()).await.unwrap();
    assert_eq!(peer.read(&mut byte).await.unwrap(), 1, "the server should send its HTTP/2 preface");
    let of_a_client = ours.sign_for("ada", &[], &[&ours], 2090, &directory.path().join("ada"));
    for (whose, files) in [("another authority's", stranger), ("a client's", of_a_client.unwrap())] {
        let answered = async {
            let mut connection = Tls::open(files).unwrap().connect(peer_address.clone()).await?;
            connection.read_u8().await
        };
        println!("as a peer, with {whose} certificate: {}", answered.await.unwrap_err());
    }
    let failures = async || metric(&cluster, 1, "dwell_tls_handshake_failures_total{port=\"peers\"}").await.unwrap();
    until("the handshake failure is counted", async || failures().await >= 1.0).await;
}
