//! Tests in which the leader is killed while delayed messages are being published and consumed.

use std::time::Duration;

use dwell_e2e::scenario::LeaderKill;
use dwell_test_support::environment::TestCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_messages_survive_a_leader_crash() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let job = LeaderKill {
        messages: 6_000,
        producers: 4,
        consumers: 4,
        publish_for: Duration::from_secs(9),
        delay_ms_max: 10_000,
        kill_after: Duration::from_secs(3),
        restart_after: Duration::from_secs(6),
    };
    let verdict = job.run(&cluster, |event| println!("{event:?}")).await.unwrap();
    println!("{verdict}");

    assert_eq!(verdict.violations, [], "messages were lost, delivered early or unexpectedly redelivered");
    assert_eq!(verdict.confirmed, 6_000);
}
