//! Tests `dwell import`, with a second cluster in place of RabbitMQ.

use std::process::Command;

use dwell_client::{
    Client, ClientOptions, ConsumeOptions, NamespaceSettings, Permission, PublishMessage, QueueSettings,
};
use dwell_test_support::certificates::Authority;
use dwell_test_support::environment::{TestCluster, binary, until};
use lapin::options::{
    BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};
use serde_json::json;

use crate::command_line::Shell;

const MESSAGES: usize = 500;

const DEFINITIONS: &str = r#"{
    "queues": [{"name": "mail", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {"x-max-priority": 5}}],
    "exchanges": [{"name": "news", "vhost": "/", "type": "fanout", "durable": true, "auto_delete": false, "arguments": {}},
        {"name": "later", "vhost": "/", "type": "x-delayed-message", "durable": true, "auto_delete": false, "arguments": {"x-delayed-type": "direct"}}],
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
#[ignore = "needs the `import` feature: `make test-cluster`"]
async fn import_copies_queues_and_messages_idempotently() {
    let (there, here) = tokio::join!(TestCluster::start_nodes(1, &[]), TestCluster::start_nodes(1, &[]));
    let there = there.unwrap();
    let here = here.unwrap();
    let (_connection, publishing) = channel(&there).await;
    let exchange = ExchangeDeclareOptions::default();
    let nothing = FieldTable::default();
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
    let expected = ["queues: 1 created, 0 already existed", "bindings: 1 created", "federation-upstream-set"];
    assert!(expected.iter().all(|line| first.contains(line)), "{first}");
    let moved = import(true).await;
    assert!(moved.contains("mail: 500 messages moved\n"), "{moved}");
    for output in [&first, &moved] {
        assert!(output.contains("exchange later: its delayed messages stay in RabbitMQ"), "{output}");
    }
    let second = (import(false).await, import(true).await);
    assert!(second.0.contains("queues: 0 created, 1 already existed") && !second.0.contains("1 created"), "{second:?}");
    assert!(second.1.contains("mail: 0 messages moved"), "{second:?}");

    // Applications can still declare the queue with their usual arguments, regardless of the imported policy.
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
#[ignore = "needs the `import` feature: `make test-cluster`"]
async fn draining_over_tls_requires_a_trusted_certificate() {
    let (there, here) = tokio::join!(TestCluster::start_nodes(1, &[]), TestCluster::start_nodes(1, &[]));
    let there = there.unwrap();
    let here = here.unwrap();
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
    until("the source queue is empty", async || there.client().queue_counts("mail").await.unwrap().bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `import` feature: `make test-cluster`"]
async fn dry_run_predicts_an_import_with_authentication() {
    let directory = tempfile::tempdir().unwrap();
    let [password, file] = ["password", "definitions.json"].map(|name| directory.path().join(name));
    std::fs::write(&password, "first-password").unwrap();
    let environment = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", password.to_str().unwrap())];
    let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
    let options = ClientOptions::default().login("admin", "first-password");
    let admin = Client::connect_with(cluster.client_addresses(), options).unwrap();
    until("the initial user exists", async || admin.check_login().await.is_ok()).await;
    admin.declare_queue("taken", QueueSettings::default().messages_max(1)).await.unwrap();

    let granted = |user, all| json!({ "user": user, "vhost": "shop", "configure": all, "write": all, "read": all });
    let limited =
        |name, limit: i32| json!({ "name": name, "vhost": "shop", "arguments": { "x-delivery-limit": limit } });
    let definitions = json!({
        "rabbit_version": "4.2.5",
        "vhosts": [{ "name": "/" }, { "name": "shop", "metadata": { "default_queue_type": "quorum" } }],
        "users": [
            { "name": "admin", "password": "another password" },
            { "name": "ada", "password": "her-password" },
            { "name": "old", "password_hash": "AAAAAAAAAAAAAAAAAAAAAAAAAAA=" },
        ],
        "permissions": [granted("admin", "^nothing$"), granted("ada", r"^(?!amq\.).*"), granted("old", "^app-*")],
        "policies": [{ "name": "wait", "vhost": "shop", "pattern": "^wait", "definition": { "message-ttl": 300 } }],
        "queues": [
            { "name": "taken", "vhost": "/" }, { "name": "work", "vhost": "shop" }, limited("high", 50), limited("endless", -1),
        ],
    });
    std::fs::write(&file, definitions.to_string()).unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let import =
        format!("import rabbitmq --definitions {} --user admin --password-file {}", file.display(), password.display());
    let (predicted_code, predicted, _) = shell.run(&format!("{import} --dry-run")).await;
    let (caveat, predicted) = predicted.split_once('\n').unwrap();
    assert!(caveat.contains("does not check your permissions"), "{caveat}");
    assert!(admin.describe_namespace("shop").await.is_err());
    let (code, printed, error) = shell.run(&import).await;
    assert!(error.contains("1 object cannot be imported"), "{printed}{error}");
    assert!(printed.contains("queue taken rejected") && printed.contains("old needs a new password"), "{printed}");
    assert_eq!(
        (predicted_code, predicted.to_owned()),
        (code, printed.replace("created", "to create").replace("existed", "exist"))
    );
    assert_eq!(admin.list_users().await.unwrap().len(), 3);

    let uri = format!("amqp://ada:her-password@{}/shop", cluster.nodes()[0].amqp_address());
    let connection = Connection::connect(&uri, ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    for queue in ["work", "wait"] {
        channel.queue_declare(queue.into(), QueueDeclareOptions::durable(), FieldTable::default()).await.unwrap();
    }
    let shop = admin.with_namespace("shop");
    for (queue, expected) in [("work", (21, 0)), ("wait", (21, 300)), ("high", (51, 0)), ("endless", (0, 0))] {
        let settings = shop.describe_queue(queue).await.unwrap().settings.unwrap();
        assert_eq!((settings.attempts_max, settings.message_ttl_ms), expected, "{queue}");
    }

    // An operator's change to an imported queue is not a conflict.
    shop.update_queue("work", QueueSettings::default().paused(true)).await.unwrap();
    let repeated = shell.run_ok(&format!("{import} --vhost shop")).await;
    assert_eq!(repeated.matches(" created").count(), repeated.matches(": 0 created").count(), "{repeated}");

    // The server refuses objects for a permission or a quota, and the import continues with the others.
    admin.create_namespace("small", NamespaceSettings::default().queues_max(1)).await.unwrap();
    let permission = Permission { configure: "app-.*".into(), ..Permission::default() };
    admin.with_namespace("small").set_permission("admin", permission).await.unwrap();
    let queues = ["other", "app-1", "app-2", "app-3"].map(|name| json!({ "name": name, "vhost": "small" }));
    std::fs::write(&file, json!({ "vhosts": [{ "name": "small" }], "queues": queues }).to_string()).unwrap();

    let (_, printed, error) = shell.run(&import).await;
    assert!(error.contains("3 objects cannot be imported"), "{printed}{error}");
    assert!(printed.contains("queues: 1 created") && printed.contains("to configure `other`"), "{printed}");
}
