//! Authentication and authorization on real servers, across failovers and restarts.

use std::time::Duration;

use dwell_checker::load::Load;
use dwell_client::{
    Client, ClientOptions, Consistency, ConsumeOptions, Error, ExchangeSettings, Permission, PublishMessage,
    QueueSettings, ScheduleDefinition,
};
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, leader_status, patient, until};
use dwell_test_support::login::{Issuer, known};

use crate::command_line::Shell;

pub const PASSWORD: &str = "the first password";
const DEADLINE: Duration = Duration::from_secs(30);

pub async fn start() -> (TestCluster, tempfile::TempDir) {
    let secret = tempfile::tempdir().unwrap();
    let file = secret.path().join("password");
    std::fs::write(&file, PASSWORD).unwrap();
    let environment = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.to_str().unwrap())];
    (TestCluster::start(&environment).await.unwrap(), secret)
}

pub fn client(cluster: &TestCluster, user: &str, password: &str) -> Client {
    let options = ClientOptions::default().login(user, password);
    Client::connect_with(cluster.client_addresses(), options).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_survive_failover_and_a_full_restart() {
    let (cluster, _secret) = start().await;
    let admin = client(&cluster, "admin", PASSWORD);
    known(&admin).await;
    let patterns = |write: &str, read: &str| Permission {
        write: write.to_owned(),
        read: read.to_owned(),
        ..Permission::default()
    };
    admin.add_user("shop", Some("shop's password".into()), false, patterns("jobs", ""), None).await.unwrap();
    admin.add_user("worker", Some("worker's password".into()), false, patterns("", "jobs"), None).await.unwrap();
    let shop = client(&cluster, "shop", "shop's password");
    let worker = client(&cluster, "worker", "worker's password");
    known(&shop).await;
    known(&worker).await;

    let load = Load { queue: "jobs", messages: 1_500, delay_ms_max: 1_000, ..Load::default() };
    let load = load.start_with(&admin, &[&shop], &[&worker]).await.unwrap();
    let leader = leader_status(&admin).await.node_id;
    load.wait_for_confirms(500).await;
    load.fault(cluster.node(leader).unwrap().kill()).await.unwrap();
    load.finish().await.unwrap();

    let denied = shop.receive("jobs", 1, Duration::ZERO).await.unwrap_err();
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");
    let denied = worker.add_user("friend", None, true, Permission::default(), None).await.unwrap_err();
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");

    admin.set_password("admin", "the second password").await.unwrap();
    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    // The initial password file has no effect once users exist.
    let again = client(&cluster, "admin", "the second password");
    known(&again).await;
    let names: Vec<String> = again.list_users().await.unwrap().into_iter().map(|user| user.name).collect();
    assert_eq!(names, ["admin", "shop", "worker"]);
    let old = client(&cluster, "admin", PASSWORD).list_queues("").await.unwrap_err();
    assert!(matches!(old, Error::Unauthenticated(_)), "{old}");

    let leader = leader_status(&again).await.node_id;
    let log = std::fs::read_to_string(cluster.node(leader).unwrap().log_path()).unwrap();
    assert!(!log.contains(PASSWORD) && !log.contains("second password") && !log.contains("argon2id"));
    let logs: String = cluster.nodes().iter().map(|node| std::fs::read_to_string(node.log_path()).unwrap()).collect();
    let parts =
        [r#""event":"denied""#, "/AddUser", r#""user":"friend""#, r#""user":"worker""#, r#""from":"127.0.0.1:"#];
    assert!(
        logs.lines().any(|line| parts.iter().all(|part| line.contains(part))),
        "denied administrative calls should appear in the audit log"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_tls_and_authentication_with_a_full_restart_keeps_messages() {
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let open = cluster.client();
    open.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    open.publish_one(PublishMessage::new("jobs", "kept")).await.unwrap();
    open.publish_one(PublishMessage::new("jobs", "later").delay(Duration::from_secs(3600))).await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let password_file = directory.path().join("password");
    std::fs::write(&password_file, PASSWORD).unwrap();
    let authority = Authority::new().unwrap();
    let files = authority.sign(&[&authority], 2090, directory.path()).unwrap();
    let mut environment = environment(&files, &["CLIENT", "PEER"]);
    environment.push(("DWELL_AUTHENTICATION".to_owned(), "true".to_owned()));
    environment.push(("DWELL_INITIAL_PASSWORD_FILE".to_owned(), password_file.display().to_string()));
    let variables: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    cluster.restart(&variables).await.unwrap();

    let hasty = ClientOptions::default().retry_deadline(Duration::from_secs(2));
    let plain = Client::connect_with(cluster.client_addresses(), hasty).unwrap();
    let is_reported = async || plain.list_queues("").await.unwrap_err().to_string().contains("requires TLS");
    until("a plaintext client gets a security error", is_reported).await;
    let options = ClientOptions::default().retry_deadline(DEADLINE).tls(files).unwrap();
    let nobody = Client::connect_with(cluster.client_addresses(), options.clone()).unwrap().list_queues("").await;
    assert!(matches!(nobody, Err(Error::Unauthenticated(_))), "{nobody:?}");
    let admin = Client::connect_with(cluster.client_addresses(), options.login("admin", PASSWORD)).unwrap();
    known(&admin).await;
    let counts = admin.queue_counts("jobs").await.unwrap();
    assert_eq!((counts.ready, counts.scheduled), (1, 1));
    let received = admin.receive("jobs", 1, DEADLINE).await.unwrap().into_iter().next().unwrap();
    assert_eq!(received.message.body, "kept");
    received.ack().await.unwrap();
}

/// Returns clients for the administrator and for a new user `shop` with full permissions on all queues.
async fn admin_and_shop(cluster: &TestCluster) -> (Client, Client) {
    let admin = client(cluster, "admin", PASSWORD);
    let shop = client(cluster, "shop", PASSWORD);
    known(&admin).await;
    let permission = Permission { configure: ".*".into(), write: ".*".into(), read: ".*".into(), ..Default::default() };
    admin.add_user("shop", Some(PASSWORD.into()), false, permission, None).await.unwrap();
    known(&shop).await;
    (admin, shop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_deletes_only_the_removed_users_objects() {
    let (cluster, _secret) = start().await;
    let (admin, shop) = admin_and_shop(&cluster).await;
    for (user, name) in [(&admin, "kept"), (&shop, "left")] {
        user.declare_queue(name, QueueSettings::default()).await.unwrap();
        user.declare_exchange(name, ExchangeSettings::fanout()).await.unwrap();
        let schedule = ScheduleDefinition::every(DEADLINE).message(PublishMessage::new(name, "tick"));
        user.declare_schedule(name, schedule).await.unwrap();
    }
    admin.remove_user("shop").await.unwrap();
    let mut purge = tokio::process::Command::new(binary().unwrap());
    purge.args(["user", "remove", "shop", "--purge", "--user", "admin"]);
    purge.env("DWELL_SERVER", cluster.client_addresses().join(",")).env("DWELL_PASSWORD", PASSWORD);
    let output = purge.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    for (name, count) in [("kept", 1), ("left", 0)] {
        assert_eq!(admin.list_queues(name).await.unwrap().len(), count, "{name}");
        assert_eq!(admin.list_exchanges(name).await.unwrap().len(), count, "{name}");
        assert_eq!(admin.list_schedules(name).await.unwrap().len(), count, "{name}");
    }
    assert!(!purge.output().await.unwrap().status.success(), "purging an unknown user should fail");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_and_a_recall_name_the_matching_schedules_that_the_user_may_browse() {
    let (cluster, _secret) = start().await;
    let (admin, shop) = admin_and_shop(&cluster).await;
    admin.declare_queue("q", QueueSettings::default()).await.unwrap();
    for (name, queue, customer) in
        [("invoice", "q", "42"), ("remote", "r", "42"), ("resting", "q", "42"), ("stranger", "q", "7")]
    {
        let message = PublishMessage::new(queue, "tick").header("customer", customer);
        admin.declare_schedule(name, ScheduleDefinition::every(DEADLINE).message(message)).await.unwrap();
    }
    admin.pause_schedule("resting").await.unwrap();
    let named = async |line: &str| {
        let mut command = tokio::process::Command::new(binary().unwrap());
        command.args(line.split(' ')).args(["--user", "admin"]);
        command.env("DWELL_SERVER", cluster.client_addresses().join(",")).env("DWELL_PASSWORD", PASSWORD);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        ["invoice", "remote", "resting", "stranger"].into_iter().filter(|name| text.contains(name)).collect::<Vec<_>>()
    };
    assert_eq!(named("list --header customer=42").await, ["invoice", "remote", "resting"]);
    assert_eq!(named("list q --header customer=42 --json").await, ["invoice", "resting"]);
    assert_eq!(named("list --header customer=42 --limit 1").await, ["invoice"]);
    assert_eq!(named("list --header dwell-schedule=stranger").await, ["stranger"]);
    assert!(named("list --id-prefix order").await.is_empty());
    assert_eq!(named("recall --all-queues --header customer=42").await, ["invoice", "remote"]);

    let permission = Permission { view: ".*".into(), browse: "remote".into(), ..Permission::default() };
    admin.set_permission("shop", permission).await.unwrap();
    let filter = dwell_client::Filter::new().header("customer", "42");
    let found = shop.search_schedules(None, filter, 10).await.unwrap().schedules;
    assert_eq!(found.iter().map(|schedule| schedule.name.as_str()).collect::<Vec<_>>(), ["remote"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_fires_only_while_its_original_owner_may_write() {
    let (cluster, _secret) = start().await;
    let (admin, shop) = admin_and_shop(&cluster).await;
    for name in ["mine", "taken"] {
        let schedule = ScheduleDefinition::every(DEADLINE).message(PublishMessage::new(name, "tick"));
        shop.declare_schedule(name, schedule).await.unwrap();
    }
    let paused =
        async || admin.list_schedules("").await.unwrap().iter().map(|schedule| schedule.paused).collect::<Vec<_>>();
    let less = Permission { configure: ".*".into(), write: "mine".into(), ..Permission::default() };
    admin.set_permission("shop", less.clone()).await.unwrap();
    assert_eq!(paused().await, [false, true]);
    assert!(matches!(shop.resume_schedule("taken").await, Err(Error::PermissionDenied(_))));
    assert!(matches!(admin.trigger_schedule("taken").await, Err(Error::PermissionDenied(_))));

    admin.set_permission("shop", Permission { write: ".*".into(), ..less.clone() }).await.unwrap();
    assert_eq!(paused().await, [false, false]);

    admin.remove_user("shop").await.unwrap();
    assert_eq!(paused().await, [true, true]);
    admin.add_user("shop", None, false, less, None).await.unwrap();
    assert!(matches!(admin.resume_schedule("mine").await, Err(Error::PermissionDenied(_))));
    let schedule = ScheduleDefinition::every(DEADLINE).message(PublishMessage::new("mine", "tick"));
    admin.declare_schedule("mine", schedule).await.unwrap();
    assert_eq!(paused().await, [false, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespace_restore_requires_an_administrator_and_grants_no_permissions() {
    let (cluster, secret) = start().await;
    let (admin, shop) = admin_and_shop(&cluster).await;
    shop.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    let schedule = ScheduleDefinition::every(DEADLINE).message(PublishMessage::new("jobs", "tick"));
    shop.declare_schedule("tick", schedule).await.unwrap();
    let [to, password, right, wrong] =
        ["backup", "password", "right", "wrong"].map(|name| secret.path().join(name).display().to_string());
    std::fs::write(&right, "r".repeat(32)).unwrap();
    std::fs::write(&wrong, "w".repeat(32)).unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let by = |user: &str, key: &str| format!("--key-file {key} --user {user} --password-file {password}");
    shell.run_ok(&format!("backup create --to {to} {}", by("admin", &right))).await;

    let restore =
        |user, key| format!("namespace restore copy --source default --from {to} --replicas 1 {}", by(user, key));
    shell.run_failing(&restore("shop", &right), "administrator").await;
    shell.run_failing(&restore("admin", &wrong), "different key").await;
    shell.run_ok(&restore("admin", &right)).await;
    let denied = shop.with_namespace("copy").receive("jobs", 1, Duration::ZERO).await.unwrap_err();
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");
    admin.resume_namespace("copy").await.unwrap();
    let copy = admin.with_namespace("copy");
    until("the restored schedule is paused", async || copy.list_schedules("").await.unwrap()[0].paused).await;
    assert!(!admin.list_schedules("").await.unwrap()[0].paused, "the original schedule should not be paused");

    let mut counted = String::new();
    for node in cluster.nodes() {
        counted += &node.http_get("/metrics").await.unwrap().1;
    }
    assert!(counted.contains("dwell_restores_total{outcome=\"completed\"} 1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_a_password_change_answers_only_status_calls() {
    let (cluster, _secret) = start().await;
    let (admin, _) = admin_and_shop(&cluster).await;
    let node = cluster.node(1).unwrap();
    node.stop().await.unwrap();
    admin.set_password("admin", "another password").await.unwrap();
    cluster.kill_all().await.unwrap();
    node.start().unwrap();

    let options = ClientOptions::default().login("admin", PASSWORD).retry_deadline(Duration::ZERO).follow_leader(false);
    let revoked = Client::connect_with([node.client_address()], options).unwrap().with_consistency(Consistency::Stale);
    until("the node reports its status", async || revoked.discover().await.is_ok()).await;
    // Also test `check_login`, because the AMQP gateway uses it to verify logins.
    for refused in [revoked.list_queues("").await.unwrap_err(), revoked.check_login().await.unwrap_err()] {
        assert!(matches!(refused, Error::Unavailable { .. }), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_node_is_reported_and_applies_a_removal_when_it_resumes() {
    let (cluster, _secret) = start().await;
    let (admin, _) = admin_and_shop(&cluster).await;
    let node = cluster.node(leader_status(&admin).await.node_id % 3 + 1).unwrap();
    let options = patient().login("shop", PASSWORD).follow_leader(false);
    let shop = Client::connect_with([node.client_address()], options).unwrap().with_consistency(Consistency::Stale);
    known(&shop).await;
    node.pause().unwrap();
    assert_eq!(admin.remove_user("shop").await.unwrap().unconfirmed_node_ids, [node.id()]);
    node.resume().unwrap();
    until("the user is refused", async || matches!(shop.list_queues("").await, Err(Error::Unauthenticated(_)))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_tokens_authenticate_and_token_keys_rotate() {
    let directory = tempfile::tempdir().unwrap();
    let place = |name: &str| directory.path().join(name);
    let write = |name: &str, text: &str| {
        std::fs::write(place("new"), text).unwrap();
        std::fs::rename(place("new"), place(name)).unwrap();
    };
    let old = Issuer::generate();
    let new = Issuer::generate();
    write("password", PASSWORD);
    write("jwks.json", &old.jwks());
    let authority = Authority::new().unwrap();
    let node = authority.sign(&[&authority], 2090, &place("node")).unwrap();
    let mut environment = environment(&node, &["CLIENT", "PEER"]);
    let mut set = |name: &str, value: String| environment.push((name.to_owned(), value));
    set("DWELL_AUTHENTICATION", "true".to_owned());
    set("DWELL_INITIAL_PASSWORD_FILE", place("password").display().to_string());
    set("DWELL_JWKS_FILE", place("jwks.json").display().to_string());
    set("DWELL_JWT_ISSUER", Issuer::NAME.to_owned());
    set("DWELL_JWT_AUDIENCE", Issuer::AUDIENCE.to_owned());
    let variables: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let cluster = TestCluster::start(&variables).await.unwrap();
    // The certificate's common name identifies the user. If no such user exists, the certificate grants no access.
    let of = |user: &str| {
        let files = authority.sign_for(user, &["127.0.0.1".to_owned()], &[&authority], 2090, &place(user)).unwrap();
        ClientOptions::default().retry_deadline(DEADLINE).tls(files).unwrap()
    };
    let connect = |options: ClientOptions| Client::connect_with(cluster.client_addresses(), options).unwrap();

    let admin = connect(of("nobody").login("admin", PASSWORD));
    known(&admin).await;
    let reads = |pattern: &str| Permission { read: pattern.to_owned(), ..Permission::default() };
    admin.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    admin.add_user("worker", None, false, reads("jobs"), None).await.unwrap();
    let worker = connect(of("worker"));
    known(&worker).await;
    assert!(worker.receive("jobs", 1, Duration::ZERO).await.unwrap().is_empty());
    let denied = worker.declare_queue("others", QueueSettings::default()).await.unwrap_err();
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");
    let unknown = connect(of("stranger")).list_queues("").await.unwrap_err().to_string();
    assert!(unknown.contains("user `stranger` (the certificate's common name) does not exist"), "{unknown}");

    // A token takes precedence over the client certificate, because the certificate may belong to a proxy.
    let with_token = |issuer: &Issuer, user: &str| {
        write("token", &issuer.token(user, 600));
        connect(of("nobody").token_file(place("token")))
    };
    assert!(with_token(&old, "worker").receive("jobs", 1, Duration::ZERO).await.unwrap().is_empty());
    let unknown = with_token(&old, "stranger").list_queues("").await.unwrap_err().to_string();
    assert!(unknown.contains("user `stranger` (the token's subject) does not exist"), "{unknown}");
    let renewed = with_token(&new, "worker");
    let refused = renewed.list_queues("").await.unwrap_err();
    assert!(matches!(refused, Error::Unauthenticated(_)), "{refused}");
    write("kept", &old.token("worker", 600));
    let mut consumer =
        connect(of("nobody").token_file(place("kept"))).consume("jobs", ConsumeOptions::default()).await.unwrap();
    write("jwks.json", &new.jwks());
    known(&renewed).await;
    let ended = tokio::time::timeout(DEADLINE, consumer.next()).await.expect("removing the key should end the stream");
    assert!(matches!(ended, Some(Err(Error::Unauthenticated(_)))), "{ended:?}");
    // Each node loads the new signing keys the next time it polls the JWKS file.
    let old_token = with_token(&old, "worker");
    let gone = async {
        loop {
            match old_token.list_queues("").await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(error) => return error,
            }
        }
    };
    let gone = tokio::time::timeout(DEADLINE, gone).await.unwrap();
    assert!(matches!(gone, Error::Unauthenticated(_)), "{gone}");
}
