//! Tests HTTP push against an endpoint whose every response the test chooses.

mod destinations;
mod responses;

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_client::{
    Backoff, Client, ClientOptions, MutationOutcome, NamespaceSettings, Permission, PublishMessage, PushFormat,
    PushSettings, QueueSettings, ScheduleDefinition, Target,
};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, has_metric, now_ms, until};
use dwell_test_support::login::known;
use http::StatusCode;
use http::request::Parts;
use ring::hmac;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::amqp::calendars::declare_office;
use crate::command_line::Shell;

const ALLOW: (&str, &str) = ("DWELL_PUSH_ALLOW", r#"["127.0.0.1"]"#);
const PASSWORD: &str = "the first password";

/// A request that has arrived. Dropping it answers 200.
struct Call {
    head: Parts,
    body: Bytes,
    response: oneshot::Sender<Response>,
}

impl Call {
    fn header(&self, name: &str) -> &str {
        self.head.headers[name].to_str().unwrap()
    }

    fn is_signed_with(&self, key: u8) -> bool {
        let mut content = format!("{}.{}.", self.header("webhook-id"), self.header("webhook-timestamp")).into_bytes();
        content.extend_from_slice(&self.body);
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[key; 32]), &content);
        let expected = format!("v1,{}", BASE64_STANDARD.encode(tag));
        self.header("webhook-signature").split(' ').any(|signature| signature == expected)
    }

    fn answer(self, response: impl IntoResponse) {
        assert!(self.response.send(response.into_response()).is_ok());
    }
}

struct Endpoint {
    url: String,
    calls: mpsc::UnboundedReceiver<Call>,
}

impl Endpoint {
    async fn start() -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hooks", listener.local_addr().unwrap());
        let (arrived, calls) = mpsc::unbounded_channel();
        let router: axum::Router = axum::Router::new().fallback(move |request: Request| async move {
            let (head, body) = request.into_parts();
            let (response, answered) = oneshot::channel::<Response>();
            let body = to_bytes(body, usize::MAX).await.unwrap();
            let _ = arrived.send(Call { head, body, response });
            answered.await.unwrap_or_default()
        });
        tokio::spawn(axum::serve(listener, router).into_future());
        Endpoint { url, calls }
    }

    /// Returns settings for raw requests that are signed with key 1, and do not time out during a test.
    fn settings(&self) -> PushSettings {
        let format = PushFormat::Raw.into();
        PushSettings { url: self.url.clone(), format, secret: secret(1), timeout_ms: 600_000, ..Default::default() }
    }

    async fn next(&mut self) -> Call {
        tokio::time::timeout(READY_TIMEOUT, self.calls.recv()).await.expect("no request arrived").unwrap()
    }
}

fn secret(key: u8) -> String {
    format!("whsec_{}", BASE64_STANDARD.encode([key; 32]))
}

fn pushing(push: PushSettings) -> QueueSettings {
    QueueSettings::default().push(push).backoff(Backoff::fixed(Duration::from_millis(50)))
}

async fn start(nodes: usize) -> (TestCluster, Client, Endpoint) {
    // Push must ignore the proxy.
    let environment = [ALLOW, STEADY[0], STEADY[1], ("ALL_PROXY", "http://127.0.0.1:0"), ("NO_PROXY", "")];
    let cluster = TestCluster::start_nodes(nodes, &environment).await.unwrap();
    let client = cluster.client();
    (cluster, client, Endpoint::start().await)
}

