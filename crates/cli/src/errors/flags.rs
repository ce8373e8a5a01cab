//! Words server errors with command-line flags instead of protobuf fields.

use dwell_client::{ErrorReason, Failure};

/// Maps protobuf fields to command-line flags where their names differ. An entry matches any field path that ends with
/// it.
const RENAMED: &[(&str, &str)] = &[
    ("backoff.base_ms", "--backoff-base"),
    ("backoff.cap_ms", "--backoff-cap"),
    ("backoff.jitter_percent", "--backoff-jitter-percent"),
    ("body", "--file"),
    ("calendar.name", "--calendar"),
    ("calendar_interval.days", "--every"),
    ("calendar_interval.months", "--every"),
    ("cron.expression", "--cron"),
    ("dead_letter", "--dead-letter-queue"),
    ("dead_letter", "--dead-letter-exchange"),
    ("dead_letter.exchange", "--dead-letter-exchange"),
    ("dead_letter.routing_key", "--dead-letter-queue"),
    ("dead_letter.routing_key", "--dead-letter-routing-key"),
    ("delay_ms", "--nack"),
    ("delay_ms", "--snooze"),
    ("due_at_ms", "--at"),
    ("failed.bytes_max", "--failed-bytes-max"),
    ("failed.retention_ms", "--failed-retention"),
    ("group_rate_limit.burst", "--group-rate-burst"),
    ("headers", "--header"),
    ("history.bytes_max", "--history-bytes-max"),
    ("history.retention_ms", "--history-retention"),
    ("horizons_ms", "--within"),
    ("message_id", "--id"),
    ("outcomes", "--state"),
    ("push", "--push-url"),
    ("push.concurrency", "--push-concurrency"),
    ("push.format", "--push-format"),
    ("push.headers", "--push-headers-file"),
    ("push.message_headers", "--push-message-headers"),
    ("push.retry_after_max_ms", "--push-retry-after-max"),
    ("push.secret", "--push-secret-file"),
    ("push.timeout_ms", "--push-timeout"),
    ("push.unsigned", "--push-unsigned"),
    ("push.url", "--push-url"),
    ("rate_limit.burst", "--rate-burst"),
    ("routing_key", "--key"),
    ("routing_key", "--queue"),
];

/// Words an error about a field with the field's flag. `words` holds the command-line arguments.
pub fn reworded(failure: &Failure, words: &[String]) -> Option<String> {
    let is_given = |flag: &&String| words.iter().any(|word| word.split('=').next() == Some(flag.as_str()));
    // A declaration can also conflict by omitting a flag.
    let is_setting = matches!(failure.reason(), ErrorReason::QueueConflict | ErrorReason::SettingImmutable);
    with_flag_values(failure.clone()).reworded(|path| {
        let flags = flags_for(path);
        let flag = flags.iter().find(is_given).or(flags.first().filter(|_| is_setting));
        flag.map_or(argument_name(path), String::as_str).to_owned()
    })
}

/// Spells the enum values in a conflict as flags take them, such as `drop-head` for `drop_head`.
fn with_flag_values(mut failure: Failure) -> Failure {
    for key in ["current", "requested"] {
        // Any name that a user chose is quoted, so a bare word is an enum value.
        let word = failure.get(key).filter(|value| value.chars().all(|it| it.is_ascii_lowercase() || it == '_'));
        if let Some(dashed) = word.map(|word| word.replace('_', "-")) {
            failure = failure.with(key, dashed);
        }
    }
    failure
}

/// Returns the name for a field that no flag has set, such as a positional argument.
fn argument_name(path: &str) -> &str {
    match path.rsplit('.').next().unwrap_or(path) {
        // A message for a queue has the queue's name as its routing key.
        "routing_key" if path.starts_with("messages[") => "queue",
        field => field.trim_end_matches("_ms"),
    }
}

/// Returns the flags that can set the protobuf field at `path`.
fn flags_for(path: &str) -> Vec<String> {
    // Strip the index from a path such as `horizons_ms[0]`, because one flag sets all elements of a repeated field.
    let path = path.rsplit_once('[').filter(|_| path.ends_with(']')).map_or(path, |(list, _)| list);
    let field = path.rsplit('.').next().unwrap_or(path);
    let same_name = format!("--{}", field.trim_end_matches("_ms").replace('_', "-"));
    let is_match = |suffix: &str| path.strip_suffix(suffix).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let renamed = RENAMED.iter().filter(|(suffix, _)| is_match(suffix)).map(|(_, flag)| (*flag).to_owned());
    renamed.chain([same_name]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_paths_become_flags() {
        for (path, line, flag) in [
            ("messages[0].timing.delay_ms", "publish q --ttl 1s --delay 20y", "--delay"),
            ("messages[0].timing.expires_at_ms", "publish q --expires-at=-5", "--expires-at"),
            ("settings.backoff.base_ms", "queue declare q --backoff fixed --backoff-base 20y", "--backoff-base"),
            ("definition.dates.at_ms[0]", "schedule preview --at 5", "--at"),
            ("time.due_at_ms", "reschedule q 7 --at 5", "--at"),
            ("wait_ms", "consume q --wait 5m", "--wait"),
            ("messages[0].routing_key", "publish q", "queue"),
            ("messages[0].routing_key", "publish --exchange x --routing-key k", "--routing-key"),
            ("definition.message.routing_key", "schedule declare s --queue q", "--queue"),
            ("binding.exchange", "exchange bind x q", "exchange"),
            ("replicas", "namespace create shop --replicas 2", "--replicas"),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            let text = reworded(&Failure::invalid_field(path, "is invalid"), &words);
            assert_eq!(text, Some(format!("`{flag}` is invalid")));
        }
    }

    #[test]
    fn a_conflict_names_the_flag_both_values_and_the_remedy() {
        let conflict = Failure::new(ErrorReason::QueueConflict, "").with("queue", "q").with("field", "attempts_max");
        assert_eq!(
            reworded(&conflict.with("current", 3).with("requested", 5).with("version", 1), &[]).unwrap(),
            "queue `q` already exists with a different `--attempts-max` (current: 3, requested: 5); to update the \
             queue, declare it with `--version` 2"
        );
    }

    #[test]
    fn a_conflict_spells_enum_values_but_not_names_with_dashes() {
        for (field, value, shown) in [("overflow", "drop_head", "drop-head"), ("dead_letter", r#"queue "a_b""#, "a_b")]
        {
            let conflict = Failure::new(ErrorReason::QueueConflict, "").with("queue", "q").with("field", field);
            let text = reworded(&conflict.with("current", value).with("requested", "none").with("version", 1), &[]);
            assert!(text.unwrap().contains(shown), "{field}");
        }
    }
}
