//! Namespaces, as the command line makes, uses and moves them.

use dwell_tests::environment::{READY_TIMEOUT, TestCluster, until};
use serde_json::{Value, json};

use crate::command_line::Shell;

impl Shell {
    /// What it prints.
    pub(crate) async fn does(&self, line: &str) -> String {
        let (code, printed, error) = self.run(line).await;
        assert_eq!(code, Some(0), "{line}: {printed}{error}");
        printed
    }

    async fn tells(&self, line: &str) -> Vec<Value> {
        let printed = self.does(&format!("{line} --output json")).await;
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(crate) async fn refuses(&self, line: &str, reason: &str) {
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
async fn a_namespace_is_made_used_changed_and_deleted() {
    let (_cluster, shell) = cluster(3).await;
    shell.refuses("namespace create shop --replicas 2", "replicas").await;
    assert!(shell.does("namespace create shop --replicas 3 --max-queues 7").await.contains("shop: made"));
    assert_eq!(shell.tells("namespace create shop --replicas 3").await[0]["created"], false);
    let names: Vec<Value> = shell.tells("namespace list").await.iter().map(|one| one["namespace"].clone()).collect();
    assert_eq!(names, ["default", "shop"]);

    shell.does("queue declare orders --namespace shop").await;
    shell.refuses("queue describe orders", "does not exist").await;
    shell.refuses("queue list --namespace shpo", "there is no namespace `shpo`; did you mean `shop`?").await;
    let published = &shell.tells("publish orders --body one --namespace shop").await[0];
    assert_eq!(published["namespace"], "shop");
    let handle = format!("shop/orders/{}", published["sequence"]);
    shell.refuses(&format!("recall {handle}"), "say --namespace shop").await;
    assert!(shell.does(&format!("get {handle} --namespace shop")).await.contains("one"));
    shell.does("cluster digest --namespace shop").await;

    shell.does("namespace update shop --max-messages 100").await;
    let quotas = json!({ "queues": 7, "messages": 100, "bytes": 0, "connections": 0 });
    assert_eq!(shell.tells("namespace describe shop").await[0]["quotas"], quotas);
    assert!(shell.does("namespace describe shop").await.contains("of at most 100"));

    shell.does("user add ada --no-password --read orders --namespace shop").await;
    let ada = shell.tells("permission list").await.into_iter().find(|user| user["user"] == "ada").unwrap();
    assert_eq!((&ada["read"], &ada["namespaces"]["shop"]["read"]), (&json!(""), &json!("orders")));

    shell.refuses("namespace delete default", "default").await;
    assert!(shell.does("namespace delete shop").await.contains("shop: deleted"));
    shell.refuses("namespace delete shop", "there is no namespace `shop`").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_drained_of_its_replica_and_the_messages_go_along() {
    let (_cluster, shell) = cluster(3).await;
    let node = shell.tells("namespace create shop --replicas 1").await[0]["node_ids"][0].clone();
    shell.does("queue declare orders --namespace shop").await;
    shell.does("publish orders --body moved --namespace shop").await;

    assert!(shell.does(&format!("cluster drain {node}")).await.contains("is drained"));
    let placement = &shell.tells("cluster moves").await[0];
    let drained = placement["nodes"].as_array().unwrap().iter().find(|one| one["node_id"] == node).unwrap();
    assert_eq!((&drained["draining"], &drained["replicas"]), (&json!(true), &json!(0)));
    assert!(shell.does("receive orders --namespace shop").await.contains("moved"));

    shell.does(&format!("cluster drain {node} --cancel")).await;
    assert!(!shell.does("cluster moves").await.contains("draining"));
    shell.does("namespace create everywhere --replicas 3").await;
    shell.refuses(&format!("cluster drain {node}"), "everywhere").await;
}

/// Three nodes, of which the one is killed that alone has `shop`, with a message. Answers its number, too.
async fn without_the_only_replica() -> (TestCluster, Shell, u64) {
    let (cluster, shell) = cluster(3).await;
    let node = shell.tells("namespace create shop --replicas 1").await[0]["node_ids"][0].as_u64().unwrap();
    shell.does("queue declare orders --namespace shop").await;
    shell.does("publish orders --body precious --namespace shop").await;
    cluster.node(node).unwrap().kill().await.unwrap();
    let client = cluster.client();
    until("it is missed", async || {
        let is_silent =
            client.placement().await.is_ok_and(|now| now.nodes.iter().any(|it| it.node_id == node && !it.answers));
        is_silent && client.describe_namespace("shop").await.is_ok_and(|shop| shop.leader_id.is_none())
    })
    .await;
    (cluster, shell, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_with_the_only_replica_is_not_removed_unless_the_loss_is_accepted() {
    let (_cluster, shell, node) = without_the_only_replica().await;
    shell.refuses(&format!("cluster remove {node}"), "are lost without it, `shop` among them").await;
    assert_eq!(shell.tells(&format!("cluster remove {node} --accept-loss")).await[0]["changed"], true);
    assert_eq!(shell.tells(&format!("cluster remove {node}")).await[0]["changed"], false);
    let is_told = async || shell.run("cluster status --namespace shop").await.2.contains("knows no replicas of");
    until("its status is an error, and no empty table", is_told).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_whose_nodes_are_down_is_told_to_have_no_leader_and_not_to_be_empty() {
    let (cluster, shell, node) = without_the_only_replica().await;
    let dead_last = [node % 3 + 1, node].map(|id| cluster.node(id).unwrap().client_address());
    let dead_last = Shell { servers: dead_last.into() };
    dead_last.refuses("cluster status --namespace shpo", "there is no namespace `shpo`").await;
    assert_eq!(dead_last.tells("cluster status --namespace shop").await[0]["role"], "unreachable");
    assert_eq!(shell.tells("namespace describe shop").await[0]["messages"], Value::Null);
    assert!(shell.does("namespace list").await.contains("unknown"));
    let counts = async |leaderless| {
        let line = format!("\ndwell_cluster_leaderless {leaderless}\n");
        let Ok(leader) = cluster.leader(READY_TIMEOUT).await else { return false };
        cluster.node(leader).unwrap().http_get("/metrics").await.is_ok_and(|(_, text)| text.contains(&line))
    };
    until("it is counted", async || counts(1).await).await;

    cluster.node(node).unwrap().start().unwrap();
    until("it is not counted any more", async || counts(0).await).await;
    until("it is told again", async || shell.tells("namespace describe shop").await[0]["messages"] == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
    let told = shell.does(&import).await;
    assert!(told.contains("/shop, as namespace shop") && told.contains("virtual host eu/west is left out"), "{told}");
    assert!(!shell.does(&import).await.contains("1 made"));

    let client = cluster.client();
    for (namespace, expected) in [("default", &["jobs"][..]), ("shop", &["orders"]), ("mail", &[])] {
        let queues = client.within(namespace).list_queues("").await.unwrap();
        assert_eq!(queues.iter().map(|queue| &*queue.name).collect::<Vec<_>>(), expected);
    }
    let ada = client.list_users().await.unwrap().into_iter().find(|user| user.name == "ada").unwrap();
    assert_eq!(ada.permission.unwrap_or_default().read, "");
    assert_eq!((&*ada.namespaces["shop"].read, &*ada.namespaces["mail"].read), ("orders", ".*"));

    // The door of the same cluster plays RabbitMQ.
    shell.does("publish orders --body old --namespace shop").await;
    shell.does("queue declare orders --namespace mail").await;
    let uri = format!("amqp://guest:guest@{}/%2fshop", cluster.nodes()[0].amqp_address());
    let moved = shell.does(&format!("{import} --drain {uri} --namespace mail")).await;
    assert!(moved.contains("orders: 1 messages moved"), "{moved}");
    assert!(shell.does("receive orders --namespace mail").await.contains("old"));
}
