//! Dwell's own queue arguments: rate limits, concurrency limits and history.
//!
//! Values are normalized as the server stores them, so that a redeclaration can be compared with the existing queue.

use dwell_client::limits::{
    CONCURRENCY_MAX, HISTORY_BYTES_MAX, HISTORY_BYTES_MIN, HISTORY_RETENTION_MS_MIN, RATE_COUNT_MAX,
};
use dwell_client::{DeclaredQueueSettings, DeclaredRateLimit, HistorySettings, QueueSettings, RateLimit, rate};

use super::reader::{Arguments, DURATION_MS_MAX};
use crate::error::Failure;

const RATE: &str = "x-dwell-rate-limit";
const BURST: &str = "x-dwell-rate-burst";
const CONCURRENCY: &str = "x-dwell-concurrency";
const GROUP_RATE: &str = "x-dwell-group-rate-limit";
const GROUP_BURST: &str = "x-dwell-group-rate-burst";
const GROUP_CONCURRENCY: &str = "x-dwell-group-concurrency";
const ROUND_ROBIN: &str = "x-dwell-round-robin";
const HISTORY: &str = "x-dwell-history";
const HISTORY_RETENTION: &str = "x-dwell-history-retention";
const HISTORY_BYTES: &str = "x-dwell-history-max-bytes";

/// The values of `x-dwell-history`, each with its `disabled` and `all_messages` settings.
const HISTORY_SCOPES: [(&str, (bool, bool)); 3] =
    [("with-id", (false, false)), ("all", (false, true)), ("none", (true, false))];

/// Applies the `x-dwell-` arguments to `settings`, and rejects unknown ones.
pub fn apply(mut settings: QueueSettings, arguments: &Arguments<'_>) -> Result<QueueSettings, Failure> {
    arguments.check_extensions(&terms(&DeclaredQueueSettings::default()).map(|(name, _)| name))?;
    if let Some(limit) = rate_limit(arguments, RATE, BURST)? {
        settings = settings.rate_limit(limit);
    }
    if let Some(limit) = rate_limit(arguments, GROUP_RATE, GROUP_BURST)? {
        settings = settings.group_rate_limit(limit);
    }
    if let Some(max) = count(arguments, CONCURRENCY, CONCURRENCY_MAX)? {
        settings = settings.concurrency_max(max);
    }
    if let Some(max @ 2..) = count(arguments, GROUP_CONCURRENCY, CONCURRENCY_MAX)? {
        settings = settings.group_concurrency_max(max);
    }
    if arguments.flag(ROUND_ROBIN)? {
        settings = settings.round_robin(true);
    }
    let history = history(arguments)?;
    Ok(if history == HistorySettings::default() { settings } else { settings.history(history) })
}

