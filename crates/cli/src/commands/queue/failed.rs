//! Command-line options for a queue's failed messages.

use std::time::Duration;

use clap::{Args, ValueEnum};
use dwell_client::FailedSettings;

use crate::arguments::parse_bytes;
use crate::time::parse_duration;

#[derive(Debug, Default, Args)]
pub struct FailedArguments {
    /// Handling of failed jobs, which were rejected or ran out of attempts, without a dead-letter queue [default: keep]
    #[arg(long, value_enum, value_name = "ACTION")]
    failed: Option<Action>,
    /// Maximum age of failed jobs (1s to 3650d; 0 restores the default) [server default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    failed_retention: Option<Duration>,
    /// Maximum total size of failed jobs (at least 4KiB; 0 restores the default) [server default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    failed_bytes_max: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Action {
    /// Keep them in the queue for `dwell retry`
    Keep,
    /// Drop them, which is the default for queues declared over AMQP
    Discard,
}

impl FailedArguments {
    /// Returns `true` if at least one option was specified.
    pub fn are_given(&self) -> bool {
        self.failed.is_some() || self.failed_retention.is_some() || self.failed_bytes_max.is_some()
    }

    /// Combines the options with the current settings. Returns `None` if no option was specified.
    pub fn merge(&self, current: FailedSettings) -> Option<FailedSettings> {
        let retention_ms = self.failed_retention.map(|it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX));
        self.are_given().then_some(FailedSettings {
            discard: self.failed.map_or(current.discard, |action| action == Action::Discard),
            retention_ms: retention_ms.unwrap_or(current.retention_ms),
            bytes_max: self.failed_bytes_max.unwrap_or(current.bytes_max),
        })
    }
}
