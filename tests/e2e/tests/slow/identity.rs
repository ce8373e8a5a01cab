//! Tests that nodes from different clusters reject each other, and that a node that lost its disk is not mistaken for a
//! new node.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use dwell_checker::load::Load;
use dwell_client::{Client, ClientOptions, ClusterStatus, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_proto::metadata;
use dwell_proto::peer::append_request::Part;
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{AppendRequest, ProposeRequest, Route};
use dwell_proto::v1::queues_client::QueuesClient;
use dwell_proto::v1::{DescribeQueueRequest, DescribeQueueResponse};
use dwell_test_support::environment::{
    READY_TIMEOUT, SILENCE_MAX, STEADY, STEADY_SILENCE_MAX, TestCluster, binary, dwell_command, leader_status, patient,
    until,
};

const QUEUE: &str = "identity";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of messages published before a majority of the nodes lose their disks.
const MESSAGES: u64 = 500;
/// The node that keeps its disk when the others lose theirs.
const SURVIVOR: u64 = 1;

fn log_of(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Waits until the cluster has recorded that every member holds data, and returns the leader's status.
async fn known_holders(client: &Client) -> ClusterStatus {
    let all_hold = async || {
        let status = client.leader_status().await;
        status.is_ok_and(|status| status.members.iter().all(|member| member.holds_data))
    };
    until("all members are known to hold data", all_hold).await;
    leader_status(client).await
}

async fn assert_undisturbed(client: &Client, before: &ClusterStatus) {
    client.publish_one(PublishMessage::new(QUEUE, "still here")).await.unwrap();
    let now = leader_status(client).await;
    assert_eq!((now.term, now.leader_id), (before.term, before.leader_id), "the term or the leader changed");
}

/// A server process that is not managed by a test cluster.
struct StandaloneServer {
    child: Child,
    log: PathBuf,
    peer: String,
    client: String,
}

impl StandaloneServer {
    fn start(id: u64, directory: &Path, data: &Path, additional: &[String]) -> StandaloneServer {
        let ports: [u16; 3] = dwell_local_cluster::free_ports(3).unwrap().try_into().unwrap();
        StandaloneServer::start_at(ports.map(|port| format!("127.0.0.1:{port}")), id, directory, data, additional)
    }

    /// Starts a server on the given client, peer and HTTP addresses.
    fn start_at(
        addresses: [String; 3],
        id: u64,
        directory: &Path,
        data: &Path,
        additional: &[String],
    ) -> StandaloneServer {
        let [client, peer, http] = addresses;
        let log = directory.join("lone.log");
        let output = File::create(&log).unwrap();
        let has_members = additional.iter().any(|argument| argument == "--member");
        let child = Command::new(binary().unwrap())
            .env("DWELL_AMQP_ENABLED", "false")
            .env("DWELL_API_ENABLED", "false")
            .envs(has_members.then(|| ("DWELL_CLUSTER_ID_FILE", directory.join("lone.cluster-id"))))
            .args(["server", "--node-id", &id.to_string(), "--data-dir"])
            .arg(data)
            .args(["--client-address", &client, "--peer-address", &peer, "--http-address", &http])
            .args(additional.iter().map(|text| text.replace("PEER", &peer).replace("CLIENT", &client)))
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .unwrap();
        StandaloneServer { child, log, peer, client }
    }

    /// Waits until the server reports its status.
    async fn responds(&self) {
        let client = Client::connect([&self.client]).unwrap();
        until("the server responds", async || client.discover().await.is_ok()).await;
    }
}

impl Drop for StandaloneServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_the_data_of_another_cluster_is_refused_and_disturbs_neither() {
    let ours = TestCluster::start(&STEADY).await.unwrap();
    let theirs = TestCluster::start(&STEADY).await.unwrap();
    let clients = [&ours, &theirs].map(|cluster| cluster.client());
    let mut before = Vec::new();
    for (cluster, client) in [&ours, &theirs].into_iter().zip(&clients) {
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        client.transfer_leader(Some(1)).await.unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        before.push(known_holders(client).await);
    }
    assert_ne!(before[0].cluster_id, before[1].cluster_id);
    assert_eq!(before[0].cluster_id.len(), 16);

    // Restart node 3 of each cluster with the data directory from the other cluster.
    let nodes = [&ours, &theirs].map(|cluster| cluster.node(3).unwrap());
    for node in nodes {
        node.kill().await.unwrap();
    }
    let swap = || {
        let [first, second] = nodes.map(|node| node.data_directory());
        let aside = first.with_extension("aside");
        for (from, to) in [(&first, &aside), (&second, &first), (&aside, &second)] {
            std::fs::rename(from, to).unwrap();
        }
    };
    swap();
    for node in nodes {
        node.start().unwrap();
    }
    for (cluster, node) in [&ours, &theirs].into_iter().zip(nodes) {
        let leader = cluster.node(1).unwrap();
        let is_logged = async || {
            log_of(&node.log_path()).contains("rejected a peer request")
                && log_of(&leader.log_path()).contains("request rejected by peer")
        };
        until("both sides log the cluster mismatch", is_logged).await;
        assert!(log_of(&node.log_path()).contains("belongs to cluster"));
        assert!(node.http_get("/metrics").await.unwrap().1.contains("dwell_peer_identity_refusals_total"));
    }
    // Wait long enough for an election timeout to expire.
    tokio::time::sleep(STEADY_SILENCE_MAX).await;
    for (client, before) in clients.iter().zip(&before) {
        assert_undisturbed(client, before).await;
    }

    for node in nodes {
        node.kill().await.unwrap();
    }
    swap();
    for node in nodes {
        node.start().unwrap();
    }
    for (cluster, client) in [&ours, &theirs].into_iter().zip(&clients) {
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        assert!(client.digest().await.unwrap().is_equal());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_cluster_cannot_be_bootstrapped_again() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let before = known_holders(&client).await;
    let mut members = vec!["--member".to_owned(), "4=PEER,CLIENT".to_owned()];
    for node in cluster.nodes().iter().take(2) {
        members.extend([
            "--member".to_owned(),
            format!("{}={},{}", node.id(), node.peer_address(), node.client_address()),
        ]);
    }
    let directory = cluster.directory().unwrap();
    let fourth = StandaloneServer::start(4, directory, &directory.join("fourth"), &members);
    let is_reported = async || log_of(&fourth.log).contains("already exists, and node 4 is not a member");
    until("the new node logs that the cluster already exists", is_reported).await;
    assert_undisturbed(&client, &before).await;
}

/// Publishes messages, kills the cluster and deletes all data directories but one. Returns the cluster ID.
async fn lose_the_majority(cluster: &TestCluster) -> String {
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let before = known_holders(&client).await;
    client.publish((0..MESSAGES).map(|id| PublishMessage::new(QUEUE, id.to_string())).collect()).await.unwrap();
    // Equal state digests prove that every follower has all log entries and has recorded them as committed.
    assert!(client.digest().await.unwrap().is_equal());
    cluster.kill_all().await.unwrap();
    emptied(cluster).for_each(replace_machine);
    before.cluster_id
}

/// Deletes every trace of the cluster from a node, so that only its peers can tell that it has lost data.
fn replace_machine(node: &LocalNode) {
    std::fs::remove_dir_all(node.data_directory()).unwrap();
    std::fs::remove_file(node.cluster_id_file()).unwrap();
}

fn emptied(cluster: &TestCluster) -> impl Iterator<Item = &LocalNode> {
    cluster.nodes().iter().filter(|node| node.id() != SURVIVOR)
}

/// Returns the reason that the node reports for not being ready, if any.
async fn unready(node: &LocalNode) -> Option<String> {
    node.http_get("/readyz").await.ok().filter(|(status, _)| *status == 503).map(|(_, reason)| reason)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_node_can_commit_its_barrier_through_any_member() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    for node in cluster.nodes() {
        let commits = async || {
            let route = Route {
                group_id: 1,
                from_node_id: node.id() % 3 + 1,
                to_node_id: node.id(),
                command_format: dwell_machine::COMMAND_FORMAT,
                ..Route::default()
            };
            let barrier = dwell_machine::Command::Identify(dwell_machine::Identify::default());
            let payload = dwell_machine::Batch::encode(0_u64, [barrier]);
            let mut peer = RaftClient::connect(format!("http://{}", node.peer_address())).await.unwrap();
            peer.propose(ProposeRequest { route: Some(route), payload }).await.is_ok()
        };
        until("the member commits the barrier", commits).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_with_empty_disks_does_not_bootstrap_a_second_cluster() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    lose_the_majority(&cluster).await;
    for node in emptied(&cluster) {
        node.start().unwrap();
    }
    let wait_for_all = async || {
        for node in emptied(&cluster) {
            let reason = unready(node).await.unwrap_or_default();
            if !reason.contains("all initial members must be reachable, but these nodes are not responding: 1") {
                return false;
            }
        }
        true
    };
    until("both empty nodes wait for the missing initial member", wait_for_all).await;
    // Wait long enough for an election timeout to expire.
    tokio::time::sleep(SILENCE_MAX).await;
    assert!(wait_for_all().await, "the empty nodes bootstrapped a cluster");

    // A leader that never recorded the node's data must not give it a partial log, with which it could vote.
    let lost = emptied(&cluster).next().unwrap();
    let route = Route {
        group_id: 1,
        from_node_id: SURVIVOR,
        to_node_id: lost.id(),
        command_format: dwell_machine::COMMAND_FORMAT,
        ..Route::default()
    };
    let mut peer = RaftClient::connect(format!("http://{}", lost.peer_address())).await.unwrap();
    let begin = AppendRequest { part: Some(Part::Begin(route)) };
    let refused = peer.append(tokio_stream::once(begin)).await.unwrap_err();
    assert!(refused.message().contains("accepts no data"), "{refused}");

    let survivor = cluster.node(SURVIVOR).unwrap();
    survivor.start().unwrap();
    let have_ended = async || emptied(&cluster).all(|node| !node.is_running());
    until("both empty nodes detect their data loss and exit", have_ended).await;
    for node in emptied(&cluster) {
        assert!(log_of(&node.log_path()).contains("its data and Raft vote records are missing"));
    }
    let is_alone = async || unready(survivor).await.is_some_and(|reason| reason.contains("there is no leader"));
    until("the survivor reports that there is no leader", is_alone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_whose_volumes_are_all_missing_refuse_to_start() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let before = known_holders(&cluster.client()).await.cluster_id;
    cluster.kill_all().await.unwrap();
    let aside = |node: &LocalNode| node.data_directory().with_extension("aside");
    for node in cluster.nodes() {
        std::fs::rename(node.data_directory(), aside(node)).unwrap();
    }
    cluster.start_all().unwrap();
    for node in cluster.nodes() {
        until("the node exits", async || !node.is_running()).await;
        assert!(log_of(&node.log_path()).contains(&format!("belonged to cluster {before}")), "{}", node.log_tail());
        assert!(!node.data_directory().exists());
        std::fs::rename(aside(node), node.data_directory()).unwrap();
    }
    cluster.start_all().unwrap();
    assert_eq!(leader_status(&cluster.client()).await.cluster_id, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_rejects_another_cluster_at_the_same_address() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    lose_the_majority(&cluster).await;
    // A node that lost its disk bootstraps a single-node cluster on its old addresses.
    let [survivor, lost] = [SURVIVOR, SURVIVOR + 1].map(|id| cluster.node(id).unwrap());
    let member = format!("{}=PEER,CLIENT", lost.id());
    let addresses = [lost.client_address(), lost.peer_address(), lost.http_address()];
    let directory = cluster.directory().unwrap();
    let bootstrap_node = StandaloneServer::start_at(
        addresses,
        lost.id(),
        directory,
        &lost.data_directory(),
        &["--member".to_owned(), member],
    );
    let elsewhere = Client::connect([&bootstrap_node.client]).unwrap();
    elsewhere.declare_queue("elsewhere", QueueSettings::default()).await.unwrap();

    survivor.start().unwrap();
    let is_up = async || unready(survivor).await.is_some_and(|reason| reason.contains("there is no leader"));
    until("the survivor is running without a leader", is_up).await;
    let short_deadline = ClientOptions::default().retry_deadline(Duration::from_secs(2));
    let client = Client::connect_with([survivor.client_address()], short_deadline).unwrap();
    for queue in [QUEUE, "elsewhere"] {
        let refused = client.publish_one(PublishMessage::new(queue, "astray")).await.unwrap_err();
        assert!(matches!(refused, Error::Unavailable { .. } | Error::Timeout { .. }), "{queue}: {refused}");
    }
    assert_eq!(elsewhere.queue_counts("elsewhere").await.unwrap().ready, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_at_a_members_address_serves_no_backup_or_report() {
    let ours = TestCluster::start_nodes(1, &[]).await.unwrap();
    let theirs = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = ours.client();
    let address = theirs.node(1).unwrap().client_address();
    let own = known_holders(&client).await.cluster_id;
    for client in [&client, &theirs.client()] {
        client.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    }
    // A salvaged copy of a node advertises the address of the original.
    client.add_member(1, ours.node(1).unwrap().peer_address(), &address, CATCH_UP_TIMEOUT).await.unwrap();

    let both = [&ours.node(1).unwrap().client_address(), &address];
    let pinned = Client::connect_with(both, ClientOptions::default().pin_cluster(true)).unwrap();
    for client in [client, pinned] {
        for result in [
            client.create_backup(None).await.map(drop),
            client.cluster_status(&address).await.map(drop),
            client.create_snapshot(&address).await.map(drop),
            client.erasure_status(&address).await.map(drop),
            client.list_connections(&address).await.map(drop),
            client.state_digest(&address, None).await.map(drop),
            client.with_namespace("shop").scrub(&address, |_| {}).await.map(drop),
        ] {
            assert!(matches!(result, Err(Error::Unavailable { .. })), "{result:?}");
        }
        assert_eq!(client.leader_status().await.unwrap().cluster_id, own);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_at_a_configured_address_is_not_taken_for_a_member() {
    let ours = TestCluster::start(&STEADY).await.unwrap();
    let before = known_holders(&ours.client()).await;
    let follower = ours.node(before.node_id % 3 + 1).unwrap();
    let directory = ours.directory().unwrap();
    follower.kill().await.unwrap();
    let peer = format!("127.0.0.1:{}", dwell_local_cluster::free_ports(1).unwrap()[0]);
    let stranger = StandaloneServer::start_at(
        [follower.client_address(), peer, follower.http_address()],
        follower.id(),
        directory,
        &directory.join("stranger"),
        &["--member".to_owned(), format!("{}=PEER,CLIENT", follower.id())],
    );
    // The follower with the highest index serves the backup.
    let theirs = Client::connect([&stranger.client]).unwrap();
    theirs.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    for _ in 0..before.applied_index + 100 {
        theirs.publish_one(PublishMessage::new(QUEUE, "theirs")).await.unwrap();
    }
    until("the stranger has an ID", async || !leader_status(&theirs).await.cluster_id.is_empty()).await;

    let leader = ours.node(before.node_id).unwrap().client_address();
    let client = Client::connect([&leader, &stranger.client]).unwrap();
    assert_eq!(client.create_backup(None).await.unwrap().begin.cluster_id, before.cluster_id);
    let chosen = client.create_backup(Some(follower.id())).await;
    assert!(matches!(chosen, Err(Error::Unavailable { .. })), "{chosen:?}");
    let servers = format!("{leader},{}", stranger.client);
    for command in ["scrub", "snapshot"] {
        let output = dwell_command().unwrap().args(["--server", &servers, "cluster", command]).output().unwrap();
        let is_explained = String::from_utf8_lossy(&output.stdout).contains("not in the cluster");
        assert!(!output.status.success() && is_explained, "{command}: {output:?}");
    }
    let status = cluster_status_text(&servers);
    assert!(status.contains("degraded: 2 of 3 nodes up") && status.contains("not in the cluster"), "{status}");
    assert_eq!(status.matches(" leader ").count(), 1, "{status}");
}

fn cluster_status_text(servers: &str) -> String {
    let status = dwell_command().unwrap().args(["--server", servers, "status"]).output().unwrap();
    assert!(status.status.success(), "{status:?}");
    String::from_utf8(status.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_has_not_received_the_cluster_id_is_reported_as_up() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let directory = cluster.directory().unwrap();
    let learner = StandaloneServer::start(2, directory, &directory.join("second"), &["--join".to_owned()]);
    learner.responds().await;
    known_holders(&cluster.client()).await;
    let unused = format!("127.0.0.1:{}", dwell_local_cluster::free_ports(1).unwrap()[0]);
    let added = cluster.client().add_member(2, unused, &learner.client, Duration::from_millis(1)).await;
    assert!(matches!(added, Err(Error::FailedPrecondition(_))), "{added:?}");
    let status = cluster_status_text(&cluster.node(1).unwrap().client_address());
    assert!(status.contains("2 of 2 nodes up") && status.contains(" learner "), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_call_is_served_only_by_the_cluster_that_it_names() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let own = known_holders(&client).await.cluster_id;
    let directory = cluster.directory().unwrap();
    let without_id = StandaloneServer::start(2, directory, &directory.join("second"), &["--join".to_owned()]);
    without_id.responds().await;
    let describe = async |address: &str, meant_for: &str| {
        let mut request = tonic::Request::new(DescribeQueueRequest { queue: QUEUE.into(), ..Default::default() });
        request.metadata_mut().insert(metadata::CLUSTER, meant_for.parse().unwrap());
        QueuesClient::connect(format!("http://{address}")).await.unwrap().describe_queue(request).await
    };
    let member = cluster.node(1).unwrap().client_address();
    let served = describe(&member, &own).await.unwrap();
    assert_eq!(served.metadata().get(metadata::CLUSTER).unwrap().to_str().unwrap(), own);
    for result in [describe(&member, "0123456789abcdef").await, describe(&without_id.client, &own).await] {
        let refused = result.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::Unavailable);
        assert!(refused.message().contains("not in the cluster"), "{refused}");
        assert!(!refused.metadata().contains_key(metadata::CLUSTER), "the client would adopt the ID");
    }
}

/// Runs `dwell cluster salvage` on the node that kept its disk.
async fn salvage(cluster: &TestCluster, more: &[&str]) -> Output {
    salvage_as(SURVIVOR, cluster, more).await
}

/// Runs `dwell cluster salvage` on the surviving node's data directory, passing `id` as the node ID.
async fn salvage_as(id: u64, cluster: &TestCluster, more: &[&str]) -> Output {
    let node = cluster.node(SURVIVOR).unwrap();
    let mut command = Command::new(binary().unwrap());
    command.args(["cluster", "salvage", "--output", "json", "--node-id", &id.to_string(), "--data-dir"]);
    command.arg(node.data_directory()).args(more);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvage_recovers_from_permanent_quorum_loss() {
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let before = lose_the_majority(&cluster).await;
    let preview = salvage(&cluster, &[]).await;
    assert!(!preview.status.success(), "salvage should require --accept-loss");
    assert!(String::from_utf8_lossy(&preview.stderr).contains("--accept-loss"), "{preview:?}");
    let preview: serde_json::Value = serde_json::from_slice(&preview.stdout).unwrap();
    let mistaken = salvage_as(SURVIVOR + 1, &cluster, &["--accept-loss"]).await;
    assert!(String::from_utf8_lossy(&mistaken.stderr).contains("holds the data of node 1"), "{mistaken:?}");
    let salvaged = salvage(&cluster, &["--accept-loss"]).await;
    assert!(salvaged.status.success(), "{salvaged:?}");
    let salvaged: serde_json::Value = serde_json::from_slice(&salvaged.stdout).unwrap();
    println!("{preview} {salvaged}");
    assert_eq!(salvaged["last_log_index"], preview["last_log_index"]);

    let survivor = cluster.node(SURVIVOR).unwrap();
    survivor.start().unwrap();
    until("the survivor is ready", async || survivor.http_get("/readyz").await.is_ok_and(|ready| ready.0 == 200)).await;
    let running = salvage(&cluster, &["--accept-loss"]).await;
    assert!(!running.status.success(), "salvage should reject a running node");
    let client = Client::connect([survivor.client_address()]).unwrap();
    let status = leader_status(&client).await;
    assert_eq!((status.members.len(), &*status.cluster_id), (1, salvaged["cluster_id"].as_str().unwrap()));
    assert_ne!(status.cluster_id, before);
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, MESSAGES);

    // A former member with an empty disk must not bootstrap a new cluster, whether or not that cluster would include
    // the surviving node. Nodes that lost their disks must be replaced with new nodes.
    let lost = cluster.node(2).unwrap();
    lost.start().unwrap();
    let is_reported = async || unready(lost).await.is_some_and(|reason| reason.contains("already exists"));
    until("a former member with an empty disk reports the existing cluster", is_reported).await;
    for node in [2, 3] {
        cluster.remove_node(node).unwrap();
    }
    let mut added = Vec::new();
    for _ in 0..2 {
        let id = cluster.add_node().unwrap();
        let node = cluster.node(id).unwrap();
        node.start().unwrap();
        let new = client.add_member(node.id(), node.peer_address(), node.client_address(), CATCH_UP_TIMEOUT).await;
        assert!(new.unwrap());
        added.push(node.id());
    }
    println!("nodes {added:?} were added");
    client.publish_one(PublishMessage::new(QUEUE, "and on")).await.unwrap();
    let digest = client.digest().await.unwrap();
    assert!(digest.nodes.len() == 3 && digest.is_equal(), "{digest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_forwarded_from_another_cluster_is_refused() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let own = known_holders(&client).await.cluster_id;
    let address = format!("http://{}", cluster.node(1).unwrap().peer_address());
    let describe = async |meant_for: &str| -> Result<tonic::Response<DescribeQueueResponse>, tonic::Status> {
        let message = DescribeQueueRequest { queue: QUEUE.into(), ..Default::default() };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert(metadata::FORWARDED_BY, "2".parse().unwrap());
        request.metadata_mut().insert(metadata::CLUSTER, meant_for.parse().unwrap());
        QueuesClient::connect(address.clone()).await.unwrap().describe_queue(request).await
    };
    assert!(describe(&own).await.is_ok());
    let refused = describe("0123456789abcdef").await.unwrap_err();
    assert_eq!(
        refused.code(),
        tonic::Code::Unavailable,
        "the call had no effect, so the caller should be able to retry on another node"
    );
    assert!(refused.message().contains("another cluster"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_disk_is_noticed_and_the_node_is_replaced_under_load() {
    let mut cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    let before = known_holders(&client).await;
    let load = Load { messages: 2_000, rate: 250, delay_ms_max: 500, ..Load::default() }.start(&client).await.unwrap();

    // After a follower loses its disk, every attempt to start it fails with an error that reports the loss.
    let lost = before.leader_id.unwrap() % 3 + 1;
    let node = cluster.node(lost).unwrap();
    load.fault(node.kill()).await.unwrap();
    replace_machine(node);
    for start in ["the first", "the second"] {
        node.start().unwrap();
        until("the node with the empty disk exits", async || !node.is_running()).await;
        let error = node.check_alive().unwrap_err().to_string();
        let is_reported = error.contains("its data and Raft vote records are missing");
        assert!(is_reported, "{start} restart: {error}");
    }
    cluster.remove_node(lost).unwrap();
    let now = leader_status(&client).await;
    assert_eq!((now.term, now.leader_id), (before.term, before.leader_id), "the term or the leader changed");

    // Replace the follower with a node that has a new ID.
    assert!(client.remove_member(lost).await.unwrap());
    let new = cluster.add_node().unwrap();
    let node = cluster.node(new).unwrap();
    node.start().unwrap();
    let added = client.add_member(new, node.peer_address(), node.client_address(), CATCH_UP_TIMEOUT).await;
    assert!(added.unwrap());
    println!("node {lost} lost its disk and was replaced by node {new}");

    // Move the other follower to new addresses, keeping its data.
    let moving = (1..=3).find(|id| *id != lost && Some(*id) != now.leader_id).unwrap();
    let node = cluster.node(moving).unwrap();
    load.fault(node.stop()).await.unwrap();
    let directory = cluster.directory().unwrap();
    let moved = StandaloneServer::start(moving, directory, &node.data_directory(), &["--join".to_owned()]);
    let added = client.add_member(moving, &moved.peer, &moved.client, CATCH_UP_TIMEOUT).await;
    assert!(added.unwrap());
    println!("node {moving} moved to {}", moved.peer);

    load.finish().await.unwrap();
    let digest = client.digest().await.unwrap();
    assert_eq!(digest.nodes.len(), 3);
    assert!(digest.is_equal(), "{digest:?}");
    let after = known_holders(&client).await;
    assert_eq!(after.cluster_id, before.cluster_id);
    let answer = client.create_snapshot(&moved.client).await.unwrap();
    assert!(answer.node_id == moving && answer.snapshot_index >= before.applied_index, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_without_a_cluster_id_file_gains_no_peers() {
    let directory = tempfile::tempdir().unwrap();
    let single = StandaloneServer::start(1, directory.path(), &directory.path().join("data"), &[]);
    let client = Client::connect_with([&single.client], patient()).unwrap();
    known_holders(&client).await;
    let refused = client.add_member(2, "127.0.0.1:1", "127.0.0.1:2", Duration::from_secs(1)).await.unwrap_err();
    assert!(refused.to_string().contains("cluster_id_file"), "{refused}");
    assert_eq!(leader_status(&client).await.members.len(), 1);
}
