//! Command-line options for a queue's message history.

use std::time::Duration;

use anyhow::bail;
use clap::{Args, ValueEnum};
use dwell_client::HistorySettings;

use crate::arguments::parse_bytes;
use crate::time::parse_duration;

#[derive(Debug, Default, Args)]
pub struct HistoryArguments {
    /// Messages whose history is recorded for `dwell get` [default: with-id]
    #[arg(long = "history", value_enum, value_name = "MESSAGES")]
    scope: Option<Scope>,
    /// Maximum age of history events (1s to 3650d; 0 restores the default) [server default: 7d]
    #[arg(long = "history-retention", value_name = "DURATION", value_parser = parse_duration)]
    retention: Option<Duration>,
    /// Maximum size of the history (4KiB to 1GiB; 0 restores the default) [server default: 16MiB]
    #[arg(long = "history-bytes-max", value_name = "SIZE", value_parser = parse_bytes)]
    size: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scope {
    /// Record messages that have an ID, and others from their first failure
    WithId,
    /// Record all messages
    All,
    /// Disable the history
    None,
}

impl HistoryArguments {
    /// Returns `true` if the result of [`Self::merge`] depends on the current settings.
    pub fn is_partial(&self) -> bool {
        let complete_or_omitted = matches!(
            (self.scope, self.retention, self.size),
            (None, None, None) | (Some(Scope::None), _, _) | (Some(_), Some(_), Some(_))
        );
        !complete_or_omitted
    }

    /// Combines the options with the current settings. Returns `None` if no option was specified.
    pub fn merge(&self, current: HistorySettings) -> anyhow::Result<Option<HistorySettings>> {
        let has_limits = self.retention.is_some() || self.size.is_some();
        let mut history = match self.scope {
            None if !has_limits => return Ok(None),
            None => current,
            Some(Scope::None) => HistorySettings { disabled: true, ..HistorySettings::default() },
            Some(scope) => HistorySettings { disabled: false, all_messages: scope == Scope::All, ..current },
        };
        if history.disabled && has_limits {
            bail!("--history-retention and --history-bytes-max need an enabled history; pass --history with-id or all");
        }
        if let Some(retention) = self.retention {
            history.retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        }
        history.bytes_max = self.size.unwrap_or(history.bytes_max);
        Ok(Some(history))
    }
}
