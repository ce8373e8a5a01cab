//! What becomes of messages that were printed.

use std::time::Duration;

use clap::Args;
use dwell_client::{Delivery, Error};

use crate::times::parse_duration;

/// For the help.
pub const EXIT_STATUS: &str = "Exit status: 1 if a message that was printed could not be settled, and may come again.";

/// Without any of these, messages are acknowledged.
#[derive(Debug, Clone, Args)]
pub struct SettleArguments {
    /// Settle nothing: `consume` gives the messages back when it ends, those of `receive` stay leased until their leases end
    #[arg(long, conflicts_with_all = ["nack", "reject", "reason"])]
    pub no_ack: bool,
    /// Return the messages, to be tried again: after so long, or by the queue's backoff
    #[arg(long, value_name = "DELAY", num_args = 0..=1, require_equals = true, value_parser = parse_duration)]
    #[arg(group = "failure")]
    nack: Option<Option<Duration>>,
    /// Give the messages up: they go to the queue's dead letters
    #[arg(long, group = "failure")]
    reject: bool,
    /// Why, for whoever looks at the dead letters, of what is rejected or had its last try: at most 255 bytes
    #[arg(long, value_name = "TEXT", requires = "failure")]
    reason: Option<String>,
}

impl SettleArguments {
    /// Settles one delivery, unless it is to stay leased.
    pub async fn settle(&self, delivery: &Delivery) -> Result<(), Error> {
        let reason = self.reason.as_deref().unwrap_or_default();
        match self.nack {
            _ if self.no_ack => Ok(()),
            _ if self.reject => delivery.reject_because(reason).await,
            Some(delay) => delivery.nack_because(delay, reason).await,
            None => delivery.ack().await,
        }
    }
}
