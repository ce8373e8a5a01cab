//! Runs the example that is named on the command line.

use dwell_examples::{autoscaler, moved_reminder, nightly_job, order_timeout, retry_ladder, traced_reminder};

const USAGE: &str = "usage: dwell-examples EXAMPLE [HOST:PORT]
EXAMPLE is autoscaler, moved_reminder, nightly_job, order_timeout, retry_ladder or traced_reminder";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let example = arguments.next().unwrap_or_default();
    let server = arguments.next().unwrap_or_else(|| "http://127.0.0.1:7600".into());
    match example.as_str() {
        "autoscaler" => autoscaler::run(&server).await.map(drop),
        "moved_reminder" => moved_reminder::run(&server).await.map(drop),
        "nightly_job" => nightly_job::run(&server).await.map(drop),
        "order_timeout" => order_timeout::run(&server).await.map(drop),
        "retry_ladder" => retry_ladder::run(&server).await.map(drop),
        "traced_reminder" => traced_reminder::run(&server).await.map(drop),
        _ => anyhow::bail!(USAGE),
    }
}
