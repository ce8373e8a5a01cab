//! Measures how open consoles affect the throughput of a three-node cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use dwell_client::{Client, PublishMessage, QueueSettings, ScheduleDefinition};
use dwell_load::{Produce, Until};
use futures::future::try_join_all;

use super::api_client::ApiClient;
use super::backlog::{Backlog, queue_name};
use crate::namespaces::fixture::{Fixture, Leaders, QUEUE, make};
use crate::namespaces::table::{Measurements, compare, most};
use crate::workloads::{BODY, WINDOW};

/// The interval at which a console refreshes. It is also the length of a measurement, so each console refreshes once.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The number of refreshes per request for the schedules and the cluster status.
const REFRESHES_PER_STATUS: u32 = 6;
const IDLE_ROUNDS: u32 = 3;
const BACKLOG: Backlog = Backlog { queues: 20, messages: 100_000 };

/// Compares the throughput without consoles and with `count` consoles, which are spread over the nodes.
pub async fn by_consoles(dwell: &Path, count: u32, rounds: u32) -> anyhow::Result<String> {
    let fixture = Fixture::start(dwell, 3, Leaders::Chosen).await?;
    populate(&fixture.client).await?;
    let consoles: Vec<_> = fixture.cluster.nodes().iter().cycle().take(count as usize).map(ApiClient::new).collect();
    // Warm up the cluster and open the consoles' connections.
    measure(&fixture, &consoles).await?;
    let label = format!("{count} consoles");
    let cases = [("no consoles", 0), (label.as_str(), consoles.len())];
    // Throughput varies more between rounds than the consoles change it. Their CPU time on an idle cluster does not.
    let idle =
        compare("idle: 3 nodes", &cases, IDLE_ROUNDS, async |open| measure_idle(&fixture, &consoles[..open]).await);
    let idle = idle.await?;
    let loaded =
        compare("throughput: 3 nodes", &cases, rounds, async |open| measure(&fixture, &consoles[..open]).await);
    Ok(format!("{idle}\n{}", loaded.await?))
}

async fn populate(client: &Client) -> anyhow::Result<()> {
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    BACKLOG.create(client).await?;
    for queue in (0..BACKLOG.queues).map(queue_name) {
        let message = PublishMessage::new(queue.as_str(), "x");
        let hourly = ScheduleDefinition::cron("0 * * * *").time_zone("Europe/Berlin").message(message);
        client.declare_schedule(queue, hourly).await?;
    }
    Ok(())
}

async fn measure(fixture: &Fixture, consoles: &[ApiClient]) -> anyhow::Result<Measurements> {
    let (producers, in_flight) = WINDOW;
    let until = Until::Seconds(REFRESH_INTERVAL.as_secs_f64());
    let produce = Produce { producers, in_flight, body_bytes: BODY, until, rate: None, due: None };
    let load = fixture.load(&fixture.client, QUEUE, produce, true).await?;
    let (report, slowest_ms) = tokio::try_join!(make(load), refresh_all(consoles))?;
    Ok(vec![("messages/s", report.received as f64 / report.total_seconds), ("slowest refresh, ms", slowest_ms)])
}

async fn measure_idle(fixture: &Fixture, consoles: &[ApiClient]) -> anyhow::Result<Measurements> {
    let cpu_seconds = || anyhow::Ok(fixture.usage()?.iter().map(|node| node.cpu_seconds).sum::<f64>());
    let before = cpu_seconds()?;
    let started = Instant::now();
    let (slowest_ms, ()) = tokio::join!(refresh_all(consoles), tokio::time::sleep(REFRESH_INTERVAL));
    let percent = 100.0 * (cpu_seconds()? - before) / started.elapsed().as_secs_f64();
    Ok(vec![("server CPU, % of a core", percent), ("slowest refresh, ms", slowest_ms?)])
}

/// Refreshes each console once, at staggered times. Returns the longest duration in milliseconds.
async fn refresh_all(consoles: &[ApiClient]) -> anyhow::Result<f64> {
    let refreshes = (0_u32..).zip(consoles).map(|(number, api)| {
        let delay = REFRESH_INTERVAL * number / consoles.len() as u32;
        refresh(api, delay, number.is_multiple_of(REFRESHES_PER_STATUS))
    });
    Ok(most(try_join_all(refreshes).await?))
}

/// Sends the requests of one refresh of the home page after `delay`, and returns their duration in milliseconds.
async fn refresh(api: &ApiClient, delay: Duration, with_status: bool) -> anyhow::Result<f64> {
    tokio::time::sleep(delay).await;
    let started = Instant::now();
    api.timeline("1d").await?;
    if with_status {
        api.get("/schedules").await?;
        api.get("/cluster").await?;
    }
    Ok(started.elapsed().as_secs_f64() * 1000.0)
}
