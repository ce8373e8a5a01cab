//! Rewrites server error messages to refer to command-line flags instead of protobuf fields.

/// Maps protobuf fields to command-line flags where their names differ. An entry matches any field path that ends with
/// it.
const RENAMED: &[(&str, &str)] = &[
    ("backoff.base_ms", "--backoff-base"),
    ("backoff.cap_ms", "--backoff-cap"),
    ("backoff.jitter_percent", "--backoff-jitter"),
    ("body", "--file"),
    ("calendar_interval.days", "--every"),
    ("calendar_interval.months", "--every"),
    ("cron.expression", "--cron"),
    ("dead_letter.exchange", "--dead-letter-exchange"),
    ("dead_letter.routing_key", "--dead-letter-key"),
    ("delay_ms", "--nack"),
    ("delay_ms", "--snooze"),
    ("end_at_ms", "--end"),
    ("failed.bytes_max", "--failed-bytes-max"),
    ("failed.retention_ms", "--failed-retention"),
    ("group_rate_limit.burst", "--group-rate-burst"),
    ("headers", "--header"),
    ("history.bytes_max", "--history-bytes-max"),
    ("history.retention_ms", "--history-retention"),
    ("horizons_ms", "--within"),
    ("messages_max", "--max"),
    ("next_max", "--next"),
    ("rate_limit.burst", "--rate-burst"),
    ("routing_key", "--key"),
    ("start_at_ms", "--start"),
];

/// Replaces each backtick-quoted protobuf field in `message` with the corresponding flag, if the user passed that flag.
/// `words` holds the command-line arguments.
pub fn replace_fields(message: &str, words: &[String]) -> String {
    let mut parts: Vec<String> = message.split('`').map(str::to_owned).collect();
    for (index, quoted) in parts.iter_mut().enumerate().skip(1).step_by(2) {
        // Text in backticks may also be an object name or a value. Treat it as a field name only if it contains `.` or
        // `_`, or appears at the start of the message.
        let is_field = quoted.contains(['.', '_']) || (index == 1 && message.starts_with('`'));
        if is_field && let Some(flag) = find_flag(quoted.as_str(), words) {
            *quoted = flag;
        }
    }
    parts.join("`")
}

/// Searches the command-line arguments (`words`) for the flag that sets the protobuf field at `path`.
fn find_flag(path: &str, words: &[String]) -> Option<String> {
    // Strip the index from a path such as `horizons_ms[0]`, because one flag sets all elements of a repeated field.
    let path = if path.ends_with(']') { path.rsplit_once('[')?.0 } else { path };
    let field = path.rsplit('.').next()?;
    let same_name = format!("--{}", field.trim_end_matches("_ms").replace('_', "-"));
    let renamed = RENAMED.iter().filter(|(suffix, _)| path.ends_with(*suffix)).map(|(_, flag)| (*flag).to_owned());
    renamed.chain([same_name]).find(|flag| words.iter().any(|word| word.split('=').next() == Some(flag.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace(message: &str, line: &str) -> String {
        replace_fields(message, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn field_paths_become_flags() {
        for (path, line, flag) in [
            ("messages[0].timing.delay_ms", "publish q --ttl 1s --delay 20y", "--delay"),
            ("messages[0].timing.expires_at_ms", "publish q --expires-at=-5", "--expires-at"),
            ("settings.backoff.base_ms", "queue declare q --backoff fixed --backoff-base 20y", "--backoff-base"),
            ("definition.dates.at_ms[0]", "schedule preview --at 5", "--at"),
            ("messages_max", "receive q --max 5000", "--max"),
            ("replicas", "namespace create shop --replicas 2", "--replicas"),
        ] {
            assert_eq!(replace(&format!("`{path}` is invalid"), line), format!("`{flag}` is invalid"));
        }
    }

    #[test]
    fn names_and_fields_without_a_flag_are_unchanged() {
        for message in ["`messages[0].routing_key` is too long", "queue `delay` is reserved", "stray `", ""] {
            assert_eq!(replace(message, "publish delay --delay 1s"), message);
        }
    }
}
