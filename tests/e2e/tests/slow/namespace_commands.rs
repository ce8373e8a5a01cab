//! Tests for creating, using and moving namespaces with the CLI.

use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use serde_json::{Value, json};

use crate::command_line::Shell;

impl Shell {
    /// Runs a command, asserts that it succeeds, and returns its standard output.
    pub(crate) async fn run_ok(&self, line: &str) -> String {
        let (code, printed, error) = self.run(line).await;
        assert_eq!(code, Some(0), "{line}: {printed}{error}");
        printed
    }

    pub(crate) async fn query(&self, line: &str) -> Vec<Value> {
        let printed = self.run_ok(&format!("{line} --output json")).await;
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(crate) async fn run_failing(&self, line: &str, reason: &str) {
        let (code, _, error) = self.run(line).await;
        assert!(code == Some(1) && error.contains(reason), "{line}: {code:?} {error}");
    }
}

async fn cluster(nodes: usize) -> (TestCluster, Shell) {
    let cluster = TestCluster::start_nodes(nodes, &[]).await.unwrap();
    let servers = cluster.client_addresses();
    (cluster, Shell { servers })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_can_be_created_used_updated_and_deleted() {
    let (_cluster, shell) = cluster(3).await;
    shell.run_failing("namespace create shop --replicas 2", "replicas").await;
    assert!(shell.run_ok("namespace create shop --replicas 3 --queues-max 7").await.contains("shop: created"));
    assert_eq!(shell.query("namespace create shop --replicas 3").await[0]["created"], false);
    let names: Vec<Value> = shell.query("namespace list").await.iter().map(|one| one["name"].clone()).collect();
    assert_eq!(names, ["default", "shop"]);

    shell.run_ok("queue declare orders --namespace shop").await;
    shell.run_failing("queue describe orders", "does not exist").await;
    shell.run_failing("queue list --namespace shpo", "there is no namespace `shpo`; did you mean `shop`?").await;
    let published = &shell.query("publish orders --body one --namespace shop").await[0];
    assert_eq!(published["namespace"], "shop");
    let handle = format!("shop/orders/{}", published["sequence"]);
    shell.run_failing(&format!("recall {handle}"), "use --namespace shop").await;
    assert!(shell.run_ok(&format!("get {handle} --namespace shop")).await.contains("one"));
    shell.run_ok("cluster digest --namespace shop").await;

    shell.run_ok("namespace update shop --messages-max 100").await;
    let quotas = json!({ "queues": 7, "messages": 100, "bytes": null, "connections": null });
    assert_eq!(shell.query("namespace describe shop").await[0]["quotas"], quotas);
    assert!(shell.run_ok("namespace describe shop").await.contains("(limit 100)"));

    shell.run_ok("user add ada --no-password --read orders --namespace shop").await;
    let ada = shell.query("user list").await.into_iter().find(|user| user["user"] == "ada").unwrap();
    assert_eq!((&ada["read"], &ada["namespaces"]["shop"]["read"]), (&json!(""), &json!("orders")));

    shell.run_failing("namespace delete default", "default").await;
    assert!(shell.run_ok("namespace delete shop").await.contains("shop: deleted"));
    shell.run_failing("namespace delete shop", "there is no namespace `shop`").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_a_node_moves_its_replica_and_messages() {
    let (_cluster, shell) = cluster(3).await;
    let node = shell.query("namespace create shop --replicas 1").await[0]["node_ids"][0].clone();
    shell.run_ok("queue declare orders --namespace shop").await;
    shell.run_ok("publish orders --body moved --namespace shop").await;

    assert!(shell.run_ok(&format!("cluster drain {node}")).await.contains("is drained"));
    let placement = &shell.query("cluster moves").await[0];
    let drained = placement["nodes"].as_array().unwrap().iter().find(|one| one["node_id"] == node).unwrap();
    assert_eq!((&drained["draining"], &drained["replicas"]), (&json!(true), &json!(0)));
    assert!(shell.run_ok("consume orders --count 1 --wait 0 --namespace shop").await.contains("moved"));

    shell.run_ok(&format!("cluster drain {node} --cancel")).await;
    assert!(!shell.run_ok("cluster moves").await.contains("draining"));
    shell.run_ok("namespace create everywhere --replicas 3").await;
    shell.run_failing(&format!("cluster drain {node}"), "everywhere").await;
}

/// Starts three nodes, publishes to the single-replica namespace `shop`, and kills the node that hosts the replica.
/// Returns the cluster, a shell and the killed node's ID.
async fn without_the_only_replica() -> (TestCluster, Shell, u64) {
    let (cluster, shell) = cluster(3).await;
    let node = shell.query("namespace create shop --replicas 1").await[0]["node_ids"][0].as_u64().unwrap();
    shell.run_ok("queue declare orders --namespace shop").await;
    shell.run_ok("publish orders --body precious --namespace shop").await;
    cluster.node(node).unwrap().kill().await.unwrap();
    let client = cluster.client();
    until("the node is unreachable and `shop` has no leader", async || {
        let is_unreachable =
            client.placement().await.is_ok_and(|now| now.nodes.iter().any(|it| it.node_id == node && !it.reachable));
        is_unreachable && client.describe_namespace("shop").await.is_ok_and(|shop| shop.leader_id.is_none())
    })
    .await;
    (cluster, shell, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_with_the_only_replica_is_not_removed_unless_the_loss_is_accepted() {
    let (_cluster, shell, node) = without_the_only_replica().await;
    shell.run_failing(&format!("cluster remove {node}"), "1 namespace(s), including `shop`, would be lost").await;
    assert_eq!(shell.query(&format!("cluster remove {node} --accept-loss")).await[0]["changed"], true);
    assert_eq!(shell.query(&format!("cluster remove {node}")).await[0]["changed"], false);
    let is_reported = async || shell.run("status --namespace shop").await.2.contains("reports no replicas of");
    until("`status` reports an error instead of an empty table", is_reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_the_namespaces_that_lost_their_majority_even_without_a_leader() {
    let (cluster, shell, node) = without_the_only_replica().await;
    let shop = format!("`shop` has lost its majority (voters: {node}; missing: {node})");
    let reports = async |default: &str| {
        let (code, printed, _) = shell.run("status").await;
        code == Some(1) && [shop.as_str(), default, "Start the missing"].iter().all(|text| printed.contains(*text))
    };
    until("one missing node is reported", async || reports("`default` has no redundancy left").await).await;
    let survivor = Shell { servers: vec![cluster.node(node % 3 + 1).unwrap().client_address()] };
    until("a client is told which node to start", async || {
        let (_, _, error) = survivor.run("queue describe orders --namespace shop --timeout 1s").await;
        error.contains(&format!("(missing nodes: {node})"))
    })
    .await;
    cluster.node(node % 3 + 1).unwrap().kill().await.unwrap();
    until("two missing nodes are reported", async || reports("`default` has lost its majority").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_namespace_is_shown_as_leaderless_not_empty() {
    let (cluster, shell, node) = without_the_only_replica().await;
    let dead_last = [node % 3 + 1, node].map(|id| cluster.node(id).unwrap().client_address());
    let dead_last = Shell { servers: dead_last.into() };
    dead_last.run_failing("status --namespace shpo", "there is no namespace `shpo`").await;
    let (code, printed, _) = dead_last.run("status --namespace shop --output json").await;
    let row: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!((code, &row["role"]), (Some(1), &json!("unreachable")));
    let lost = json!({ "namespace": "shop", "state": "majority_lost", "voter_ids": [node], "missing_ids": [node] });
    assert_eq!(row["at_risk"], json!([lost]));
    assert_eq!(row["health"], "unavailable");
    assert_eq!(shell.query("namespace describe shop").await[0]["usage"], Value::Null);
    assert!(shell.run_ok("namespace list").await.contains("unknown"));
    let counts = async |leaderless| {
        let line = format!("\ndwell_cluster_leaderless {leaderless}\n");
        let Ok(leader) = cluster.leader(READY_TIMEOUT).await else { return false };
        cluster.node(leader).unwrap().http_get("/metrics").await.is_ok_and(|(_, text)| text.contains(&line))
    };
    until("the namespace counts as leaderless", async || counts(1).await).await;

    cluster.node(node).unwrap().start().unwrap();
    until("the namespace no longer counts as leaderless", async || counts(0).await).await;
    until("the message count is reported again", async || {
        shell.query("namespace describe shop").await[0]["usage"]["messages"] == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `import` feature: `make test-cluster`"]
async fn virtual_hosts_are_imported_as_namespaces_with_their_permissions() {
    let (cluster, shell) = cluster(1).await;
    let granted = |vhost, read| json!({ "user": "ada", "vhost": vhost, "configure": "", "write": "", "read": read });
    let definitions = json!({
        "vhosts": [{ "name": "/" }, { "name": "/shop" }, { "name": "mail" }, { "name": "eu/west" }],
        "users": [{ "name": "ada", "password": "her password" }],
        "permissions": [granted("/shop", "^orders$"), granted("mail", ".*")],
        "queues": [{ "name": "jobs", "vhost": "/" }, { "name": "orders", "vhost": "/shop" }],
    });
    let file = cluster.directory().unwrap().join("definitions.json");
    std::fs::write(&file, definitions.to_string()).unwrap();
    let import = format!("import rabbitmq --replicas 1 --definitions {}", file.display());
    let output = shell.run_ok(&import).await;
    assert!(output.contains("/shop -> namespace shop") && output.contains("virtual host eu/west skipped"), "{output}");
    assert!(!shell.run_ok(&import).await.contains("1 created"));

    let client = cluster.client();
    for (namespace, expected) in [("default", &["jobs"][..]), ("shop", &["orders"]), ("mail", &[])] {
        let queues = client.with_namespace(namespace).list_queues("").await.unwrap();
        assert_eq!(queues.iter().map(|queue| &*queue.name).collect::<Vec<_>>(), expected);
    }
    let ada = client.list_users().await.unwrap().into_iter().find(|user| user.name == "ada").unwrap();
    assert_eq!(ada.permission.unwrap_or_default().read, "");
    assert_eq!((&*ada.namespaces["shop"].read, &*ada.namespaces["mail"].read), ("orders", ".*"));

    // The cluster's own AMQP gateway stands in for RabbitMQ.
    shell.run_ok("publish orders --body old --namespace shop").await;
    shell.run_ok("queue declare orders --namespace mail").await;
    let uri = format!("amqp://guest:guest@{}/%2fshop", cluster.nodes()[0].amqp_address());
    let moved = shell.run_ok(&format!("{import} --drain {uri} --namespace mail")).await;
    assert!(moved.contains("orders: 1 message moved"), "{moved}");
    assert!(shell.run_ok("consume orders --count 1 --wait 0 --namespace mail").await.contains("old"));
}
