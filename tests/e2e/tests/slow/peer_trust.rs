//! Membership changes in a cluster whose nodes have certificates for different hosts.

use std::sync::Arc;

use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{ProposeRequest, ReportRequest, VoteRequest};
use dwell_proto::v1::ListUsersRequest;
use dwell_proto::v1::users_client::UsersClient;
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{TestCluster, until};
use dwell_transport::{Tls, Transport, connect_lazily};
use tonic::transport::Endpoint;

use crate::command_line::Shell;

fn borrowed(variables: &[(String, String)]) -> Vec<(&str, &str)> {
    variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trust_follows_the_membership_changes_that_a_node_has_missed() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let sign = |host: &str| {
        authority.sign_for("node", &[host.to_owned()], &[&authority], 2090, &directory.path().join(host)).unwrap()
    };
    let mut cluster = TestCluster::start(&borrowed(&environment(&sign("127.0.0.1"), &["PEER"]))).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let run = async |line: &str| until(line, async || shell.run(line).await.0 == Some(0)).await;
    assert_eq!(cluster.add_node().unwrap(), 4);
    let lagging = cluster.node(3).unwrap();
    let added = cluster.node(4).unwrap();
    let files = sign("localhost");
    let mut variables = environment(&files, &["PEER"]);
    variables.push(("DWELL_JOIN_HOSTS".into(), r#"["127.0.0.1"]"#.into()));
    let peer_address = added.peer_address().replace("127.0.0.1", "localhost");
    let add = format!("cluster add 4 --peer-address {peer_address} --client-address {}", added.client_address());

    lagging.kill().await.unwrap();
    added.start_with(&borrowed(&variables)).unwrap();
    run(&add).await;
    run("cluster transfer-leader 4").await;
    lagging.start().unwrap();
    let follows = async || lagging.status().await.is_ok_and(|status| status.members.len() == 4);
    until("the lagging node accepts the new leader", follows).await;

    added.kill().await.unwrap();
    run("cluster remove 4").await;
    added.start_with(&borrowed(&variables)).unwrap();
    let is_removed = async || added.http_get("/readyz").await.is_ok_and(|(_, text)| text.contains("was removed"));
    until("the node knows that it was removed", is_removed).await;

    let transport: Arc<dyn Transport> = Arc::new(Tls::open(files).unwrap());
    let endpoint = Endpoint::from_shared(format!("http://{}", lagging.peer_address())).unwrap();
    let channel = connect_lazily(&endpoint, &transport);
    let is_rejected = async || {
        let mut raft = RaftClient::new(channel.clone());
        let errors = [
            raft.propose(ProposeRequest::default()).await.unwrap_err(),
            raft.vote(VoteRequest::default()).await.unwrap_err(),
            raft.report(ReportRequest::default()).await.unwrap_err(),
            UsersClient::new(channel.clone()).list_users(ListUsersRequest::default()).await.unwrap_err(),
        ];
        errors.iter().all(|error| error.message().contains("any known cluster member"))
    };
    until("the removed node's calls are rejected", is_rejected).await;

    run(&add).await;
    let is_ready = async || added.http_get("/readyz").await.is_ok_and(|(code, _)| code == 200);
    until("the node serves after it is added again", is_ready).await;
}
