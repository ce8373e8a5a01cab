//! `dwell receive`: receives one batch of messages.

use std::time::Duration;

use clap::Args;
use futures::future::join_all;

use super::consume::print;
use crate::arguments::GlobalArguments;
use crate::arguments::settle::SettleArguments;
use crate::output::{self, OutputFormat};
use crate::time::parse_duration;

#[derive(Debug, Args)]
pub struct ReceiveArguments {
    /// Queue to receive from
    queue: String,
    /// Maximum number of messages to receive (1 to 1000)
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    messages_max: u32,
    /// Maximum time to wait for the first message (up to 60s)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0", hide_default_value = true)]
    wait: Duration,
    #[command(flatten)]
    settle: SettleArguments,
}

pub async fn run(global: &GlobalArguments, arguments: ReceiveArguments) -> anyhow::Result<()> {
    let deliveries = global.client()?.receive(&arguments.queue, arguments.messages_max, arguments.wait).await?;
    if deliveries.is_empty() && global.output == OutputFormat::Table {
        return output::line("no messages are ready");
    }
    deliveries.iter().try_for_each(|delivery| print(global.output, delivery))?;
    let settling = deliveries.iter().map(|delivery| arguments.settle.settle(delivery));
    join_all(settling).await.into_iter().collect::<Result<(), _>>()?;
    Ok(())
}
