//! Options for acknowledging, nacking, snoozing or rejecting received messages.

use std::time::Duration;

use clap::Args;
use dwell_client::{Delivery, Error};

use crate::time::parse_duration;

/// The "Exit status" help text for `dwell consume`.
pub const EXIT_STATUS: &str = "\
Exit status:
  1  A printed message could not be acknowledged, requeued or rejected, and may be redelivered";

/// Options that control whether received messages are acknowledged (the default), nacked, snoozed or rejected.
#[derive(Debug, Clone, Args)]
pub struct SettleArguments {
    /// Do not acknowledge messages
    ///
    /// The messages are requeued on exit. With --wait, they stay leased until their leases expire.
    #[arg(long, conflicts_with_all = ["nack", "reject", "error"])]
    pub no_ack: bool,
    /// Requeue messages to be retried after DELAY (or after the queue's backoff, if DELAY is omitted)
    #[arg(long, value_name = "DELAY", num_args = 0..=1, require_equals = true, value_parser = parse_duration)]
    #[arg(group = "failure")]
    nack: Option<Option<Duration>>,
    /// Postpone messages by DELAY without using a delivery attempt
    #[arg(long, value_name = "DELAY", value_parser = parse_duration)]
    #[arg(conflicts_with_all = ["no_ack", "nack", "reject", "error"])]
    snooze: Option<Duration>,
    /// Reject messages, so that they become failed jobs without further attempts
    #[arg(long, group = "failure")]
    reject: bool,
    /// Error to record for --nack or --reject, shown by `dwell get` (truncated to 1,024 bytes)
    #[arg(long, value_name = "TEXT", requires = "failure")]
    error: Option<String>,
}

impl SettleArguments {
    /// Acknowledges, nacks, snoozes or rejects a delivery as the options specify. Does nothing with `--no-ack`.
    pub async fn settle(&self, delivery: &Delivery) -> Result<(), Error> {
        if let Some(delay) = self.snooze {
            return delivery.snooze(delay).await;
        }
        let error = self.error.as_deref().unwrap_or_default();
        match self.nack {
            _ if self.no_ack => Ok(()),
            _ if self.reject => delivery.reject_with_error(error).await,
            Some(delay) => delivery.nack_with_error(delay, error).await,
            None => delivery.ack().await,
        }
    }
}
