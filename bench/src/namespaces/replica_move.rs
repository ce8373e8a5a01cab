//! Measures the impact of draining the node that hosts a namespace's leader. The namespace is under load and has a
//! backlog of scheduled messages.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_load::{Due, LoadReport, Produce, Until};

use super::fixture::{Fixture, Leaders, QUEUE, make, until};
use super::table::Measurements;
use crate::workloads::{BODIES, WINDOW};

const HOUR_MS: u64 = 3_600_000;
const PENDING: Due = Due::After { ms_min: 6 * HOUR_MS, ms_max: 30 * HOUR_MS };
const STEADY: Due = Due::After { ms_min: 500, ms_max: 1500 };
/// How long the load runs before and after the replica move. This margin ensures that messages become due throughout
/// the move.
const MARGIN: Duration = Duration::from_millis(1500);

/// Measures the maximum publish confirmation latency and how late messages are delivered, first in a steady state and
/// then while a replica moves to another node.
pub async fn measure(dwell: &Path, pending: u64, rate: f64, seconds: f64) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, 4, Leaders::Balanced).await?;
    fixture.create(1).await?;
    let namespace = &fixture.namespaces[0];
    let (producers, in_flight) = WINDOW;
    let produce =
        |until, rate, due| Produce { producers, in_flight, body_bytes: BODIES[0], until, rate, due: Some(due) };
    make(fixture.load(namespace, QUEUE, produce(Until::Messages(pending), None, PENDING), false).await?).await?;
    let steady = |until| fixture.load(namespace, QUEUE, produce(until, Some(rate), STEADY), true);
    let calm = longest(&make(steady(Until::Seconds(seconds)).await?).await?)?;

    let leader = namespace.leader_status().await?.node_id;
    let load = steady(Until::Messages(u64::MAX)).await?;
    let run = load.run();
    let drain = async {
        tokio::time::sleep(MARGIN).await;
        let began = Instant::now();
        fixture.client.drain_node(leader).await?;
        let is_moved = async || {
            let now = fixture.client.describe_namespace(namespace.namespace()).await?;
            Ok(now.r#move.is_none() && !now.node_ids.contains(&leader))
        };
        until("the namespace is moved", is_moved).await?;
        let took = began.elapsed();
        tokio::time::sleep(MARGIN).await;
        run.stop();
        Ok(took)
    };
    let (report, took) = tokio::try_join!(make(load), drain)?;
    let moved = longest(&report)?;
    let scheduled = namespace.queue_counts(QUEUE).await?.scheduled;
    anyhow::ensure!(scheduled == pending, "expected {pending} pending messages after the move, got {scheduled}");
    Ok(vec![
        ("the move takes, s", took.as_secs_f64()),
        ("longest confirm, ms", moved.0),
        ("greatest lateness, ms", moved.1),
        ("without a move: longest confirm, ms", calm.0),
        ("without a move: greatest lateness, ms", calm.1),
    ])
}

/// Returns the maximum publish confirm latency and the maximum delivery lateness, in milliseconds.
fn longest(report: &LoadReport) -> anyhow::Result<(f64, f64)> {
    let (confirms, lateness) =
        report.confirm_latency.zip(report.release_lateness).context("no messages were received")?;
    Ok((confirms.max_ms, lateness.max_ms))
}
