//! Sets up, runs and tears down a load test.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::task::JoinSet;

use crate::consumer;
use crate::driver::Driver;
use crate::due_time::now_us;
use crate::measurements::Latencies;
use crate::producer;
use crate::report::LoadReport;
use crate::spec::{Consume, LoadSpec, Until};
use crate::state::Run;

/// The polling interval for checking whether the load test has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A load test that is set up and ready to run.
pub struct Prepared {
    run: Arc<Run>,
    /// The future that runs the load test. The test starts when the future is first polled.
    execution: BoxFuture<'static, anyhow::Result<Finished>>,
}

/// A run that has finished publishing and receiving, but whose consumers are still open.
pub struct Finished {
    run: Arc<Run>,
    publishing: Duration,
    total: Duration,
    confirms: Latencies,
    consumers: JoinSet<anyhow::Result<Latencies>>,
}

/// Opens the producers and consumers for a run. The queues must already exist.
pub async fn prepare<D: Driver>(driver: D, spec: LoadSpec) -> anyhow::Result<Prepared> {
    let run = Arc::new(Run::new(spec));
    let mut producers = Vec::new();
    let mut consumers = JoinSet::new();
    // A consume-only run opens its consumers later, so that no messages are delivered before the measurement starts.
    if let Some(produce) = &run.spec.produce {
        for _ in 0..produce.producers {
            producers.push(driver.producer().await?);
        }
        open_consumers(&driver, &run, &mut consumers).await?;
    }
    let execution = Box::pin(execute(run.clone(), driver, producers, consumers));
    Ok(Prepared { run, execution })
}

/// Opens the requested number of consumers, but at least one per queue.
async fn open_consumers<D: Driver>(
    driver: &D,
    run: &Arc<Run>,
    consumers: &mut JoinSet<anyhow::Result<Latencies>>,
) -> anyhow::Result<()> {
    let Some(consume) = &run.spec.consume else { return Ok(()) };
    let queues = &run.spec.queues;
    for number in 0..consume.consumers.max(u32::try_from(queues.len())?) {
        let consumer = driver.consumer(&queues[number as usize % queues.len()], number, consume.credit).await?;
        consumers.spawn(consumer::run(run.clone(), consumer));
    }
    Ok(())
}

async fn execute<D: Driver>(
    run: Arc<Run>,
    driver: D,
    producers: Vec<D::Producer>,
    mut consumers: JoinSet<anyhow::Result<Latencies>>,
) -> anyhow::Result<Finished> {
    let began = Instant::now();
    if run.spec.produce.is_none() {
        open_consumers(&driver, &run, &mut consumers).await?;
    }
    let stop = tokio::spawn(stop_in_time(run.clone()));
    let published = publish_all::<D>(&run, producers, &mut consumers).await;
    let publishing = began.elapsed();
    stop.abort();
    let confirms = published?;
    if let Some(consume) = &run.spec.consume {
        drain(&run, consume, &mut consumers).await?;
    }
    let total = began.elapsed();
    Ok(Finished { run, publishing, total, confirms, consumers })
}

impl Prepared {
    /// Returns a handle for monitoring and stopping the run.
    pub fn run(&self) -> Arc<Run> {
        self.run.clone()
    }

    /// Runs the load test to completion.
    pub async fn execute(self) -> anyhow::Result<Finished> {
        self.execution.await
    }
}

impl Finished {
    /// Closes the consumers and returns the report.
    pub async fn close(mut self) -> anyhow::Result<LoadReport> {
        self.run.drained.cancel();
        let mut receipts = Latencies::new()?;
        while let Some(latencies) = self.consumers.join_next().await {
            receipts.add(&latencies??)?;
        }
        Ok(LoadReport::new(&self.run, self.publishing, self.total, &self.confirms, &receipts))
    }
}

async fn stop_in_time(run: Arc<Run>) {
    if let Some(Until::Seconds(seconds)) = run.spec.produce.as_ref().map(|produce| produce.until) {
        tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        run.stop();
    }
}

async fn publish_all<D: Driver>(
    run: &Arc<Run>,
    producers: Vec<D::Producer>,
    consumers: &mut JoinSet<anyhow::Result<Latencies>>,
) -> anyhow::Result<Latencies> {
    let began_us = now_us();
    let mut producing = JoinSet::new();
    for (number, producer) in (0..).zip(producers) {
        producing.spawn(producer::run(run.clone(), number, producer, began_us));
    }
    let mut latencies = Latencies::new()?;
    loop {
        tokio::select! {
            produced = producing.join_next() => match produced {
                Some(produced) => latencies.add(&produced??)?,
                None => return Ok(latencies),
            },
            Some(ended) = consumers.join_next() => {
                ended??;
                anyhow::bail!("a consumer stopped before the producers finished");
            }
        }
    }
}

/// Waits until every confirmed message has been received. Once all messages are due, gives up if the drain timeout
/// passes without a delivery.
async fn drain(run: &Run, consume: &Consume, consumers: &mut JoinSet<anyhow::Result<Latencies>>) -> anyhow::Result<()> {
    let max_wait = Duration::from_secs_f64(consume.drain_timeout_seconds);
    // Measure idle time by counting polls instead of reading the clock. If the load generator stalls, its consumers
    // stall too, and that time must not count toward the timeout.
    let mut received = run.ledger.received();
    let mut idle = Duration::ZERO;
    while run.ledger.outstanding() > 0 {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            Some(ended) = consumers.join_next() => {
                ended??;
                anyhow::bail!("a consumer stopped before all messages were received");
            }
        }
        let all_is_due = now_us() >= run.last_due_us.load(Ordering::Relaxed);
        if received != run.ledger.received() || !all_is_due {
            received = run.ledger.received();
            idle = Duration::ZERO;
        }
        idle += POLL_INTERVAL;
        if idle > max_wait {
            break;
        }
    }
    Ok(())
}
