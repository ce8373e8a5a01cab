//! Command-line options for `dwell bench`.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use clap::builder::TypedValueParser as _;
use dwell_load::{Consume, Due, LoadSpec, MESSAGE_ID_BYTES, Produce, Until};

use crate::arguments::parse_bytes;
use crate::time::parse_duration;

/// The workload options for `dwell bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchArguments {
    /// Number of producers, each with its own connection
    #[arg(long, default_value_t = 4)]
    pub producers: u32,
    /// Maximum unconfirmed messages per producer
    #[arg(long, default_value_t = 1000)]
    pub in_flight: usize,
    /// Number of consumers (0 to only publish); consumers share up to 8 connections
    #[arg(long, default_value_t = 4)]
    pub consumers: u32,
    /// Maximum unacknowledged messages per consumer (1 to 10000)
    #[arg(long, default_value_t = 1000)]
    pub credit: u32,
    /// Total number of messages to publish [default: 100000, unless --duration is set]
    #[arg(long, conflicts_with = "duration")]
    pub messages: Option<u64>,
    /// Publish for this duration
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// Size of each message body, such as 100 or 4KiB (at least 28 bytes)
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes.try_map(usize::try_from), default_value_t = 1024)]
    pub body_bytes: usize,
    /// Number of queues to spread the messages over
    #[arg(long, default_value_t = 1)]
    pub queues: u32,
    /// Prefix for queue names; each queue gets a numeric suffix starting at 0
    #[arg(long, default_value = "bench")]
    pub queue_prefix: String,
    /// Delay each message by this duration
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0")]
    pub delay: Duration,
    /// Maximum random delay to add to each message (uniformly distributed)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0")]
    pub delay_spread: Duration,
    /// Total publish rate in messages per second [default: unlimited]
    #[arg(long)]
    pub rate: Option<u64>,
    /// How long to wait for the next delivery before giving up, once all messages are due
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    pub drain_timeout: Duration,
    /// Do not delete the queues afterward
    #[arg(long)]
    pub keep: bool,
}

/// The default number of messages to publish.
const MESSAGES: u64 = 100_000;

impl BenchArguments {
    /// Validates the option values.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(self.producers > 0, "--producers must be at least 1");
        ensure!(self.in_flight > 0, "--in-flight must be at least 1");
        ensure!(self.queues > 0, "--queues must be at least 1");
        ensure!(self.rate != Some(0), "--rate must be at least 1");
        ensure!(
            self.body_bytes >= MESSAGE_ID_BYTES,
            "--body-bytes must be at least {MESSAGE_ID_BYTES} because each body starts with a message identifier"
        );
        Ok(())
    }

    /// Builds the load specification from the options.
    pub fn load(&self) -> LoadSpec {
        let until = match self.duration {
            Some(duration) => Until::Seconds(duration.as_secs_f64()),
            None => Until::Messages(self.messages.unwrap_or(MESSAGES)),
        };
        let produce = Produce {
            producers: self.producers,
            in_flight: self.in_flight,
            body_bytes: self.body_bytes,
            until,
            rate: self.rate.map(|rate| rate as f64),
            due: self.due(),
        };
        let consume = Consume {
            consumers: self.consumers,
            credit: self.credit,
            expect: Vec::new(),
            drain_timeout_seconds: self.drain_timeout.as_secs_f64(),
        };
        LoadSpec {
            run: rand::random(),
            queues: (0..self.queues).map(|number| format!("{}-{number}", self.queue_prefix)).collect(),
            produce: Some(produce),
            consume: (self.consumers > 0).then_some(consume),
        }
    }

    fn due(&self) -> Option<Due> {
        let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let shortest = self.delay;
        let longest = self.delay + self.delay_spread;
        (!longest.is_zero()).then(|| Due::After { ms_min: milliseconds(shortest), ms_max: milliseconds(longest) })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        bench: BenchArguments,
    }

    fn parse(arguments: &[&str]) -> BenchArguments {
        Command::try_parse_from([&["bench"], arguments].concat()).unwrap().bench
    }

    #[test]
    fn messages_are_limited_by_number_unless_a_time_is_given() {
        let until = |arguments: &[&str]| parse(arguments).load().produce.unwrap().until;
        assert_eq!(until(&[]), Until::Messages(100_000));
        assert_eq!(until(&["--messages", "10"]), Until::Messages(10));
        assert_eq!(until(&["--duration", "1500ms"]), Until::Seconds(1.5));
    }

    #[test]
    fn messages_are_delayed_if_a_delay_or_a_spread_is_given() {
        let due = |arguments: &[&str]| parse(arguments).load().produce.unwrap().due;
        assert_eq!(due(&[]), None);
        assert_eq!(due(&["--delay", "2s"]), Some(Due::After { ms_min: 2000, ms_max: 2000 }));
        assert_eq!(due(&["--delay", "2s", "--delay-spread", "500ms"]), Some(Due::After { ms_min: 2000, ms_max: 2500 }));
    }

    #[test]
    fn without_consumers_nothing_is_consumed() {
        assert!(parse(&["--consumers", "0"]).load().consume.is_none());
        let load = parse(&["--queues", "2", "--queue-prefix", "q"]).load();
        assert_eq!((load.queues, load.consume.unwrap().consumers), (vec!["q-0".to_owned(), "q-1".to_owned()], 4));
    }

    #[test]
    fn a_body_too_small_to_be_identified_is_refused() {
        let error = parse(&["--body-bytes", "27"]).check().unwrap_err();
        assert!(error.to_string().contains("at least 28"));
        parse(&["--body-bytes", "28"]).check().unwrap();
    }
}
