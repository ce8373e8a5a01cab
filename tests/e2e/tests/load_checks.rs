//! Tests that the load which other tests rely on notices a broken guarantee.

use std::time::Duration;

use dwell_checker::checkers::Invariant;
use dwell_checker::load::Load;
use dwell_client::{BrowseOptions, MessageState, NewTime, Target};
use dwell_test_support::environment::{TestCluster, until};
use futures::TryStreamExt as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_reports_a_lost_and_an_early_message() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let load = Load { messages: 2, delay_ms_max: YEAR_MS, ..Load::default() };
    let running = load.start(&client).await.unwrap();
    until("both messages are stored", async || client.queue_counts(load.queue).await.unwrap().scheduled == 2).await;

    // The history does not contain these calls, so their effects look like the broker's mistakes.
    let scheduled = client.browse(load.queue, MessageState::Scheduled, BrowseOptions::default());
    let handles: Vec<_> = scheduled.map_ok(|stored| stored.handle.unwrap()).try_collect().await.unwrap();
    client.recall(Target::handle(&handles[0])).await.unwrap();
    client.reschedule(Target::handle(&handles[1]), NewTime::delay(Duration::ZERO)).await.unwrap();

    let report = running.finish().await.unwrap_err().to_string();
    for invariant in [Invariant::Loss, Invariant::Early] {
        assert!(report.contains(invariant.promise()), "{report}");
    }
}
