//! Tests that data corrupted in transit between nodes is neither stored nor delivered.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dwell_client::{PublishMessage, QueueSettings};
use dwell_proto::v1;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, until};
use dwell_test_support::raw::{RawClient, message};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::{QUEUE, total};

const BODY: &str = "pay 100";

/// Starts a corrupting proxy and returns its address. Each time `armed` is set, the proxy replaces the next occurrence
/// of [`BODY`] with `pay 900`.
async fn proxy(target: String, armed: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = target.clone();
            let armed = armed.clone();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(target).await?;
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                let (from_client, to_client) = client.split();
                let (from_server, to_server) = server.split();
                tokio::try_join!(relay(from_client, to_server, &armed), relay(from_server, to_client, &armed))
            });
        }
    });
    address
}

async fn relay(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, armed: &AtomicBool) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(64 << 10);
    while from.read_buf(&mut buffer).await? > 0 {
        if let Some(position) = buffer.windows(BODY.len()).position(|window| window == BODY.as_bytes())
            && armed.swap(false, Ordering::SeqCst)
        {
            buffer[position + 4] = b'9';
        }
        to.write_all(&buffer).await?;
        buffer.clear();
    }
    to.shutdown().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicated_entries_and_forwarded_calls_are_protected() {
    let mut cluster = TestCluster::start_nodes(1, &STEADY).await.unwrap();
    let client = cluster.client();
    let id = cluster.add_node().unwrap();
    let first = cluster.node(1).unwrap();
    let proxied = cluster.node(id).unwrap();
    proxied.start().unwrap();
    until("the new node is up", async || proxied.status().await.is_ok()).await;
    let armed = Arc::new(AtomicBool::new(true));
    let address = proxy(proxied.peer_address(), armed.clone()).await;
    client.add_member(id, address, proxied.client_address(), READY_TIMEOUT).await.unwrap();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();

    client.publish_one(PublishMessage::new(QUEUE, BODY)).await.unwrap();
    client.transfer_leader(Some(id)).await.unwrap();
    assert_eq!(client.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap()[0].message.body, BODY, "a replicated entry");

    assert!(!armed.swap(true, Ordering::SeqCst));
    let mut publisher = RawClient::connect(&first.client_address()).await.unwrap();
    until("a publish is forwarded", async || publisher.publish(vec![message(QUEUE, BODY, None)]).await.is_ok()).await;
    assert_eq!(client.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap()[0].message.body, BODY, "a forwarded publish");

    client.publish_one(PublishMessage::new(QUEUE, BODY)).await.unwrap();
    assert!(!armed.swap(true, Ordering::SeqCst));
    let mut consumer = MessagesClient::connect(format!("http://{}", first.client_address())).await.unwrap();
    let received =
        consumer.receive(v1::ReceiveRequest { queue: QUEUE.into(), messages_max: 1, ..Default::default() }).await;
    assert_eq!(received.unwrap_err().code(), tonic::Code::Unavailable, "a forwarded delivery");

    let failures = "dwell_peer_checksum_failures_total";
    assert_eq!((total(first, failures).await, total(proxied, failures).await), (1, 2));
}
