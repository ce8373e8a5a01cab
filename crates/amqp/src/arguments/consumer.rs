//! Consumer arguments: `x-priority`, `x-consumer-timeout` and `x-dwell-snooze`.

use std::time::Duration;

use super::reader::Arguments;
use crate::codec::Table;
use crate::error::Failure;

const SNOOZE: &str = "x-dwell-snooze";

/// The arguments of `basic.consume`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConsumerArguments {
    /// The consumer's priority, which defaults to 0.
    pub priority: i32,
    /// The time within which the consumer must acknowledge each delivery.
    pub timeout: Option<Duration>,
    /// The time for which a `basic.nack` with `requeue` snoozes a message.
    pub snooze: Option<Duration>,
}

/// Reads the arguments of `basic.consume`.
pub fn consumer_arguments(arguments: &Table) -> Result<ConsumerArguments, Failure> {
    let arguments = Arguments { subject: "the consumer".to_owned(), table: arguments };
    arguments.check_extensions(&[SNOOZE])?;
    let priority = arguments.integer("x-priority", i32::MIN.into(), i32::MAX.into())?;
    Ok(ConsumerArguments {
        priority: priority.and_then(|priority| i32::try_from(priority).ok()).unwrap_or_default(),
        // RabbitMQ 3.13 accepts any value here, so an invalid one must not fail the consumer.
        timeout: arguments.time("x-consumer-timeout", 1).ok().flatten(),
        snooze: arguments.time(SNOOZE, 1)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    #[test]
    fn only_unknown_dwell_arguments_are_rejected() {
        for (name, is_accepted) in [(SNOOZE, true), ("x-snooze", true), ("x-dwell-snoze", false)] {
            let mut table = TableWriter::default();
            table.integer(name, 1);
            assert_eq!(consumer_arguments(&table.finish()).is_ok(), is_accepted, "{name}");
        }
    }
}
