//! Command-line options for queue settings.

use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use dwell_client::{Backoff, DeadLetterStrategy, DeclaredQueueSettings, Overflow, QueueSettings};

use super::failed::FailedArguments;
use super::history::HistoryArguments;
use super::limits::LimitArguments;
use crate::arguments::{SetIfSome as _, parse_bytes};
use crate::time::parse_duration;

/// Queue settings. If a setting is omitted, `queue declare` uses the default and `queue update` leaves the setting
/// unchanged.
#[derive(Debug, Default, Args)]
pub struct SettingsArguments {
    /// Redeliver a message fetched with `receive` if it is not acknowledged within this time (100ms to 24h) [server
    /// default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lease_timeout: Option<Duration>,
    /// Redeliver a message if a streaming consumer holds it for longer than this (at least 100ms) [default: 0, unlimited]
    ///
    /// Dwell's clients do not prefetch from such a queue. For AMQP clients, time in the prefetch buffer counts.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    work_timeout: Option<Duration>,
    /// Maximum delivery attempts, including the first, before a message fails for good [default: 0, unlimited]
    #[arg(long, value_name = "COUNT")]
    attempts_max: Option<u32>,
    /// Default delay for messages that do not specify their own delay or delivery time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    default_delay: Option<Duration>,
    /// Time to live for messages, measured from when they become ready for delivery [default: 0, unlimited]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    message_ttl: Option<Duration>,
    /// Delete the queue after it has been empty and unused for this duration [default: 0, never]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    idle_ttl: Option<Duration>,
    /// With --idle-ttl, delete an idle queue even if it has messages; publishing does not reset the idle timer
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    idle_discards: Option<bool>,
    /// Delete the queue and its messages when its last consumer unsubscribes
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    auto_delete: Option<bool>,
    /// Maximum number of messages in the queue [default: 0, unlimited]
    #[arg(long, value_name = "MESSAGES")]
    messages_max: Option<u64>,
    /// Count only ready messages toward --messages-max
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    limits_ready: Option<bool>,
    /// Maximum total body size of ready messages [default: 0, unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    ready_bytes_max: Option<u64>,
    /// Maximum total size of message bodies and headers, such as 10MB or 16MiB [default: 0, unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    bytes_max: Option<u64>,
    /// Action to take when the queue is full [default: reject]
    #[arg(long, value_enum)]
    overflow: Option<OverflowArgument>,
    /// Name of the dead-letter queue, or the routing key if --dead-letter-exchange is set
    #[arg(long, value_name = "QUEUE")]
    dead_letter_key: Option<String>,
    /// Exchange to send dead letters to
    #[arg(long, value_name = "EXCHANGE")]
    dead_letter_exchange: Option<String>,
    /// Action to take when a dead letter cannot be routed [default: at-least-once, or at-most-once for a queue declared
    /// over AMQP]
    #[arg(long, value_enum, value_name = "STRATEGY")]
    dead_letter_strategy: Option<StrategyArgument>,
    /// Remove the dead-letter target
    #[arg(long, conflicts_with_all = ["dead_letter_key", "dead_letter_exchange"])]
    no_dead_letters: bool,
    /// Cap message priorities at this value; cannot be changed later [default: 255]
    #[arg(long, value_name = "PRIORITY")]
    priority_max: Option<u8>,
    /// Time window for detecting duplicate messages by dedupe ID (up to 7d) [server default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    dedupe_window: Option<Duration>,
    /// Deliver to only one consumer at a time, with failover to the next consumer; cannot be changed later
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    single_active_consumer: Option<bool>,
    /// Pause delivery to consumers
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    paused: Option<bool>,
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
    backoff_jitter: Option<u32>,
    /// Waiting time that is worth one priority level [default: 0, no aging]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    aging: Option<Duration>,
    #[command(flatten)]
    failed: FailedArguments,
    #[command(flatten)]
    limits: LimitArguments,
    #[command(flatten)]
    history: HistoryArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OverflowArgument {
    /// Reject the new message
    Reject,
    /// Drop the oldest ready message of the lowest priority
    DropHead,
    /// Dead-letter the oldest of the lowest-priority ready messages
    DeadLetterHead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum StrategyArgument {
    /// Retain the dead letter in this queue until it can be routed
    AtLeastOnce,
    /// Drop the dead letter
    AtMostOnce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BackoffArgument {
    /// Retry immediately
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
            || has_backoff && (self.backoff_cap.is_none() || self.backoff_jitter.is_none())
    }

    /// Returns the settings specified on the command line. Omitted parts of compound settings are taken from `current`.
    pub fn settings(&self, current: &DeclaredQueueSettings) -> anyhow::Result<QueueSettings> {
        let settings = QueueSettings::default()
            .set_if_some(self.lease_timeout, QueueSettings::lease_timeout)
            .set_if_some(self.work_timeout, QueueSettings::work_timeout)
            .set_if_some(self.attempts_max, QueueSettings::attempts_max)
            .set_if_some(self.default_delay, QueueSettings::default_delay)
            .set_if_some(self.message_ttl, QueueSettings::message_ttl)
            .set_if_some(self.idle_ttl, QueueSettings::idle_ttl)
            .set_if_some(self.idle_discards, QueueSettings::idle_discards)
            .set_if_some(self.auto_delete, QueueSettings::auto_delete)
            .set_if_some(self.messages_max, QueueSettings::messages_max)
            .set_if_some(self.limits_ready, QueueSettings::limits_ready)
            .set_if_some(self.ready_bytes_max, QueueSettings::ready_bytes_max)
            .set_if_some(self.bytes_max, QueueSettings::bytes_max)
            .set_if_some(self.overflow.map(Overflow::from), QueueSettings::overflow)
            .set_if_some(self.dead_letter_strategy.map(DeadLetterStrategy::from), QueueSettings::dead_letter_strategy)
            .set_if_some(self.priority_max, QueueSettings::priority_max)
            .set_if_some(self.dedupe_window, QueueSettings::dedupe_window)
            .set_if_some(self.single_active_consumer, QueueSettings::single_active_consumer)
            .set_if_some(self.paused, QueueSettings::paused)
            .set_if_some(self.aging, QueueSettings::aging)
            .set_if_some(self.failed.merge(current.failed.unwrap_or_default()), QueueSettings::failed)
            .set_if_some(self.history.merge(current.history.unwrap_or_default())?, QueueSettings::history);
        self.limits.apply(self.backoff(self.dead_letters(settings), current), current)
    }

    fn dead_letters(&self, settings: QueueSettings) -> QueueSettings {
        match (&self.dead_letter_exchange, &self.dead_letter_key) {
            (Some(exchange), Some(key)) => settings.dead_letter_exchange_with_key(exchange, key),
            (Some(exchange), None) => settings.dead_letter_exchange(exchange),
            (None, Some(queue)) => settings.dead_letter_queue(queue),
            (None, None) if self.no_dead_letters => settings.without_dead_letters(),
            (None, None) => settings,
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
            .set_if_some(self.backoff_jitter, Backoff::jitter_percent);
        settings.backoff(backoff)
    }
}

impl From<OverflowArgument> for Overflow {
    fn from(overflow: OverflowArgument) -> Overflow {
        match overflow {
            OverflowArgument::Reject => Overflow::Reject,
            OverflowArgument::DropHead => Overflow::DropHead,
            OverflowArgument::DeadLetterHead => Overflow::DeadLetterHead,
        }
    }
}

impl From<StrategyArgument> for DeadLetterStrategy {
    fn from(strategy: StrategyArgument) -> DeadLetterStrategy {
        match strategy {
            StrategyArgument::AtLeastOnce => DeadLetterStrategy::AtLeastOnce,
            StrategyArgument::AtMostOnce => DeadLetterStrategy::AtMostOnce,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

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
                "--backoff-cap 1m --backoff-jitter 20",
                "--backoff fixed --backoff-base 1s",
                "--backoff linear --backoff-base 2s",
            ),
        ] {
            let (current, update) = (parse(&format!("{kept} {old}")).unwrap(), arguments(new).unwrap());
            assert!(update.is_partial(), "{new}");
            assert_eq!(update.settings(current.values()).unwrap(), parse(&format!("{kept} {new}")).unwrap());
        }
    }

    #[test]
    fn omitted_flags_set_nothing() {
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn parses_a_complete_retry_policy() {
        let line = "--attempts-max 5 --backoff exponential --backoff-base 1s --backoff-cap 1m --backoff-jitter 20 \
                    --dead-letter-key failed";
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
        let expected = QueueSettings::default().without_dead_letters().without_backoff();
        assert_eq!(parse("--no-dead-letters --backoff none").unwrap(), expected);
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
        assert!(parse("--no-dead-letters --dead-letter-key failed").is_err());
    }
}
