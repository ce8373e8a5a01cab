//! The errors of a full queue.

use dwell_client::{PublishMessage, Transaction};
use dwell_test_support::environment::TestCluster;

use crate::command_line::Shell;

const COUNTS: &str = "2 scheduled, 1 ready, 0 leased and 0 retained (dead letters); messages use 3 of 3";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_queue_says_what_fills_it() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let shell = Shell { servers: cluster.client_addresses() };
    shell.run_ok("queue declare jobs --messages-max 3 --attempts-max 1").await;
    shell.run_ok("publish jobs --body x --message-id failed").await;
    shell.run_ok("consume jobs --count 1 --wait 30s --nack").await;
    shell.run_ok("publish jobs --body x --delay 1h --count 2").await;
    shell.run_ok("publish jobs --body x").await;

    shell.run_failing("publish jobs --body x", COUNTS).await;
    shell.run_failing("publish jobs --body x --count 2", COUNTS).await;
    shell.run_failing("retry jobs --message-id failed", COUNTS).await;
    let message = PublishMessage::new("jobs", "x");
    let unary = client.publish_one(message.clone()).await.unwrap_err();
    let streamed = client.publisher(Default::default()).publish_one(message.clone()).await.unwrap_err();
    let transaction = client.transact(Transaction::new().publish(message)).await.unwrap_err();
    for error in [unary, streamed, transaction] {
        assert!(error.to_string().contains(COUNTS), "{error}");
    }
}
