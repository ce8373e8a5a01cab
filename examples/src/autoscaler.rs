//! Scales workers ahead of demand, using the queue's forecast of messages that are due soon.

use std::time::Duration;

use anyhow::ensure;
use dwell_client::{Client, Filter, Forecast, PublishMessage, QueueSettings, Selection};

const QUEUE: &str = "example-renderings";
/// How far ahead the autoscaler plans. Must be longer than the time needed to start a worker.
const AHEAD: Duration = Duration::from_secs(60);
const LATER: Duration = Duration::from_secs(3600);
/// The number of tasks that one worker completes within `AHEAD`.
const TASKS_PER_WORKER: u64 = 10;

/// A scaling decision and its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// The number of tasks that are ready, leased, or due within `AHEAD`.
    pub soon: u64,
    /// The number of tasks due within `LATER`.
    pub later: u64,
    /// The desired number of workers.
    pub workers: u64,
}

/// Computes the worker count three times: with an empty queue, after scheduling tasks, and after recalling some of
/// them.
pub async fn run(server: &str) -> anyhow::Result<Vec<Decision>> {
    let client = Client::connect([server])?;
    // Clean up after any previous run.
    let _ = client.delete_queue(QUEUE, false, false).await;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let mut decisions = vec![decide(&client).await?];

    // Schedule 120 tasks to run in 30 seconds and 500 to run in 30 minutes.
    plan(&client, 120, Duration::from_secs(30), "burst").await?;
    plan(&client, 500, Duration::from_secs(1800), "night").await?;
    decisions.push(decide(&client).await?);

    let selection = Selection::matching(QUEUE, Filter::new().header("plan", "burst"));
    let recalled = client.recall_matching(selection).await?.finish().await?;
    println!("burst cancelled: {} tasks recalled", recalled.mutated);
    decisions.push(decide(&client).await?);

    ensure!(
        decisions
            == [
                Decision { soon: 0, later: 0, workers: 1 },
                Decision { soon: 120, later: 620, workers: 12 },
                Decision { soon: 0, later: 500, workers: 1 },
            ],
        "unexpected decisions: {decisions:?}"
    );
    client.delete_queue(QUEUE, false, false).await?;
    Ok(decisions)
}

/// Computes the worker count from the queue's forecast. The cost of a forecast does not depend on the queue's size.
async fn decide(client: &Client) -> anyhow::Result<Decision> {
    let forecast = client.forecast(QUEUE, &[AHEAD, LATER]).await?;
    let due = |horizon: usize| forecast.due.get(horizon).map_or(0, |due| due.messages);
    let soon = waiting(&forecast) + due(0);
    // Always keep at least one worker.
    let workers = soon.div_ceil(TASKS_PER_WORKER).max(1);
    println!("{soon} tasks within {AHEAD:?}, {} within {LATER:?}: {workers} workers", due(1));
    Ok(Decision { soon, later: due(1), workers })
}

fn waiting(forecast: &Forecast) -> u64 {
    forecast.counts.map_or(0, |counts| counts.ready + counts.leased)
}

async fn plan(client: &Client, tasks: usize, delay: Duration, plan: &str) -> anyhow::Result<()> {
    let task = |number| PublishMessage::new(QUEUE, format!("{plan} {number}")).header("plan", plan).delay(delay);
    client.publish((0..tasks).map(task).collect()).await?;
    println!("scheduled {tasks} tasks to run in {delay:?}");
    Ok(())
}
