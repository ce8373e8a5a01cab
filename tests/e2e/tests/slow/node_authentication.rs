//! Authentication with a node's certificate, alongside users with passwords and optional client certificates.

use std::time::{Duration, SystemTime};

use dwell_client::{
    Client, ClientOptions, ConsumeOptions, Error, NamespaceSettings, Permission, PublishMessage, PushSettings,
    QueueSettings, ScheduleDefinition, TlsFiles,
};
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, leader_status, patient, until};
use dwell_test_support::login::known;
use tempfile::TempDir;

use crate::command_line::Shell;

const PASSWORD: &str = "the first password";
const NODE_USER: &str = "(node)";

/// A cluster in which nodes and clients share one CA.
struct Fixture {
    cluster: TestCluster,
    authority: Authority,
    node_files: TlsFiles,
    directory: TempDir,
}

impl Fixture {
    async fn start(nodes: usize) -> Fixture {
        Fixture::start_with(nodes, &[("DWELL_NODE_AUTHENTICATION", "true")]).await
    }

    async fn start_with(nodes: usize, settings: &[(&str, &str)]) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new().unwrap();
        let password_file = directory.path().join("password");
        std::fs::write(&password_file, PASSWORD).unwrap();
        let node_files = authority.sign(&[&authority], 2090, directory.path()).unwrap();
        let tls = environment(&node_files, &["CLIENT", "PEER"]);
        let mut variables: Vec<_> = tls.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        variables.extend([
            STEADY[0],
            STEADY[1],
            ("DWELL_AUTHENTICATION", "true"),
            ("DWELL_CLIENT_TLS_CERTIFICATE_REQUIRED", "false"),
            ("DWELL_INITIAL_PASSWORD_FILE", password_file.to_str().unwrap()),
        ]);
        variables.extend(settings);
        let cluster = TestCluster::start_nodes(nodes, &variables).await.unwrap();
        let fixture = Fixture { cluster, authority, node_files, directory };
        known(&fixture.client(fixture.without_certificate().login("admin", PASSWORD))).await;
        fixture
    }

    fn client(&self, options: ClientOptions) -> Client {
        Client::connect_with(self.cluster.client_addresses(), options).unwrap()
    }

    fn with_node_certificate(&self) -> ClientOptions {
        patient().tls(self.node_files.clone()).unwrap()
    }

    fn with_certificate(&self, name: &str) -> ClientOptions {
        let directory = self.directory.path().join(name);
        patient().tls(self.authority.sign_for(name, &[], &[&self.authority], 2090, &directory).unwrap()).unwrap()
    }

    fn without_certificate(&self) -> ClientOptions {
        patient().tls(TlsFiles { identity: None, ..self.node_files.clone() }).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_certificate_has_full_access_through_a_follower_and_reads_status_without_a_leader() {
    let fixture = Fixture::start(3).await;
    let leader = leader_status(&fixture.client(fixture.with_node_certificate())).await.node_id;
    let follower = fixture.cluster.node(leader % 3 + 1).unwrap();
    let address = follower.client_address();
    let node = Client::connect_with([address.clone()], fixture.with_node_certificate().follow_leader(false)).unwrap();
    node.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    for client in [node.clone(), node.with_namespace("shop")] {
        client.declare_queue("jobs", QueueSettings::default()).await.unwrap();
        client.publish_one(PublishMessage::new("jobs", "first")).await.unwrap();
        let mut consumer = client.consume("jobs", ConsumeOptions::default()).await.unwrap();
        let delivery = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap();
        delivery.ack().await.unwrap();
    }

    fixture.cluster.kill_all().await.unwrap();
    follower.start().unwrap();
    let is_reported = async || node.cluster_status(&address).await.is_ok_and(|status| status.user == NODE_USER);
    until("the node reports its status", is_reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_certificate_resets_a_password_creates_a_backup_and_is_audited() {
    let fixture = Fixture::start(1).await;
    std::fs::write(fixture.directory.path().join("new"), "the second password").unwrap();
    let path = fixture.directory.path().display();
    let tls = format!("--tls-ca {path}/ca.pem --tls-certificate {path}/cert.pem --tls-key {path}/key.pem");
    let shell = Shell { servers: fixture.cluster.client_addresses() };
    shell.run_ok(&format!("user set-password admin --new-password-file {path}/new {tls}")).await;
    shell.run_ok(&format!("backup create --to {path}/backup {tls}")).await;

    let admin = fixture.client(fixture.without_certificate().login("admin", "the second password"));
    assert_eq!(admin.list_users().await.unwrap().len(), 1, "the node identity should not be listed");
    let is_record =
        |line: &str| ["/SetPassword", r#""outcome":"Ok""#, r#""user":"(node)""#].iter().all(|it| line.contains(it));
    let log = fixture.cluster.node(1).unwrap().log_path();
    until("the reset is audited", async || std::fs::read_to_string(&log).unwrap().lines().any(is_record)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn work_declared_with_a_node_certificate_runs_only_with_node_authentication() {
    let settings = [
        ("DWELL_NODE_AUTHENTICATION", "true"),
        ("DWELL_NODE_MEMBERSHIP", "true"),
        ("DWELL_PUSH_ALLOW", r#"["127.0.0.1"]"#),
    ];
    let fixture = Fixture::start_with(1, &settings).await;
    let node = fixture.client(fixture.with_node_certificate());
    node.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    let schedule = ScheduleDefinition::every(Duration::from_secs(1)).message(PublishMessage::new("jobs", "tick"));
    node.declare_schedule("tick", schedule.clone()).await.unwrap();
    until("the schedule fires", async || node.queue_counts("jobs").await.unwrap().ready > 0).await;
    let secret = format!("whsec_{}", "A".repeat(32));
    let push = PushSettings { url: "http://127.0.0.1/hooks".into(), secret, ..PushSettings::default() };
    node.declare_queue("hooks", QueueSettings::default().push(push)).await.unwrap();

    let server = fixture.cluster.node(1).unwrap();
    server.stop().await.unwrap();
    server.start_with(&[("DWELL_NODE_AUTHENTICATION", "false")]).unwrap();
    let admin = fixture.client(fixture.without_certificate().login("admin", PASSWORD));
    known(&admin).await;
    until("the schedule is suspended", async || admin.list_schedules("").await.unwrap()[0].paused).await;
    let warnings = async || admin.describe_queue("hooks").await.unwrap().warnings.concat();
    until("the push is suspended", async || warnings().await.contains(NODE_USER)).await;

    let declared = admin.declare_schedule("tick", schedule).await.unwrap();
    assert!(declared.warnings.concat().contains("running again"), "{declared:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_outlives_a_certificate_that_was_renewed_in_time() {
    let fixture = Fixture::start(1).await;
    let node = fixture.client(fixture.with_node_certificate());
    node.add_user("app", None, false, Permission { read: ".*".into(), ..Permission::default() }, None).await.unwrap();
    let consumers = [("app", vec![]), ("node", vec!["127.0.0.1".to_owned()])].map(async |(name, hosts)| {
        node.declare_queue(name, QueueSettings::default()).await.unwrap();
        let authority = &fixture.authority;
        let directory = fixture.directory.path().join(name);
        let sign = |expiry| authority.sign_until(name, &hosts, &[authority], expiry, &directory).unwrap();
        let expiry = SystemTime::now() + Duration::from_secs(10);
        let client = fixture.client(patient().tls(sign(expiry)).unwrap());
        let mut consumer = client.consume(name, ConsumeOptions::default()).await.unwrap();
        sign(expiry + Duration::from_secs(3600));

        until("the old certificate expires", async || SystemTime::now() > expiry).await;
        node.publish_one(PublishMessage::new(name, "after")).await.unwrap();
        let delivery = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap();
        delivery.ack().await.unwrap();
    });
    futures::future::join_all(consumers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_the_configuration_lists_cannot_be_removed() {
    let fixture = Fixture::start_with(1, &[("DWELL_CERTIFICATE_USERS", r#"[{ name = "job" }]"#)]).await;
    let admin = fixture.client(fixture.without_certificate().login("admin", PASSWORD));
    until("the user exists", async || admin.list_users().await.unwrap().len() == 2).await;
    let error = admin.remove_user("job").await.unwrap_err();
    assert!(error.to_string().contains("`certificate_users`"), "{error}");
    assert_eq!(admin.list_users().await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_credentials_never_authenticate_as_a_node() {
    let fixture = Fixture::start(1).await;
    let node = fixture.client(fixture.with_node_certificate());
    node.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    let view = Permission { view: "jobs".into(), ..Permission::default() };
    node.add_user("keda", Some(PASSWORD.into()), false, view, None).await.unwrap();
    for options in [fixture.with_certificate("keda"), fixture.with_node_certificate().login("keda", PASSWORD)] {
        let keda = fixture.client(options);
        keda.queue_counts("jobs").await.unwrap();
        assert!(matches!(keda.list_users().await, Err(Error::PermissionDenied(_))));
    }

    assert!(node.add_user(NODE_USER, Some(PASSWORD.into()), false, Permission::default(), None).await.is_err());
    for options in [
        fixture.without_certificate(),
        fixture.without_certificate().login(NODE_USER, PASSWORD),
        fixture.with_certificate(NODE_USER),
        fixture.with_certificate("127.0.0.1"),
        fixture.with_node_certificate().login("admin", "a wrong password"),
    ] {
        let error = fixture.client(options).list_queues("").await.unwrap_err();
        assert!(matches!(error, Error::Unauthenticated(_)), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_node_authentication_a_node_certificate_manages_only_the_membership() {
    let fixture = Fixture::start_with(3, &[("DWELL_NODE_MEMBERSHIP", "true")]).await;
    let admin = fixture.client(fixture.without_certificate().login("admin", PASSWORD));
    admin.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    admin.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    let leader = leader_status(&admin).await.node_id;
    let [front, leaving] = [1, 2].map(|step| fixture.cluster.node((leader + step - 1) % 3 + 1).unwrap());
    let options = fixture.with_node_certificate().follow_leader(false);
    let node = Client::connect_with([front.client_address()], options).unwrap();

    for refused in [
        node.add_user("intruder", Some(PASSWORD.into()), true, Permission::default(), None).await,
        node.set_password("admin", PASSWORD).await.map(drop),
        node.receive("jobs", 1, Duration::ZERO).await.map(drop),
        node.publish_one(PublishMessage::new("jobs", "forged")).await.map(drop),
        fixture.client(fixture.with_node_certificate()).create_backup(None).await.map(drop),
    ] {
        assert!(matches!(refused, Err(Error::PermissionDenied(_))), "{refused:?}");
    }

    // These are the calls with which a pod leaves and joins.
    assert_eq!(node.list_namespaces().await.unwrap().len(), 2);
    node.drain_node(leaving.id()).await.unwrap();
    let is_drained = async || {
        let nodes = node.placement().await.unwrap().nodes;
        nodes.iter().any(|node| node.node_id == leaving.id() && node.replicas == 0)
    };
    until("the node is drained", is_drained).await;
    node.remove_member(leaving.id()).await.unwrap();
    node.add_member(leaving.id(), leaving.peer_address(), leaving.client_address(), READY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `kubernetes` feature: `make test-cluster`"]
async fn the_users_of_the_charts_jobs_can_do_their_jobs_and_nothing_else() {
    let users = r#"[
        { name = "dwell-backup", backup = true },
        { name = "dwell-test", configure = "dwell-test-.*", write = "dwell-test-.*", read = "dwell-test-.*" }
    ]"#;
    let fixture = Fixture::start_with(1, &[("DWELL_CERTIFICATE_USERS", users)]).await;
    let admin = fixture.client(fixture.without_certificate().login("admin", PASSWORD));
    until("the users exist", async || admin.list_users().await.unwrap().len() == 3).await;
    admin.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    admin.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();

    let [backup, test] = ["dwell-backup", "dwell-test"].map(|user| fixture.client(fixture.with_certificate(user)));
    for client in [&backup, &test] {
        assert!(matches!(client.list_users().await, Err(Error::PermissionDenied(_))));
        assert!(matches!(client.receive("jobs", 1, Duration::ZERO).await, Err(Error::PermissionDenied(_))));
    }
    assert!(matches!(test.create_backup(None).await, Err(Error::PermissionDenied(_))));

    let path = fixture.directory.path().display();
    let tls = |user: &str| {
        format!("--tls-ca {path}/ca.pem --tls-certificate {path}/{user}/cert.pem --tls-key {path}/{user}/key.pem")
    };
    let shell = Shell { servers: fixture.cluster.client_addresses() };
    shell.run_ok(&format!("pod test {}", tls("dwell-test"))).await;
    let (code, created, error) =
        shell.run(&format!("backup create --json --to {path}/backup {}", tls("dwell-backup"))).await;
    assert!(code == Some(0) && created.contains("shop"), "{created}{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_warns_before_its_certificate_expires() {
    let fixture = Fixture::start(1).await;
    let log = fixture.cluster.node(1).unwrap().log_path();
    let has_warned = async || std::fs::read_to_string(&log).unwrap().contains("days_left");
    assert!(!has_warned().await);
    let authority = &fixture.authority;
    let expiry = SystemTime::now() + Duration::from_secs(27 * 24 * 60 * 60);
    authority.sign_until("dwell-node", &["127.0.0.1".into()], &[authority], expiry, fixture.directory.path()).unwrap();
    until("the node warns", has_warned).await;
}
