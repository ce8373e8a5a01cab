//! Tests the allow list and the proxy settings.

use dwell_client::{Error, QueueStatus};
use tokio::io::AsyncWriteExt as _;

use super::*;

fn to(url: &str) -> QueueSettings {
    pushing(PushSettings { url: url.to_owned(), ..Default::default() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn an_entry_opens_one_path_of_one_private_service_to_one_namespace() {
    let mut endpoint = Endpoint::start().await;
    let url = endpoint.url.replace("127.0.0.1", "localhost");
    let allow = format!(r#"["{url} network=127.0.0.0/8 namespace=shop"]"#);
    let cluster = TestCluster::start_nodes(1, &[(ALLOW.0, allow.as_str())]).await.unwrap();
    let guest = cluster.client();
    guest.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let shop = guest.with_namespace("shop");
    shop.declare_queue("hooks", to(&url)).await.unwrap();
    shop.publish_one(PublishMessage::new("hooks", "a").header("dwell-push-path", "orders")).await.unwrap();
    assert_eq!(endpoint.next().await.head.uri, "/hooks/orders");

    for (client, url) in [
        (&guest, url.clone()),
        (&shop, url.replace("/hooks", "/admin")),
        (&shop, url.replace("http:", "https:")),
        (&shop, "http://localhost:1/hooks".to_owned()),
        (&shop, endpoint.url.clone()),
    ] {
        let result = client.declare_queue("other", to(&url)).await;
        assert!(matches!(result, Err(Error::InvalidArgument(_))), "{url}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_host_without_an_allowed_address_is_refused_or_reported() {
    let cluster = TestCluster::start_nodes(1, &[(ALLOW.0, r#"["10.0.0.0/8"]"#)]).await.unwrap();
    let client = cluster.client();
    let result = client.declare_queue("hooks", to("http://localhost/")).await;
    assert!(matches!(result, Err(Error::InvalidArgument(_))), "{result:?}");

    // A label of this length fails without a query, so the test does not depend on a name server.
    let shell = Shell { servers: cluster.client_addresses() };
    let (code, printed, errors) =
        shell.run(&format!("queue declare hooks --push-url https://{}.invalid", "a".repeat(64))).await;
    assert!(code == Some(0) && printed.contains("does not resolve"), "{printed} {errors}");
    until("the queue is failing", async || {
        let health = client.describe_queue("hooks").await.unwrap().health.unwrap();
        health.status() == QueueStatus::Failing && health.explanation.contains("push_allow")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `push` feature: `make test-cluster`"]
async fn a_node_connects_through_its_proxy_and_records_only_the_status_of_a_refusal() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "a:secret\n").unwrap();
    let credentials = ("DWELL_PUSH_PROXY_CREDENTIALS_FILE", file.path().to_str().unwrap());
    let cluster =
        TestCluster::start_nodes(1, &[ALLOW, ("DWELL_PUSH_PROXY", proxy.as_str()), credentials]).await.unwrap();
    let client = cluster.client();
    client.declare_queue("hooks", to("https://127.0.0.1:1/hooks").attempts_max(1)).await.unwrap();
    client.publish_one(PublishMessage::new("hooks", "a").message_id("a")).await.unwrap();

    let accepted = tokio::time::timeout(READY_TIMEOUT, listener.accept()).await.expect("the proxy was not used");
    let mut stream = BufReader::new(accepted.unwrap().0);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.starts_with("CONNECT 127.0.0.1:1 ") && head.contains("Basic YTpzZWNyZXQ="), "{head}");
    stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 6\r\n\r\nsecret").await.unwrap();
    until_settled(&client, "hooks", 1).await;
    let events = client.history("hooks", "a").await.unwrap().events;
    let expected = "cannot connect through the proxy: it answered 403 Forbidden";
    assert!(events.iter().any(|event| event.error == expected), "{events:?}");
}
