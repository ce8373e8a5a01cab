//! Features that Dwell lacks, and must refuse with an explanation.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::jobs::start;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_amqp_1_0_client_is_served_or_else_named_in_the_log() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let node = &cluster.nodes()[0];
    let mut socket = TcpStream::connect(node.amqp_address()).await.unwrap();
    let client = socket.local_addr().unwrap().to_string();
    socket.write_all(b"AMQP\x03\x01\x00\x00").await.unwrap();
    let reply = socket.read_u64().await.unwrap().to_be_bytes();
    // The binary has the `amqp1` feature after `make full`.
    if &reply == b"AMQP\x03\x01\x00\x00" {
        return;
    }

    assert_eq!(&reply, b"AMQP\x00\x00\x09\x01");
    until("the client is logged", async || {
        let log = std::fs::read_to_string(node.log_path()).unwrap();
        log.lines().any(|line| line.contains("AMQP 1.0") && line.contains(&client))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plugin_features_are_refused_with_a_remedy() {
    let (_cluster, connection, channel) = start().await;
    declare(&channel, "plain", &[("x-message-deduplication", AMQPValue::Boolean(false))]).await;
    let arguments = table(&[("x-message-deduplication", AMQPValue::Boolean(true))]);
    let error = channel.queue_declare("unique".into(), QueueDeclareOptions::durable(), arguments).await.unwrap_err();
    assert!(error.to_string().contains("x-dwell-on-conflict"), "{error}");

    let channel = connection.create_channel().await.unwrap();
    let kind = ExchangeKind::Custom("x-jms-topic".into());
    let error = channel.exchange_declare("jms".into(), kind, Default::default(), table(&[])).await.unwrap_err();
    assert!(error.to_string().contains("selectors"), "{error}");
}
