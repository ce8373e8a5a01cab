//! What `dwell import` brings over from RabbitMQ. That is played by another cluster, through the port for its clients.

use std::process::Command;

use dwell_client::{ConsumeOptions, PublishMessage};
use dwell_tests::certificates::Authority;
use dwell_tests::environment::{TestCluster, binary, until};
use lapin::options::{
    BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};

const MESSAGES: usize = 500;

const DEFINITIONS: &str = r#"{
    "queues": [{"name": "mail", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {"x-max-priority": 5}}],
    "exchanges": [{"name": "news", "vhost": "/", "type": "fanout", "durable": true, "auto_delete": false, "arguments": {}}],
    "bindings": [{"source": "news", "vhost": "/", "destination": "mail", "destination_type": "queue", "routing_key": "", "arguments": {}}],
    "policies": [{"name": "short", "vhost": "/", "pattern": "^mail$", "definition": {"max-length": 100000, "federation-upstream-set": "all"}}]
}"#;

async fn channel(cluster: &TestCluster) -> (Connection, Channel) {
    let uri = format!("amqp://guest:guest@{}/%2f", cluster.nodes()[0].amqp_address());
    let connection = Connection::connect(&uri, ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    let mut arguments = FieldTable::default();
    arguments.insert("x-max-priority".into(), AMQPValue::LongInt(5));
    channel.queue_declare("mail".into(), QueueDeclareOptions::durable(), arguments).await.unwrap();
    (connection, channel)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_comes_over_with_its_queues_and_messages_and_a_second_time_with_nothing() {
    let (there, here) = tokio::join!(TestCluster::start_nodes(1, &[]), TestCluster::start_nodes(1, &[]));
    let (there, here) = (there.unwrap(), here.unwrap());
    let (_connection, publishing) = channel(&there).await;
    let (exchange, nothing) = (ExchangeDeclareOptions::default(), FieldTable::default());
    publishing.exchange_declare("news".into(), ExchangeKind::Fanout, exchange, nothing.clone()).await.unwrap();
    let bind = QueueBindOptions::default();
    publishing.queue_bind("mail".into(), "news".into(), "".into(), bind, nothing).await.unwrap();
    for number in 0..MESSAGES {
        let properties = BasicProperties::default().with_message_id(number.to_string().into()).with_priority(3);
        let options = BasicPublishOptions::default();
        let confirm =
            publishing.basic_publish("news".into(), "spring".into(), options, b"hello", properties).await.unwrap();
        assert!(number + 1 < MESSAGES || confirm.await.unwrap().is_ack());
    }

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("definitions.json");
    std::fs::write(&file, DEFINITIONS).unwrap();
    let import = async |drain: bool| {
        let mut command = Command::new(binary().unwrap());
        command.args(["import", "rabbitmq", "--definitions"]).arg(&file);
        if drain {
            command.args(["--drain", &format!("amqp://guest:guest@{}/%2f", there.nodes()[0].amqp_address())]);
        }
        command.env("DWELL_SERVER", here.client_addresses().join(","));
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let first = import(false).await;
    let expected = ["queues: 1 made, 0 there already", "bindings: 1 made", "federation-upstream-set"];
    assert!(expected.iter().all(|line| first.contains(line)), "{first}");
    let moved = import(true).await;
    assert!(moved.contains("mail: 500 messages moved\n"), "{moved}");
    let second = (import(false).await, import(true).await);
    assert!(
        second.0.contains("queues: 0 made, 1 there already") && second.0.contains("keeps its settings"),
        "{second:?}"
    );
    assert!(second.1.contains("mail: 0 messages moved"), "{second:?}");

    // Programs declare the queue as ever, whatever the policy says.
    channel(&here).await;
    let client = here.client();
    assert_eq!(client.describe_queue("mail").await.unwrap().settings.unwrap().messages_max, 100_000);
    let mut consumer = client.consume("mail", ConsumeOptions::default()).await.unwrap();
    for number in 0..MESSAGES {
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!((delivery.message.message_id.clone(), delivery.message.priority), (number.to_string(), 3));
        assert_eq!((&*delivery.exchange, &*delivery.routing_key), ("news", "spring"));
        delivery.ack().await.unwrap();
    }
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_drained_by_tls_from_a_gateway_whose_certificate_is_trusted() {
    let (there, here) = tokio::join!(TestCluster::start_nodes(1, &[]), TestCluster::start_nodes(1, &[]));
    let (there, here) = (there.unwrap(), here.unwrap());
    tokio::join!(channel(&there), channel(&here));
    there.client().publish_one(PublishMessage::new("mail", "hello")).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("definitions.json");
    std::fs::write(&file, DEFINITIONS).unwrap();
    let [own, foreign] = ["own", "foreign"].map(|name| {
        let authority = Authority::new().unwrap();
        authority.sign(&[&authority], 2090, &directory.path().join(name)).unwrap()
    });
    let dwell = |cluster: &TestCluster| {
        let mut command = tokio::process::Command::new(binary().unwrap());
        command.env("DWELL_SERVER", cluster.client_addresses().join(",")).kill_on_drop(true);
        command
    };
    let address = format!("127.0.0.1:{}", dwell_local_cluster::free_ports(1).unwrap()[0]);
    let (certificate, key) = own.identity.unwrap();
    let mut gateway = dwell(&there);
    gateway.args(["amqp", "--listen", &address, "--listen-certificate"]).arg(certificate).arg("--listen-key").arg(key);
    let _gateway = gateway.spawn().unwrap();
    until("the gateway listens", async || tokio::net::TcpStream::connect(&address).await.is_ok()).await;

    let drain = async |authority| {
        let mut command = dwell(&here);
        command.args(["import", "rabbitmq", "--drain", &format!("amqps://guest:guest@{address}/%2f")]);
        command.arg("--definitions").arg(&file).arg("--drain-ca").arg(authority).output().await.unwrap()
    };
    let refused = drain(foreign.authority.unwrap()).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("certificate"), "{refused:?}");
    let moved = drain(own.authority.unwrap()).await;
    assert!(moved.status.success(), "{moved:?}");
    assert_eq!(here.client().queue_counts("mail").await.unwrap().ready, 1);
    until("it is acknowledged there", async || there.client().queue_counts("mail").await.unwrap().bytes == 0).await;
}
