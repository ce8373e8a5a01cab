//! Measures the server CPU time that a burst of due messages costs, and its effect on another queue.

use std::time::Duration;

use dwell_client::{Client, ClientOptions};
use dwell_load::{DELAYED_EXCHANGE, Driver, DwellDriver, LoadSpec, Percentiles, Prepared, Produce, PublishMode, Until};
use tokio::time::{Instant, sleep_until};

use crate::assignment::{Assignment, Kind};
use crate::drivers::nats::NatsDriver;
use crate::quiet::wait_until_idle;
use crate::results::Outcome;
use crate::systems::Cluster;
use crate::workloads::measure::{LoadEnded, Measurement, latency, measure_with};

/// The publish rate on a second queue, used to measure how a burst of due messages affects other queues.
const BYSTANDER_PER_SECOND: f64 = 500.0;
/// The time between the first publish on the second queue and the burst, in which the producers connect.
const BYSTANDER_LEAD: Duration = Duration::from_millis(100);
/// The time between the check of the holding queue and the burst.
const HELD_CHECK_LEAD: Duration = Duration::from_secs(1);
/// The longest wait for a cluster to become idle.
const IDLE_TIMEOUT_SECONDS: u64 = 60;

/// Runs a load whose first message is due after `first_due`. Also returns the metrics that only bursts have.
pub(super) async fn measure(
    cluster: &Cluster,
    burst: &Assignment,
    first_due: Duration,
) -> anyhow::Result<(Measurement, Outcome)> {
    let bystander = prepare_bystander(burst).await?;
    let observe = |ended| async move {
        let due = Instant::now() + first_due;
        if burst.mode == PublishMode::DelayedExchange {
            sleep_until(due - HELD_CHECK_LEAD).await;
            check_held(cluster).await?;
        }
        sleep_until(due - BYSTANDER_LEAD).await;
        // Sample early, because reading `/proc` takes time and would delay the second queue's confirms.
        let before = cluster.usage()?;
        anyhow::Ok((due, before, confirm_latency(bystander, ended).await?))
    };
    let (measured, (due, before, confirms)) = measure_with(cluster, burst, observe).await?;
    let mut outcome = Outcome::default();
    latency(&mut outcome, "other_queue_confirm", confirms);
    if let Some(idle) = wait_until_idle(IDLE_TIMEOUT_SECONDS, || cluster.usages()).await? {
        let cpu_seconds = cluster.usage()?.cpu_seconds - before.cpu_seconds;
        outcome.set("burst_server_cpu_us_per_message", cpu_seconds * 1e6 / measured.report.received.max(1) as f64);
        outcome.set("idle_after_s", (idle - due).as_secs_f64());
    } else {
        eprintln!("the servers are still busy after {IDLE_TIMEOUT_SECONDS} s; omitting the burst's CPU time");
    }
    Ok((measured, outcome))
}

/// Prepares a load that publishes to an unrelated queue until it is stopped.
async fn prepare_bystander(burst: &Assignment) -> anyhow::Result<Prepared> {
    let until = Until::Messages(u64::MAX);
    let rate = Some(BYSTANDER_PER_SECOND);
    let produce = burst.spec.produce.clone().map(|produce| Produce { until, rate, due: None, ..produce });
    let spec = LoadSpec { run: rand::random(), queues: vec!["bystander".to_owned()], produce, consume: None };
    let bystander = Assignment { spec, ..burst.clone() };
    match burst.system {
        Kind::Nats => prepare(NatsDriver::connect(&bystander).await?, bystander.spec).await,
        _ => prepare(DwellDriver::new(bystander.addresses, ClientOptions::default())?, bystander.spec).await,
    }
}

async fn prepare(driver: impl Driver, spec: LoadSpec) -> anyhow::Result<Prepared> {
    driver.declare(&spec.queues).await?;
    dwell_load::prepare(driver, spec).await
}

/// Runs `bystander` until the burst has been delivered, and returns its confirm latency.
async fn confirm_latency(bystander: Prepared, ended: LoadEnded) -> anyhow::Result<Option<Percentiles>> {
    let run = bystander.run();
    let stop = async {
        ended.await?;
        run.stop();
        anyhow::Ok(())
    };
    let (finished, ()) = futures::try_join!(bystander.execute(), stop)?;
    let report = finished.close().await?;
    anyhow::ensure!(report.failed == 0, "{} publishes to the other queue failed", report.failed);
    Ok(report.confirm_latency)
}

/// Checks that messages wait in the delayed exchange instead of being routed when they are published.
async fn check_held(cluster: &Cluster) -> anyhow::Result<()> {
    let counts = Client::connect(cluster.addresses())?.queue_counts(format!("{DELAYED_EXCHANGE}@delayed")).await?;
    anyhow::ensure!(counts.scheduled > 0, "the delayed exchange holds no messages");
    Ok(())
}
