//! RabbitMQ's permission rules.

use dwell_client::{
    Binding, Client, ClientOptions, Error, ExchangeSettings, NamespaceSettings, Permission, QueueSettings,
};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, leader_status, until};
use dwell_test_support::login::known;
use futures::StreamExt as _;
use lapin::options::{BasicConsumeOptions, ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::types::AMQPValue;
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};

use super::mutations::{RECALL, Requester, id};
use super::{bind, consume, declare, publish, publish_to, ready, table, take, text};

const PASSWORD: &str = "a-shared-password";

/// A node with authentication enabled.
struct Fixture {
    cluster: TestCluster,
    admin: Client,
    namespace: &'static str,
    _secret: tempfile::TempDir,
}

struct User {
    connection: Connection,
    channel: Channel,
    client: Client,
}

impl Fixture {
    async fn start(namespace: &'static str) -> Fixture {
        let secret = tempfile::tempdir().unwrap();
        let file = secret.path().join("password");
        std::fs::write(&file, PASSWORD).unwrap();
        let environment = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.to_str().unwrap())];
        let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
        let admin = log_in(&cluster, "admin");
        known(&admin).await;
        if namespace != "default" {
            admin.create_namespace(namespace, NamespaceSettings::default()).await.unwrap();
        }
        Fixture { cluster, admin: admin.with_namespace(namespace), namespace, _secret: secret }
    }

    /// Adds a user with configure, write and read patterns, and connects over AMQP and gRPC.
    async fn user(&self, name: &str, patterns: [&str; 3]) -> User {
        self.user_with(name, permission(patterns)).await
    }

    async fn user_with(&self, name: &str, permission: Permission) -> User {
        self.admin.add_user(name, Some(PASSWORD.into()), false, permission, None).await.unwrap();
        let vhost = if self.namespace == "default" { "%2f" } else { self.namespace };
        let uri = format!("amqp://{name}:{PASSWORD}@{}/{vhost}", self.cluster.nodes()[0].amqp_address());
        let connection = Connection::connect(&uri, ConnectionProperties::default()).await.unwrap();
        let channel = connection.create_channel().await.unwrap();
        channel.confirm_select(Default::default()).await.unwrap();
        User { connection, channel, client: log_in(&self.cluster, name).with_namespace(self.namespace) }
    }
}

fn log_in(cluster: &TestCluster, user: &str) -> Client {
    Client::connect_with(cluster.client_addresses(), ClientOptions::default().login(user, PASSWORD)).unwrap()
}

fn permission(patterns: [&str; 3]) -> Permission {
    let [configure, write, read] = patterns.map(str::to_owned);
    Permission { configure, write, read, ..Permission::default() }
}

