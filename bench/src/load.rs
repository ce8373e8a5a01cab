//! The load generator. It uses the same messages, in-flight limits and acknowledgement pattern for every broker.
//!
//! It runs as a child process so that client CPU time can be measured separately. The two processes exchange lines of
//! JSON: the parent sends the assignment, the child replies `ready`, the parent sends any line to start the load, and
//! the child sends `measured` followed by the report.

pub mod timeline;

use std::io::{BufRead as _, Write as _};

use anyhow::Context as _;
use dwell_client::ClientOptions;
use dwell_load::{Driver, DwellDriver, LoadReport};
use serde::{Deserialize, Serialize};

use self::timeline::{Sample, Timeline};
use crate::assignment::{Assignment, Kind};
use crate::drivers::amqp::AmqpDriver;
use crate::drivers::amqp1::Amqp1Driver;
use crate::drivers::nats::NatsDriver;
use crate::usage;

/// A message from the load generator to its parent, sent as one line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The queues are declared and the consumers are attached, but publishing has not started.
    Ready,
    /// All messages have been published and received. Measurement ends here.
    Measured(LoadTrace),
    /// The final report. Boxed because it is much larger than the other variants.
    Report(Box<LoadReport>),
}

/// Measurements that supplement the `LoadReport`: client CPU time and progress over time.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoadTrace {
    /// The CPU time used by the load generator.
    pub client_cpu_seconds: f64,
    /// Progress samples taken during the load test.
    pub timeline: Vec<Sample>,
}

/// Reads an assignment from standard input, runs the load, and writes events to standard output.
pub async fn serve() -> anyhow::Result<()> {
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    let assignment: Assignment = serde_json::from_str(&line).context("invalid load description")?;
    match assignment.system {
        Kind::Dwell => {
            let driver = DwellDriver::new(assignment.addresses.clone(), ClientOptions::default())?;
            make(driver.publish_mode(assignment.mode), assignment).await
        }
        Kind::DwellAmqp | Kind::RabbitMq => make(AmqpDriver::connect(&assignment).await?, assignment).await,
        Kind::DwellAmqp1 | Kind::RabbitMqAmqp1 => make(Amqp1Driver::connect(&assignment).await?, assignment).await,
        Kind::Nats => make(NatsDriver::connect(&assignment).await?, assignment).await,
    }
}

async fn make<D: Driver>(driver: D, assignment: Assignment) -> anyhow::Result<()> {
    if assignment.declare {
        driver.declare(&assignment.spec.queues).await?;
    }
    let prepared = dwell_load::prepare(driver, assignment.spec).await?;
    send_line(&Event::Ready)?;
    let mut line = String::new();
    // End of input means that the parent has exited.
    anyhow::ensure!(
        std::io::stdin().lock().read_line(&mut line)? > 0,
        "the parent process exited before starting the load"
    );
    let cpu_seconds_before = usage::own_cpu_seconds()?;
    let timeline = Timeline::start(prepared.run());
    let made = prepared.execute().await?;
    let client_cpu_seconds = usage::own_cpu_seconds()? - cpu_seconds_before;
    send_line(&Event::Measured(LoadTrace { client_cpu_seconds, timeline: timeline.finish() }))?;
    send_line(&Event::Report(Box::new(made.close().await?)))
}

fn send_line(event: &Event) -> anyhow::Result<()> {
    let mut line = serde_json::to_string(event)?;
    line.push('\n');
    let mut output = std::io::stdout().lock();
    output.write_all(line.as_bytes())?;
    Ok(output.flush()?)
}
