//! Command-line options for queue settings.

use std::time::Duration;

use clap::{Args, ValueEnum};
use dwell_client::{Backoff, DeclaredQueueSettings, QueueSettings};

use super::failed::FailedArguments;
use super::history::HistoryArguments;
use super::limits::LimitArguments;
use super::push::PushArguments;
use super::scalars::ScalarArguments;
use super::sections;
use crate::arguments::SetIfSome as _;
use crate::time::parse_duration;

/// Queue settings. If a setting is omitted, `queue declare` uses the default and `queue update` leaves the setting
/// unchanged.
#[derive(Debug, Default, Args)]
#[command(mut_args = sections::arrange)]
pub struct SettingsArguments {
    // The sections of the help appear in the order of their first flags.
    /// Keep failed jobs in this queue instead of their own; it also receives expired messages
    #[arg(long, value_name = "QUEUE", conflicts_with_all = ["dead_letter_exchange", "dead_letter_routing_key"])]
    dead_letter_queue: Option<String>,
    /// Remove the dead-letter queue or exchange
    #[arg(long, conflicts_with_all = ["dead_letter_queue", "dead_letter_exchange", "dead_letter_routing_key"])]
    no_dead_letter: bool,
    /// Backoff strategy for retries [default: none]
    #[arg(long, value_enum)]
    #[arg(requires_ifs = [("fixed", "backoff_base"), ("linear", "backoff_base"), ("exponential", "backoff_base")])]
    backoff: Option<BackoffArgument>,
    /// Delay before the first retry
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "backoff")]
    backoff_base: Option<Duration>,
    /// Maximum delay between retries [default: 0, unlimited]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "backoff")]
    backoff_cap: Option<Duration>,
    /// Shorten each retry delay by a random amount, up to this percentage (0 to 100)
    #[arg(long, value_name = "PERCENT", requires = "backoff")]
    backoff_jitter_percent: Option<u32>,
    #[command(flatten)]
    failed: FailedArguments,
    #[command(flatten)]
    limits: LimitArguments,
    #[command(flatten)]
    history: HistoryArguments,
    #[command(flatten)]
    pub push: PushArguments,
    #[command(flatten)]
    scalars: ScalarArguments,
    /// Exchange to send dead letters to, instead of --dead-letter-queue
    #[arg(long, value_name = "EXCHANGE")]
    dead_letter_exchange: Option<String>,
    /// Routing key for --dead-letter-exchange [default: the message's own]
    #[arg(long, value_name = "KEY", requires = "dead_letter_exchange")]
    dead_letter_routing_key: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BackoffArgument {
    /// Retry immediately; SDK workers wait 1s instead, doubling up to 1m
    None,
    /// Wait for the base delay before every retry
    Fixed,
    /// Increase the delay linearly, adding --backoff-base for each retry
    Linear,
    /// Double the delay with each retry
    Exponential,
}

impl SettingsArguments {
    /// Returns `true` if only part of a compound setting was specified. The API replaces such a setting as a whole, so
    /// an update must first read the rest.
    pub fn is_partial(&self) -> bool {
        let has_backoff = self.backoff.is_some_and(|backoff| backoff != BackoffArgument::None);
        self.limits.is_partial()
            || self.history.is_partial()
            || self.failed.are_given()
            || has_backoff && (self.backoff_cap.is_none() || self.backoff_jitter_percent.is_none())
    }

    /// Returns the specified settings other than `push`. Omitted parts of compound settings are taken from `current`.
    pub fn settings(&self, current: &DeclaredQueueSettings) -> anyhow::Result<QueueSettings> {
        let settings = self
            .scalars
            .0
            .clone()
            .set_if_some(self.failed.merge(current.failed.unwrap_or_default()), QueueSettings::failed)
            .set_if_some(self.history.merge(current.history.unwrap_or_default())?, QueueSettings::history);
        self.limits.apply(self.backoff(self.dead_letters(settings), current), current)
    }

    fn dead_letters(&self, settings: QueueSettings) -> QueueSettings {
        if let Some(queue) = &self.dead_letter_queue {
            return settings.dead_letter_queue(queue);
        }
        match (&self.dead_letter_exchange, &self.dead_letter_routing_key) {
            (Some(exchange), Some(key)) => settings.dead_letter_exchange_with_key(exchange, key),
            (Some(exchange), None) => settings.dead_letter_exchange(exchange),
            (None, _) if self.no_dead_letter => settings.without_dead_letter(),
            (None, _) => settings,
        }
    }