#[track_caller]
fn assert_denied<T>(outcome: Result<T, Error>) {
    let error = outcome.err();
    assert!(matches!(error, Some(Error::PermissionDenied(_))), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standard_exchanges_need_no_configure_permission_and_cannot_be_redefined() {
    let fixture = Fixture::start("default").await;
    let app = fixture.user("app", [r"^(?!amq\.).*", r"work|amq\.topic", r"work|amq\.topic"]).await;
    assert_denied(app.client.declare_exchange("amq.topic", ExchangeSettings::topic().auto_delete(true)).await);
    let redefined = fixture.admin.declare_exchange("amq.direct", ExchangeSettings::fanout()).await;
    assert!(matches!(redefined, Err(Error::AlreadyExists(_))));

    declare(&app.channel, "work", &[]).await;
    bind(&app.channel, "work", "amq.topic", "#", &[]).await;
    assert!(publish_to(&app.channel, "amq.topic", "key", "one", BasicProperties::default()).await);
    assert_eq!(app.channel.queue_purge("work".into(), Default::default()).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_version_of_a_declaration_needs_the_permissions_of_an_update() {
    let fixture = Fixture::start("default").await;
    let version = |version| QueueSettings::default().attempts_max(version).version(version);
    fixture.admin.declare_queue("work", version(1).dead_letter_queue("dead")).await.unwrap();

    let producer = fixture.user("producer", ["work", "work|own", ""]).await.client;
    assert!(producer.declare_queue("work", version(2).dead_letter_queue("dead")).await.unwrap().updated);
    let old = producer.declare_queue("work", version(1).dead_letter_queue("dead")).await.unwrap();
    assert!(old.superseded);
    assert_eq!(old.warnings[0], "a newer declaration (version 2) has set `attempts_max` to 2, not 1");
    assert_denied(producer.declare_queue("work", version(3)).await);
    assert_denied(producer.declare_queue("work", version(3).dead_letter_queue("own")).await);

    let worker = fixture.user("worker", ["work", "work|own", "work"]).await.client;
    assert_denied(worker.declare_queue("work", version(3).dead_letter_queue("other")).await);
    assert_denied(worker.declare_queue("work", version(3).dead_letter_exchange("")).await);
    assert!(worker.declare_queue("work", version(3).dead_letter_queue("own")).await.unwrap().updated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn direct_replies_need_only_the_default_exchange_and_are_private() {
    const REPLIES: &str = "amq.rabbitmq.reply-to";
    let fixture = Fixture::start("default").await;
    let requester = fixture.user("requester", ["", r"amq\.default", ""]).await;
    let responder = fixture.user("responder", ["requests", r"amq\.default", "requests"]).await;
    declare(&responder.channel, "requests", &[]).await;
    let no_ack = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let mut replies = consume(&requester.channel, REPLIES, no_ack).await;
    let properties = BasicProperties::default().with_reply_to(REPLIES.into());
    assert!(publish(&requester.channel, "requests", "?", properties).await);
    let requests = take(&responder.channel, "requests", 1).await;
    let queue = requests[0].properties.reply_to().as_ref().unwrap().as_str();

    let eve = fixture.user("eve", [".*"; 3]).await;
    assert_denied(eve.client.receive(queue, 1, std::time::Duration::ZERO).await);
    assert_denied(eve.client.delete_queue(queue, false, false).await);
    assert_denied(eve.client.declare_queue(queue, QueueSettings::default()).await);
    let listed: Vec<_> = eve.client.list_queues("").await.unwrap().into_iter().map(|queue| queue.name).collect();
    assert_eq!(listed, ["requests"]);

    assert_eq!(ready(&responder.channel, queue).await.unwrap(), 0);
    assert!(publish(&responder.channel, queue, "!", BasicProperties::default()).await);
    assert_eq!(tokio::time::timeout(READY_TIMEOUT, replies.next()).await.unwrap().unwrap().unwrap().data, b"!");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_passive_declaration_needs_no_read_permission_and_commits_a_renewal() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let writer = fixture.user("writer", ["", "wait|missing|private", ""]).await;
    declare(&owner.channel, "wait", &[("x-expires", AMQPValue::LongInt(3_600_000))]).await;
    let exclusive = QueueDeclareOptions { exclusive: true, ..QueueDeclareOptions::default() };
    owner.channel.queue_declare("private".into(), exclusive, table(&[])).await.unwrap();
    assert!(publish(&writer.channel, "wait", "one", BasicProperties::default()).await);

    let before = leader_status(&fixture.admin).await.applied_index;
    for _ in 0..20 {
        assert_eq!(ready(&writer.channel, "wait").await.unwrap(), 1);
    }
    until("each renewal is applied", async || leader_status(&fixture.admin).await.applied_index >= before + 20).await;
    for (queue, reason) in [("missing", "NOT_FOUND"), ("private", "RESOURCE_LOCKED")] {
        let error = ready(&writer.connection.create_channel().await.unwrap(), queue).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_sees_counts_and_changes_nothing() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let viewer = fixture.user_with("viewer", Permission { browse: ".*".into(), ..Permission::default() }).await;
    declare(&owner.channel, "wait", &[("x-expires", AMQPValue::LongInt(3_600_000))]).await;
    assert!(publish(&owner.channel, "wait", "one", BasicProperties::default()).await);

    let before = leader_status(&fixture.admin).await.applied_index;
    for _ in 0..100 {
        assert_eq!(ready(&viewer.channel, "wait").await.unwrap(), 1);
    }
    assert!(leader_status(&fixture.admin).await.applied_index < before + 50, "the idle TTL must not be renewed");
    assert!(!viewer.client.declare_exchange("amq.topic", ExchangeSettings::topic()).await.unwrap().created);

    let channel = async || viewer.connection.create_channel().await.unwrap();
    let no_ack = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let errors = [
        channel().await.basic_get("wait".into(), Default::default()).await.err(),
        channel().await.queue_purge("wait".into(), Default::default()).await.err(),
        channel().await.queue_delete("wait".into(), Default::default()).await.err(),
        channel().await.queue_delete("missing".into(), Default::default()).await.err(),
        channel().await.basic_consume("amq.rabbitmq.reply-to".into(), "".into(), no_ack, table(&[])).await.err(),
    ];
    for error in errors.map(Option::unwrap) {
        assert!(error.to_string().contains("ACCESS_REFUSED"), "{error}");
    }
}

/// RabbitMQ also requires a permission on the name, since rabbitmq-server#16272.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_without_a_permission_does_not_reveal_whether_the_name_exists() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let limited = fixture.user("limited", ["own"; 3]).await;
    declare(&owner.channel, "secret", &[]).await;
    owner.client.declare_exchange("secret", ExchangeSettings::fanout()).await.unwrap();
    let passive = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
    for name in ["secret", "missing"] {
        let channel = async || limited.connection.create_channel().await.unwrap();
        let queue = ready(&channel().await, name).await.unwrap_err();
        let exchange = channel().await.exchange_declare(name.into(), ExchangeKind::Fanout, passive, table(&[])).await;
        for error in [queue.to_string(), exchange.unwrap_err().to_string()] {
            assert!(error.contains("ACCESS_REFUSED"), "{error}");
        }
        assert_denied(limited.client.renew_queue(name).await);
        assert_denied(limited.client.find_exchange(name).await);
        assert_eq!(limited.client.list_queues(name).await.unwrap(), []);
        assert_eq!(limited.client.list_exchanges(name).await.unwrap(), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setting_a_dead_letter_target_needs_write_permission_but_redeclaring_does_not() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let worker = fixture.user("worker", ["work.*"; 3]).await;
    for user in [&owner, &worker] {
        declare(&user.channel, "work", &[("x-dead-letter-exchange", text("dead"))]).await;
    }
    let to = |exchange: &str| QueueSettings::default().dead_letter_exchange(exchange);
    assert_denied(worker.client.declare_queue("work-2", to("dead")).await);
    // Dead letters would be routed by their own keys, with the owner's permissions.
    assert_denied(worker.client.update_queue("work", to("")).await);
    owner.client.update_queue("work", to("")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_neither_reveal_nor_replace_the_messages_of_another_user() {
    let fixture = Fixture::start("default").await;
    let granted = Permission { recall: "own".into(), ..permission(["own|orders|events", "own|orders", "own"]) };
    let eve = fixture.user_with("eve", granted).await;
    let to_own = || QueueSettings::default().dead_letter_exchange("own");
    assert_denied(eve.client.declare_queue("orders", to_own()).await);
    assert_denied(eve.client.declare_exchange("events", ExchangeSettings::fanout().alternate("own")).await);
    let owner = fixture.user("owner", [".*"; 3]).await;
    declare(&owner.channel, "orders", &[]).await;
    assert_denied(eve.client.update_queue("orders", to_own()).await);

    let with_id = || BasicProperties::default().with_message_id("m".into());
    assert!(publish(&owner.channel, "orders", "original", with_id()).await);
    eve.client.declare_exchange("own", ExchangeSettings::fanout()).await.unwrap();
    bind(&eve.channel, "orders", "own", "", &[]).await;
    let replacing = || with_id().with_headers(table(&[("x-dwell-on-conflict", text("replace"))]));
    let confirm = eve.channel.basic_publish("own".into(), "".into(), Default::default(), b"forged", replacing()).await;
    let error = confirm.unwrap().await.unwrap_err().to_string();
    assert!(error.contains("ACCESS_REFUSED") && error.contains("recall from `orders`"), "{error}");

    // Once the action can apply in one queue, the publish is accepted, but it still replaces nothing in the other.
    let channel = eve.connection.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    declare(&channel, "own", &[]).await;
    bind(&channel, "own", "own", "", &[]).await;
    assert!(publish_to(&channel, "own", "", "added", replacing()).await);
    let taken = take(&owner.channel, "orders", 2).await;
    assert_eq!([&taken[0].data[..], &taken[1].data[..]], ["original", "added"].map(str::as_bytes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_route_of_a_held_message_requires_recall() {
    let fixture = Fixture::start("default").await;
    let eve = fixture.user("eve", ["later", ".*", "later"]).await;
    let binding = || Binding::to_queue("later", "orders");
    declare(&fixture.user("owner", [".*"; 3]).await.channel, "orders", &[]).await;
    eve.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    eve.client.bind(binding()).await.unwrap();
    let delayed = BasicProperties::default().with_headers(table(&[("x-delay", AMQPValue::LongInt(3_600_000))]));
    assert!(publish_to(&eve.channel, "later", "", "held", delayed).await);
    assert_denied(eve.client.unbind(binding()).await);
    assert_denied(eve.client.delete_exchange("later", false).await);

    let subscriber = fixture
        .user_with("subscriber", Permission { recall: "orders".into(), ..permission(["", "orders", "later"]) })
        .await;
    assert!(subscriber.client.unbind(binding()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_dead_letter_is_retained_until_permission_is_granted() {
    for namespace in ["default", "shop"] {
        let fixture = Fixture::start(namespace).await;
        let other = fixture.user("other", [".*"; 3]).await;
        let app = fixture.user("app", ["wait"; 3]).await;
        declare(&other.channel, "work", &[]).await;
        let arguments = [("x-message-ttl", AMQPValue::LongInt(1)), ("x-dead-letter-exchange", text(""))];
        declare(&app.channel, "wait", &arguments).await;
        bind(&other.channel, "wait", "amq.fanout", "", &[]).await;
        let counts = async |queue: &str| other.client.queue_counts(queue).await.unwrap();
        let send = async || publish_to(&other.channel, "amq.fanout", "work", "job", BasicProperties::default()).await;

        assert!(send().await);
        until("the dead letter is retained", async || counts("wait").await.retained == 1).await;
        assert_eq!(counts("work").await.ready, 0);

        fixture.admin.set_permission("app", permission(["wait", "wait|work", ""])).await.unwrap();
        until("the dead letter is routed", async || counts("work").await.ready == 1).await;
        assert_eq!(counts("wait").await.retained, 0);

        fixture.admin.remove_user("app").await.unwrap();
        assert!(send().await);
        until("a removed user's dead letter is retained", async || counts("wait").await.retained == 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recall_needs_only_the_recall_permission_and_respects_exclusive_queues() {
    let fixture = Fixture::start("default").await;
    let app = fixture.user("app", [".*"; 3]).await;
    declare(&app.channel, "work", &[]).await;
    let exclusive = QueueDeclareOptions { exclusive: true, ..Default::default() };
    app.channel.queue_declare("private".into(), exclusive, table(&[])).await.unwrap();
    assert!(publish(&app.channel, "work", "", BasicProperties::default().with_message_id("a".into())).await);
    let mut denied = Requester::new(&app.channel).await;
    assert_eq!(denied.ask(RECALL, "work", &[id("a")]).await, "error 403");
    let without_reply = async {
        let properties = BasicProperties::default().with_headers(table(&[id("a")]));
        app.channel.basic_publish(RECALL.into(), "work".into(), Default::default(), b"", properties).await?.await
    };
    assert!(without_reply.await.is_err());

    let support = fixture.user_with("support", Permission { recall: ".*".into(), ..Permission::default() }).await;
    let mut allowed = Requester::new(&support.channel).await;
    assert_eq!(allowed.ask(RECALL, "private", &[id("a")]).await, "error 405");
    assert_eq!(allowed.ask(RECALL, "work", &[id("a")]).await, "done 1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_user_who_may_see_a_queue_learns_its_counts() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let outsider = fixture.user("outsider", ["", "^(amq\\.fanout|work)$", ""]).await;
    let limits = [("x-max-length", AMQPValue::LongInt(1)), ("x-overflow", text("reject-publish"))];
    let arguments = [&limits[..], &[("x-message-ttl", AMQPValue::LongInt(3_600_000))]].concat();
    declare(&owner.channel, "work", &[]).await;
    super::declare_dead_lettering(&owner.channel, "hidden", "work", &arguments).await;
    bind(&owner.channel, "hidden", "amq.fanout", "", &[]).await;
    assert!(publish(&owner.channel, "hidden", "job", BasicProperties::default()).await);

    let message = dwell_client::PublishMessage::new("", "job").exchange("amq.fanout");
    for (client, may_see) in [(&owner.client, true), (&outsider.client, false)] {
        let published = client.publish_one(message.clone()).await.unwrap_err();
        let transacted = client.transact(dwell_client::Transaction::new().publish(message.clone())).await.unwrap_err();
        for error in [published, transacted] {
            assert_eq!(error.reason(), Some(dwell_client::ErrorReason::QueueFull));
            assert_eq!(error.to_string().contains("1 ready"), may_see, "{error}");
        }
        for queue in ["work", ""] {
            assert_eq!(client.list_delay_queues(queue).await.unwrap().delay_queues.len(), usize::from(may_see));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_may_recall_in_a_queue_learns_the_names_of_its_delay_queues() {
    let fixture = Fixture::start("default").await;
    let owner = fixture.user("owner", [".*"; 3]).await;
    let granted = Permission { recall: "work".into(), browse: "work".into(), ..permission([""; 3]) };
    let support = fixture.user_with("support", granted).await;
    declare(&owner.channel, "work", &[]).await;
    let ttl = [("x-message-ttl", AMQPValue::LongInt(3_600_000))];
    super::declare_dead_lettering(&owner.channel, "hidden", "work", &ttl).await;
    for queue in ["hidden", "work"] {
        let job = BasicProperties::default().with_message_id(format!("in-{queue}").into());
        assert!(publish(&owner.channel, queue, "job", job).await);
    }
    let listed = support.client.list_delay_queues("work").await.unwrap().delay_queues;
    assert_eq!(listed, [dwell_client::DelayQueue { name: "hidden".into(), messages: 0 }]);
    assert!(support.client.list_delay_queues("").await.unwrap().delay_queues.is_empty());

    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(password.path(), PASSWORD).unwrap();
    let shell = crate::command_line::Shell { servers: fixture.cluster.client_addresses() };
    for (selector, expected) in [("--id in-work", 0), ("--id in-hidden", 1), ("--header customer=7", 1), ("--all", 1)] {
        let line = format!("recall work {selector} --user support --password-file {}", password.path().display());
        let (status, _, notes) = shell.run(&line).await;
        assert!(status == Some(expected) && notes.contains("delay queue `hidden`"), "{selector}: {status:?} {notes}");
    }
}
