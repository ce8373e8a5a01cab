//! The layout of the help for queue settings: `-h` summarizes the common ones, and `--help` has all, by topic.

use clap::Arg;

pub const PUSH: &str = "HTTP push";

/// The flags that `-h` shows, each with a summary that fits on its line.
const COMMON: &[(&str, &str)] = &[
    ("version", "Raise this to change an existing queue"),
    ("dead-letter-queue", "Keep failed jobs in this queue instead of their own"),
    ("backoff", "Retry delay"),
    ("backoff-base", "Delay before the first retry"),
    ("attempts-max", "Attempts before a job fails for good [default: unlimited]"),
    ("rate-limit", "Maximum deliveries per interval, such as 100/s or 10/5m"),
    ("concurrency-max", "Maximum number of messages being processed at a time"),
    ("default-delay", "Delay for messages that have no delay or due time"),
    ("push-url", "Post each due message to this URL"),
];

/// Puts a flag in its section, and either summarizes or hides it in `-h`.
pub fn arrange(argument: Arg) -> Arg {
    let Some(flag) = argument.get_long().map(str::to_owned) else { return argument };
    let argument = match heading(&flag) {
        Some(heading) => argument.help_heading(heading),
        None => argument,
    };

    let Some((_, summary)) = COMMON.iter().find(|(common, _)| *common == flag) else {
        return argument.hide_short_help(true);
    };
    let details = argument.get_long_help().or(argument.get_help()).cloned().unwrap_or_default();
    argument.help(*summary).long_help(details)
}

fn heading(flag: &str) -> Option<&'static str> {
    let heading = match flag {
        "version" => return None,
        "auto-delete"
        | "idle-discards"
        | "limits-ready"
        | "ready-bytes-max"
        | "dead-letter-exchange"
        | "dead-letter-routing-key"
        | "dead-letter-strategy" => "RabbitMQ compatibility",
        "messages-max" | "bytes-max" | "overflow" | "message-ttl" | "idle-ttl" => "Size and lifetime",
        "attempts-max" | "dead-letter-queue" | "no-dead-letter" => "Retries and failed jobs",
        _ if flag.starts_with("backoff") || flag.starts_with("failed") => "Retries and failed jobs",
        _ if flag.starts_with("history") => "History",
        _ if flag.starts_with("push") => PUSH,
        _ => "Delivery",
    };
    Some(heading)
}