    fn backoff(&self, settings: QueueSettings, current: &DeclaredQueueSettings) -> QueueSettings {
        let base = self.backoff_base.unwrap_or_default();
        let mut backoff = match self.backoff {
            None => return settings,
            Some(BackoffArgument::None) => return settings.without_backoff(),
            Some(BackoffArgument::Fixed) => Backoff::fixed(base),
            Some(BackoffArgument::Linear) => Backoff::linear(base),
            Some(BackoffArgument::Exponential) => Backoff::exponential(base),
        };
        if let Some(current) = current.backoff {
            // The old cap must not shorten the base delay that was just specified.
            let cap = Duration::from_millis(current.cap_ms.unsigned_abs()).max(base);
            backoff = backoff.cap(cap).jitter_percent(current.jitter_percent);
        }
        backoff = backoff
            .set_if_some(self.backoff_cap, Backoff::cap)
            .set_if_some(self.backoff_jitter_percent, Backoff::jitter_percent);
        settings.backoff(backoff)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use dwell_client::DeadLetterStrategy;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCommand {
        #[command(flatten)]
        settings: SettingsArguments,
    }

    fn arguments(line: &str) -> anyhow::Result<SettingsArguments> {
        Ok(TestCommand::try_parse_from(std::iter::once("line").chain(line.split_whitespace()))?.settings)
    }

    fn parse(line: &str) -> anyhow::Result<QueueSettings> {
        arguments(line)?.settings(&DeclaredQueueSettings::default())
    }

    #[test]
    fn a_partial_update_keeps_the_other_parts_of_a_setting() {
        for (kept, old, new) in [
            ("--rate-burst 5", "--rate-limit 1/s", "--rate-limit 2/m"),
            ("--rate-limit 1/s", "--rate-burst 5", "--rate-burst 6"),
            ("--group-rate-burst 5", "--group-rate-limit 1/s", "--group-rate-limit 2/m"),
            ("--group-rate-limit 1/s", "--group-rate-burst 5", "--group-rate-burst 6"),
            ("--history all --history-bytes-max 1MB", "--history-retention 1d", "--history-retention 0"),
            ("--history-retention 1d", "--history all", "--history with-id"),
            ("--failed-bytes-max 1MB", "--failed-retention 1d", "--failed-retention 0"),
            ("--failed-retention 30d", "--failed keep", "--failed discard"),
            (
                "--backoff-cap 1m --backoff-jitter-percent 20",
                "--backoff fixed --backoff-base 1s",
                "--backoff linear --backoff-base 2s",
            ),
        ] {
            let current = parse(&format!("{kept} {old}")).unwrap();
            let update = arguments(new).unwrap();
            assert!(update.is_partial(), "{new}");
            assert_eq!(update.settings(current.values()).unwrap(), parse(&format!("{kept} {new}")).unwrap());
        }
    }

    #[test]
    fn every_setting_has_a_flag() {
        let command = <TestCommand as clap::CommandFactory>::command();
        for field in dwell_proto::settings::FIELDS {
            let name = field.trim_end_matches("_ms").replace('_', "-");
            assert!(command.get_arguments().filter_map(|it| it.get_long()).any(|it| it.starts_with(&name)), "{name}");
        }
    }

    #[test]
    fn parses_durations_and_sizes_with_units() {
        let expected = QueueSettings::default().idle_ttl(Duration::from_secs(120)).messages_max(7).bytes_max(2048);
        assert_eq!(parse("--idle-ttl 2m --messages-max 7 --bytes-max 2KiB").unwrap(), expected);
        assert!(parse("--messages-max 2KiB").is_err());
    }

    #[test]
    fn omitted_flags_set_nothing() {
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn parses_a_complete_retry_policy() {
        let line = "--attempts-max 5 --backoff exponential --backoff-base 1s --backoff-cap 1m \
                    --backoff-jitter-percent 20 --dead-letter-queue failed";
        let backoff = Backoff::exponential(Duration::from_secs(1)).cap(Duration::from_secs(60)).jitter_percent(20);
        let expected = QueueSettings::default().attempts_max(5).dead_letter_queue("failed").backoff(backoff);
        assert_eq!(parse(line).unwrap(), expected);
    }

    #[test]
    fn parses_the_dead_letter_strategy() {
        let expected = QueueSettings::default().dead_letter_strategy(DeadLetterStrategy::AtMostOnce);
        assert_eq!(parse("--dead-letter-strategy at-most-once").unwrap(), expected);
    }

    #[test]
    fn settings_can_be_disabled_and_cleared() {
        assert_eq!(parse("--paused").unwrap(), QueueSettings::default().paused(true));
        assert_eq!(parse("--paused=false").unwrap(), QueueSettings::default().paused(false));
        let expected = QueueSettings::default().without_dead_letter().without_backoff();
        assert_eq!(parse("--no-dead-letter --backoff none").unwrap(), expected);
        let expected = QueueSettings::default().without_rate_limit().without_group_rate_limit();
        assert_eq!(parse("--rate-limit none --group-rate-limit none").unwrap(), expected);
    }

    #[test]
    fn incomplete_or_conflicting_flags_are_rejected() {
        assert!(parse("--rate-burst 5").is_err());
        assert!(parse("--group-rate-limit none --group-rate-burst 5").is_err());
        assert!(parse("--history none --history-retention 1d").is_err());
        assert!(parse("--backoff linear").is_err());
        assert!(parse("--backoff-base 1s").is_err());
        assert!(parse("--no-dead-letter --dead-letter-queue failed").is_err());
        assert!(parse("--dead-letter-queue failed --dead-letter-exchange x").is_err());
        assert!(parse("--dead-letter-routing-key failed").is_err());
    }
}