/// Converts queue settings back to the `x-dwell-` arguments. An argument that has its default value is `None`.
pub fn terms(settings: &DeclaredQueueSettings) -> [(&'static str, Option<String>); 10] {
    let above = |default: u64, value: u64| (value > default).then(|| value.to_string());
    let burst = |limit: DeclaredRateLimit| above(1, limit.burst.into());
    let history = settings.history.unwrap_or_default();
    let scope =
        HISTORY_SCOPES.into_iter().skip(1).find(|(_, flags)| *flags == (history.disabled, history.all_messages));
    [
        (RATE, settings.rate_limit.map(rate::format)),
        (BURST, settings.rate_limit.and_then(burst)),
        (CONCURRENCY, above(0, settings.concurrency_max.into())),
        (GROUP_RATE, settings.group_rate_limit.map(rate::format)),
        (GROUP_BURST, settings.group_rate_limit.and_then(burst)),
        (GROUP_CONCURRENCY, above(1, settings.group_concurrency_max.into())),
        (ROUND_ROBIN, settings.round_robin.then(|| true.to_string())),
        (HISTORY, scope.map(|(name, _)| name.to_owned())),
        (HISTORY_RETENTION, above(0, history.retention_ms.unsigned_abs())),
        (HISTORY_BYTES, above(0, history.bytes_max)),
    ]
}

fn count(arguments: &Arguments<'_>, name: &str, max: u32) -> Result<Option<u32>, Failure> {
    Ok(arguments.integer(name, 0, max.into())?.and_then(|count| u32::try_from(count).ok()))
}

fn rate_limit(arguments: &Arguments<'_>, name: &str, burst_name: &str) -> Result<Option<RateLimit>, Failure> {
    match (arguments.text(name)?, count(arguments, burst_name, RATE_COUNT_MAX)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(arguments.invalid(burst_name, format!("requires '{name}'"))),
        (Some(text), burst) => {
            let limit = rate::parse(&text).map_err(|error| arguments.invalid(name, error))?;
            Ok(Some(RateLimit::from(limit).burst(burst.unwrap_or_default().max(1))))
        }
    }
}

fn history(arguments: &Arguments<'_>) -> Result<HistorySettings, Failure> {
    let (disabled, all_messages) = arguments.choice(HISTORY, &HISTORY_SCOPES)?.unwrap_or_default();
    let limit = |name: &str, min: u64, max: u64| match arguments.integer(name, min.cast_signed(), max.cast_signed())? {
        Some(_) if disabled => Err(arguments.invalid(name, format!("must be omitted if '{HISTORY}' is none"))),
        limit => Ok(limit.unwrap_or_default()),
    };
    Ok(HistorySettings {
        disabled,
        retention_ms: limit(HISTORY_RETENTION, HISTORY_RETENTION_MS_MIN, DURATION_MS_MAX.cast_unsigned())?,
        bytes_max: limit(HISTORY_BYTES, HISTORY_BYTES_MIN, HISTORY_BYTES_MAX)?.cast_unsigned(),
        all_messages,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    fn settings(arguments: &[(&str, &str)]) -> Result<QueueSettings, Failure> {
        let mut table = TableWriter::default();
        for (name, value) in arguments {
            match (value.parse::<i64>(), value.parse::<bool>()) {
                (Ok(number), _) => table.integer(name, number),
                (_, Ok(flag)) => table.flag(name, flag),
                _ => table.text(name, value),
            }
        }
        apply(QueueSettings::default(), &Arguments { subject: "q".into(), table: &table.finish() })
    }

    #[test]
    fn every_argument_round_trips() {
        let arguments = [
            (RATE, "100/s"),
            (BURST, "2"),
            (CONCURRENCY, "3"),
            (GROUP_RATE, "10/5m"),
            (GROUP_BURST, "4"),
            (GROUP_CONCURRENCY, "5"),
            (ROUND_ROBIN, "true"),
            (HISTORY, "all"),
            (HISTORY_RETENTION, "6000"),
            (HISTORY_BYTES, "7000"),
        ];
        let expected = arguments.map(|(name, value)| (name, Some(value.to_owned())));
        assert_eq!(terms(settings(&arguments).unwrap().values()), expected);
    }

    #[test]
    fn explicit_defaults_are_equivalent_to_omitted_arguments() {
        let explicit =
            [(RATE, "5/60s"), (BURST, "0"), (CONCURRENCY, "0"), (GROUP_CONCURRENCY, "1"), (HISTORY, "with-id")];
        assert_eq!(settings(&explicit).unwrap().values(), settings(&[(RATE, "5/m")]).unwrap().values());
    }

    #[test]
    fn errors_name_the_argument() {
        for (name, value) in [
            (RATE, "100"),
            (RATE, "0/s"),
            (GROUP_RATE, "1/ms"),
            (BURST, "5"),
            (CONCURRENCY, "-1"),
            (GROUP_CONCURRENCY, "1000001"),
            (ROUND_ROBIN, "yes"),
            (HISTORY, "some"),
            (HISTORY_RETENTION, "999"),
            (HISTORY_BYTES, "4095"),
            ("x-dwell-rate-limt", "100/s"),
            ("X_Dwell_Concurrency", "1"),
            ("x-dwell-delay", "1000"),
        ] {
            let reason = settings(&[(name, value)]).unwrap_err().reason;
            assert!(reason.starts_with(&format!("invalid arg '{name}'")), "{reason}");
        }
        assert!(settings(&[(HISTORY, "none"), (HISTORY_BYTES, "4096")]).unwrap_err().reason.contains(HISTORY_BYTES));
    }
}