async fn until_settled(client: &Client, queue: &str, failed: u64) {
    until("every message is settled", async || {
        let counts = client.queue_counts(queue).await.unwrap();
        (counts.scheduled + counts.ready + counts.leased, counts.failed) == (0, failed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn retries_keep_their_id_and_wait_for_the_backoff_or_retry_after() {
    let (cluster, client, mut endpoint) = start(1).await;
    let push = PushSettings { retry_after_max_ms: 1200, ..endpoint.settings() };
    client.declare_queue("hooks", pushing(push)).await.unwrap();
    let message = || PublishMessage::new("hooks", "a").message_id("order");
    client.publish_one(message()).await.unwrap();
    let mut call = endpoint.next().await;
    let id = call.header("webhook-id").to_owned();
    for (retry_after, attempt) in [("0", "2"), ("1", "3"), ("86400", "4")] {
        call.answer((StatusCode::SERVICE_UNAVAILABLE, [("retry-after", retry_after)], "busy"));
        call = endpoint.next().await;
        assert_eq!((call.header("webhook-id"), call.header("dwell-attempt")), (id.as_str(), attempt));
    }
    call.answer(StatusCode::ACCEPTED);
    until_settled(&client, "hooks", 0).await;

    let events = client.history("hooks", "order").await.unwrap().events;
    let failures = events.iter().filter(|event| event.error == "HTTP 503: busy");
    assert_eq!(failures.map(|event| event.due_at_ms - event.at_ms).collect::<Vec<_>>(), [50, 1000, 1200]);
    assert!(has_metric(&cluster.nodes()[0], r#"dwell_push_attempts_total{outcome="error_status"} 3"#).await);
    client.publish_one(message()).await.unwrap();
    assert_ne!(endpoint.next().await.header("webhook-id"), id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_closed_queue_is_pushed_only_once_it_opens() {
    let (_cluster, client, mut endpoint) = start(1).await;
    declare_office(&client, 0, true).await;
    client.declare_queue("hooks", pushing(endpoint.settings()).calendar("office".into())).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "retried")).await.unwrap();
    let running = endpoint.next().await;

    declare_office(&client, 1, false).await;
    client.publish_one(PublishMessage::new("hooks", "new")).await.unwrap();
    running.answer(StatusCode::INTERNAL_SERVER_ERROR);
    until("both messages wait", async || client.queue_counts("hooks").await.unwrap().ready == 2).await;
    assert!(endpoint.calls.is_empty());

    declare_office(&client, 2, true).await;
    let first = endpoint.next().await.body;
    let mut bodies = [first, endpoint.next().await.body];
    bodies.sort();
    assert_eq!(bodies, ["new", "retried"]);
    until_settled(&client, "hooks", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_recall_reports_revoked_only_after_a_request_without_a_response() {
    let (cluster, client, mut endpoint) = start(1).await;
    let shell = Shell { servers: cluster.client_addresses() };
    for (queue, attempts_max, times_out, outcome) in [
        ("slow", 2, true, "revoked"),
        ("slow-once", 1, true, "revoked"),
        ("broken", 2, false, "retry_cancelled"),
        ("broken-once", 1, false, "failed"),
    ] {
        let push =
            if times_out { PushSettings { timeout_ms: 500, ..endpoint.settings() } } else { endpoint.settings() };
        let settings = pushing(push).backoff(Backoff::fixed(Duration::from_secs(3600)));
        client.declare_queue(queue, settings.attempts_max(attempts_max)).await.unwrap();
        client.publish_one(PublishMessage::new(queue, "a").message_id("a")).await.unwrap();
        let mut call = Some(endpoint.next().await);
        if let Some(call) = call.take_if(|_| !times_out) {
            call.answer(StatusCode::INTERNAL_SERVER_ERROR);
        }
        until("the attempt has failed", async || client.queue_counts(queue).await.unwrap().leased == 0).await;
        let (code, printed, _) = shell.run(&format!("recall {queue} --id a --output json")).await;
        assert!(code == Some(3) && printed.contains(&format!(r#""outcome":"{outcome}""#)), "{queue}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_rotation_signs_with_both_secrets_and_interrupts_no_request() {
    let (_cluster, client, mut endpoint) = start(1).await;
    client.declare_queue("hooks", pushing(endpoint.settings())).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "held")).await.unwrap();
    let mut held = Some(endpoint.next().await);
    for (secret, keep_previous_secret) in [(secret(2), true), (String::new(), false)] {
        let push = PushSettings { secret, keep_previous_secret, ..endpoint.settings() };
        client.update_queue("hooks", pushing(push)).await.unwrap();
        drop(held.take());
        client.publish_one(PublishMessage::new("hooks", "a")).await.unwrap();
        let call = endpoint.next().await;
        assert_eq!((&call.body[..], call.header("dwell-attempt")), ("a".as_bytes(), "1"));
        assert!(call.is_signed_with(2) && call.is_signed_with(1) == keep_previous_secret);
    }
    until_settled(&client, "hooks", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_new_url_takes_over_hung_requests_without_using_an_attempt() {
    let (_cluster, client, mut healthy) = start(1).await;
    let mut dead = Endpoint::start().await;
    let serial = |push| pushing(PushSettings { concurrency: 1, ..push });
    client.declare_queue("hooks", serial(dead.settings())).await.unwrap();
    let handle = client.publish_one(PublishMessage::new("hooks", "a")).await.unwrap().handle;
    let hung = dead.next().await;

    // The first update stops the request's worker, but keeps its URL.
    for push in [PushSettings { secret: secret(2), ..dead.settings() }, healthy.settings()] {
        client.update_queue("hooks", serial(push)).await.unwrap();
    }
    let call = healthy.next().await;
    assert_eq!((call.header("webhook-id"), call.header("dwell-attempt")), (hung.header("webhook-id"), "1"));

    // The old endpoint may still be handling its request.
    client.update_queue("hooks", serial(healthy.settings()).paused(true)).await.unwrap();
    call.answer(StatusCode::INTERNAL_SERVER_ERROR);
    until("the attempt has failed", async || client.queue_counts("hooks").await.unwrap().leased == 0).await;
    let recalled = client.recall(Target::handle(&handle)).await.unwrap();
    assert_eq!(recalled.outcome(), MutationOutcome::Revoked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_schedule_adds_a_path_and_headers_and_an_invalid_path_is_refused() {
    let (_cluster, client, mut endpoint) = start(1).await;
    let push = PushSettings { message_headers: vec!["tenant".into()], ..endpoint.settings() };
    client.declare_queue("hooks", pushing(push)).await.unwrap();
    let refused = client.publish_one(PublishMessage::new("hooks", "").header("dwell-push-path", "..")).await;
    assert!(matches!(refused, Err(dwell_client::Error::InvalidArgument(_))), "{refused:?}");

    let message = PublishMessage::new("hooks", "")
        .header("dwell-push-path", "a%20report?a=1")
        .header("dwell-push-header-tenant", "b");
    client
        .declare_schedule("report", ScheduleDefinition::every(Duration::from_secs(1)).message(message))
        .await
        .unwrap();
    let call = endpoint.next().await;
    assert_eq!(call.head.uri, "/hooks/a%20report?a=1");
    assert_eq!((call.header("tenant"), call.header("content-length")), ("b", "0"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn credentials_reach_only_their_own_url_and_survive_a_dead_letter_queue() {
    let (cluster, client, mut hooks) = start(1).await;
    let mut alerts = Endpoint::start().await;
    let listing = |url| PushSettings { url, message_headers: vec!["token".into()], ..Default::default() };
    let headers = [("Authorization".into(), "Bearer private-1".into())].into();
    let push = PushSettings { headers, ..listing(format!("{}?key=private-2", hooks.url)) };
    client.declare_queue("alerts", pushing(listing(alerts.url.clone())).attempts_max(1)).await.unwrap();
    client.declare_queue("hooks", pushing(push).attempts_max(1).dead_letter_queue("alerts")).await.unwrap();
    let message = PublishMessage::new("hooks", "").header("dwell-push-path", "private-3");
    client.publish_one(message.header("dwell-push-header-token", "private-4")).await.unwrap();
    let check = |call: &Call| {
        assert_eq!(call.head.uri, "/hooks/private-3?key=private-2");
        assert_eq!((call.header("authorization"), call.header("token")), ("Bearer private-1", "private-4"));
    };
    let call = hooks.next().await;
    check(&call);
    call.answer((StatusCode::UNAUTHORIZED, "unknown key private-1"));

    let alert = alerts.next().await;
    let received = format!("{:?} {:?}", alert.head, alert.body);
    assert!(received.contains("HTTP 401: the response is not stored") && !received.contains("private"), "{received}");
    alert.answer(StatusCode::INTERNAL_SERVER_ERROR);
    until_settled(&client, "alerts", 1).await;
    Shell { servers: cluster.client_addresses() }.run_ok("move alerts --to-queue hooks --state failed").await;
    check(&hooks.next().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn groups_keep_their_order_through_retries_within_the_concurrency_limit() {
    let (_cluster, client, mut endpoint) = start(1).await;
    client.declare_queue("hooks", pushing(endpoint.settings()).concurrency_max(2)).await.unwrap();
    let messages = (0..9_u8).map(|index| PublishMessage::new("hooks", vec![index]).group((index / 3).to_string()));
    client.publish(messages.collect()).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..18 {
        let call = endpoint.next().await;
        assert!(client.queue_counts("hooks").await.unwrap().leased <= 2);
        seen.push(call.body[0]);
        if call.header("dwell-attempt") == "1" {
            call.answer(StatusCode::SERVICE_UNAVAILABLE);
        }
    }
    // The sort is stable, so it keeps the order within each group.
    seen.sort_by_key(|index| index / 3);
    assert_eq!(seen, (0..18).map(|index| index / 2).collect::<Vec<u8>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_stopping_leader_finishes_its_requests_while_its_successor_pushes() {
    let environment = [ALLOW, STEADY[0], STEADY[1], ("DWELL_SHUTDOWN_TIMEOUT_MS", "600000")];
    let cluster = TestCluster::start(&environment).await.unwrap();
    let client = cluster.client();
    let mut endpoint = Endpoint::start().await;
    client.declare_queue("hooks", pushing(endpoint.settings())).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "slow")).await.unwrap();
    let slow = endpoint.next().await;

    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let meanwhile = async {
        until("leadership moves", async || cluster.leader(READY_TIMEOUT).await.unwrap() != leader).await;
        client.publish_one(PublishMessage::new("hooks", "next")).await.unwrap();
        assert_eq!(endpoint.next().await.body, "next");
        slow.answer(StatusCode::OK);
    };
    let (stopped, ()) = tokio::join!(cluster.node(leader).unwrap().stop(), meanwhile);
    stopped.unwrap();
    until_settled(&client, "hooks", 0).await;
    assert!(endpoint.calls.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_new_leader_repeats_an_unanswered_request() {
    let (cluster, client, mut endpoint) = start(3).await;
    let push = PushSettings { format: PushFormat::Envelope.into(), ..endpoint.settings() };
    client.declare_queue("hooks", pushing(push)).await.unwrap();
    // A body of this size is fetched separately from its delivery.
    let body = vec![0xff_u8; 200_000];
    client.publish_one(PublishMessage::new("hooks", body.clone()).group("g")).await.unwrap();
    let first = endpoint.next().await;
    let envelope: serde_json::Value = serde_json::from_slice(&first.body).unwrap();
    assert!(envelope["body_base64"] == BASE64_STANDARD.encode(body) && envelope["group"] == "g");

    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    let second = endpoint.next().await;
    assert_eq!(second.header("webhook-id"), first.header("webhook-id"));
    assert!(second.body == first.body && second.is_signed_with(1));
    second.answer(StatusCode::OK);
    until_settled(&client, "hooks", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_dead_endpoint_holds_only_its_own_connections() {
    let (cluster, client, mut healthy) = start(1).await;
    let mut dead = Endpoint::start().await;
    client.declare_queue("dead", pushing(PushSettings { concurrency: 3, ..dead.settings() })).await.unwrap();
    client.publish((0..50).map(|_| PublishMessage::new("dead", "a")).collect()).await.unwrap();
    let _unanswered = [dead.next().await, dead.next().await, dead.next().await];

    client.declare_queue("hooks", pushing(healthy.settings())).await.unwrap();
    client.publish((0..50).map(|_| PublishMessage::new("hooks", "a")).collect()).await.unwrap();
    for _ in 0..50 {
        healthy.next().await.answer(StatusCode::OK);
    }
    let node = &cluster.nodes()[0];
    until("idle connections are closed", async || has_metric(node, "dwell_push_connections 3").await).await;
    assert!(dead.calls.is_empty());
    client.delete_queue("dead", false, false).await.unwrap();
    until("the requests are aborted", async || has_metric(node, "dwell_push_connections 0").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn only_messages_with_a_request_are_leased_so_a_pause_holds_the_others() {
    // This allows one connection besides a queue's first.
    let cluster = TestCluster::start_nodes(1, &[ALLOW, ("DWELL_PUSH_MEMORY_BYTES", "262144")]).await.unwrap();
    let client = cluster.client();
    let mut endpoint = Endpoint::start().await;
    for (queue, concurrency) in [("limited-by-queue", 2), ("limited-by-node", 16)] {
        client.declare_queue(queue, pushing(PushSettings { concurrency, ..endpoint.settings() })).await.unwrap();
        client.publish((0..10).map(|_| PublishMessage::new(queue, "a")).collect()).await.unwrap();
        let started = [endpoint.next().await, endpoint.next().await];
        until("the others are ready", async || client.queue_counts(queue).await.unwrap().ready == 8).await;

        client.update_queue(queue, QueueSettings::default().paused(true)).await.unwrap();
        drop(started);
        until("the requests end", async || client.queue_counts(queue).await.unwrap().leased == 0).await;
        assert!(endpoint.calls.is_empty());

        client.update_queue(queue, QueueSettings::default().paused(false)).await.unwrap();
        for _ in 0..8 {
            assert_eq!(endpoint.next().await.header("dwell-attempt"), "1");
        }
        until_settled(&client, queue, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_stalled_upload_yields_its_memory_and_resumes_intact() {
    let cluster = TestCluster::start_nodes(1, &[ALLOW, ("DWELL_PUSH_MEMORY_BYTES", "4000000")]).await.unwrap();
    let client = cluster.client();
    let mut healthy = Endpoint::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    client.declare_queue("stalled", pushing(PushSettings { url, ..healthy.settings() })).await.unwrap();
    client.declare_queue("hooks", pushing(healthy.settings())).await.unwrap();
    // The body exceeds both the push memory and the socket's buffers.
    let body = (0..251).collect::<Vec<u8>>().repeat(40_000);
    client.publish_one(PublishMessage::new("stalled", body.clone())).await.unwrap();
    let mut stalled = BufReader::new(listener.accept().await.unwrap().0).lines();
    while !stalled.next_line().await.unwrap().unwrap().is_empty() {}

    client.publish_one(PublishMessage::new("hooks", body.clone())).await.unwrap();
    assert!(healthy.next().await.is_signed_with(1));
    let mut received = vec![0; body.len()];
    stalled.get_mut().read_exact(&mut received).await.unwrap();
    assert!(received == body, "the resumed body differs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn guide_examples_work() {
    let mut endpoint = Endpoint::start().await;
    let cluster = TestCluster::start_nodes(1, &[ALLOW]).await.unwrap();
    crate::docs::check_page_on(&cluster, "docs/guides/push.md", &[("HOOKS_URL", endpoint.url.as_str())]).await;
    while endpoint.next().await.head.uri != "/hooks/orders/17" {}
}

/// Returns a client of `user`, who may use everything in the client's namespace.
async fn new_user(cluster: &TestCluster, admin: &Client, user: &str) -> Client {
    admin.add_user(user, Some(PASSWORD.into()), false, everything(), None).await.unwrap();
    let client = Client::connect_with(cluster.client_addresses(), ClientOptions::default().login(user, PASSWORD));
    client.unwrap().with_namespace(admin.namespace())
}

fn everything() -> Permission {
    Permission { configure: ".*".into(), write: ".*".into(), read: ".*".into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn the_work_of_a_removed_user_stays_suspended_in_every_namespace_until_it_is_taken_over() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password").display().to_string();
    std::fs::write(&file, PASSWORD).unwrap();
    let users = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.as_str())];
    let cluster = TestCluster::start(&[ALLOW, users[0], users[1], STEADY[0], STEADY[1]]).await.unwrap();
    let options = ClientOptions::default().login("admin", PASSWORD);
    let root = Client::connect_with(cluster.client_addresses(), options).unwrap();
    known(&root).await;
    root.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    root.with_namespace("shop").set_permission("admin", everything()).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let tick = || ScheduleDefinition::every(Duration::from_millis(100)).message(PublishMessage::new("ticks", "tick"));

    for namespace in ["default", "shop"] {
        let run = async |line: &str| {
            shell.run_ok(&format!("{line} --namespace {namespace} --user admin --password-file {file}")).await
        };
        let admin = root.with_namespace(namespace);
        let mut endpoint = Endpoint::start().await;
        let leaver = new_user(&cluster, &admin, namespace).await;
        until("the user is known", async || leaver.declare_queue("ticks", QueueSettings::default()).await.is_ok())
            .await;
        leaver.declare_queue("hooks", pushing(endpoint.settings())).await.unwrap();
        leaver.declare_schedule("tick", tick()).await.unwrap();

        let listed = run(&format!("user remove {namespace} --yes")).await;
        for work in ["schedule `tick`", "push `hooks`"] {
            assert!(listed.contains(&format!("suspended {work} in namespace `{namespace}`")), "{listed}");
        }
        let removed_at_ms = now_ms() as i64;
        new_user(&cluster, &admin, namespace).await;
        admin.publish_one(PublishMessage::new("hooks", "salary")).await.unwrap();
        run("queue update hooks --push-rotate-secret").await;
        cluster.kill_all().await.unwrap();
        cluster.start_all().unwrap();
        known(&root).await;
        run("queue update hooks --push-end-rotation").await;

        let explains = |text: &str| text.contains(&format!("its owner `{namespace}` was removed"));
        until("the queue's health gives the reason", async || {
            admin.describe_queue("hooks").await.is_ok_and(|queue| explains(&queue.health.unwrap().explanation))
        })
        .await;
        let schedule = admin.list_schedules("").await.unwrap().remove(0);
        assert!(schedule.paused && explains(&schedule.warnings.concat()), "{schedule:?}");
        let fired = admin.receive("ticks", 1000, Duration::ZERO).await.unwrap();
        assert!(fired.iter().all(|delivery| delivery.published_at_ms <= removed_at_ms));
        assert!(endpoint.calls.is_empty());

        run(&format!("queue update hooks --push-url {}", endpoint.url)).await;
        assert_eq!(endpoint.next().await.body, "salary");
        admin.declare_schedule("tick", tick()).await.unwrap();
        until("the schedule fires", async || admin.queue_counts("ticks").await.unwrap().ready > 0).await;
    }
}
