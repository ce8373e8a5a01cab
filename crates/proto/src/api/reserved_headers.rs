//! The message headers that have a meaning in Dwell.

/// RabbitMQ's header for a delay in milliseconds. It applies only at delayed exchanges.
pub const X_DELAY: &str = "x-delay";
/// The headers for a delay in milliseconds that applies on any exchange: Dwell's and Tanzu RabbitMQ's.
pub const DELAYS: [&str; 2] = ["x-dwell-delay", "x-opt-delivery-delay"];
/// The headers for a due time that applies on any exchange: Dwell's and RabbitMQ 4.4's. The value is an AMQP timestamp,
/// or milliseconds since the Unix epoch.
pub const DUE_TIMES: [&str; 2] = ["x-dwell-due-at", "x-opt-delivery-time"];
/// The header for a message's group.
pub const GROUP: &str = "x-dwell-group";
/// The header for a message's conflict action.
pub const ON_CONFLICT: &str = "x-dwell-on-conflict";
/// The header that limits how long replacements postpone a message.
pub const MAX_WAIT: &str = "x-dwell-max-wait";
/// The header for the calendar that computes a message's due time.
pub const CALENDAR: &str = "x-dwell-calendar";
/// The header for the recipient's time zone.
pub const TIME_ZONE: &str = "x-dwell-time-zone";
/// The header for a delay in milliseconds of open time.
pub const WORKING_TIME: &str = "x-dwell-working-time";
/// The header for a delay in working days.
pub const WORKING_DAYS: &str = "x-dwell-working-days";
/// The headers that describe a calendar. The AMQP gateway removes them, so no stored message may have one.
pub const CALENDAR_TIMING: [&str; 4] = [CALENDAR, TIME_ZONE, WORKING_TIME, WORKING_DAYS];

/// The prefix of Dwell's own headers and AMQP arguments.
pub const EXTENSION_PREFIX: &str = "x-dwell-";
/// The headers with that prefix that a publisher sets.
const OPTIONS: [&str; 5] = [DELAYS[0], DUE_TIMES[0], GROUP, ON_CONFLICT, MAX_WAIT];
/// The headers of the AMQP gateway's reply to a recall or reschedule, which is published like any other message.
const REPLIES: [&str; 9] = [
    "x-dwell-done",
    "x-dwell-leased",
    "x-dwell-revoked",
    "x-dwell-retry-cancelled",
    "x-dwell-failed",
    "x-dwell-held",
    "x-dwell-holding-queue",
    "x-dwell-error",
    "x-dwell-error-code",
];

/// The prefix of the headers that shape a push request.
const PUSH_PREFIX: &str = "dwell-push-";

/// Returns whether `name` starts with `x-dwell-`, or a variant with uppercase or underscores.
pub fn is_extension(name: &str) -> bool {
    has_prefix(name, EXTENSION_PREFIX)
}

fn has_prefix(name: &str, prefix: &str) -> bool {
    normalized(name).take(prefix.len()).eq(prefix.bytes())
}

fn is_push_header(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PUSH_PREFIX) else { return false };
    matches!(rest, "path" | "queue") || rest.strip_prefix("header-").is_some_and(|name| !name.is_empty())
}

/// Returns the bytes of `name` in lowercase, with hyphens for underscores.
pub(crate) fn normalized(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() })
}

/// Returns whether a message header has one of Dwell's prefixes but no meaning, as when it is misspelled.
pub fn is_unknown(name: &str) -> bool {
    if is_extension(name) {
        return !known().any(|known| known == name);
    }
    has_prefix(name, PUSH_PREFIX) && !is_push_header(name)
}

/// Returns the message headers that have Dwell's prefix and a meaning.
pub fn known() -> impl Iterator<Item = &'static str> {
    OPTIONS.into_iter().chain(REPLIES)
}

/// Returns the remedy for a header that [is unknown](is_unknown).
pub fn unknown_remedy(name: &str) -> String {
    if has_prefix(name, PUSH_PREFIX) {
        return format!(
            "the prefix {PUSH_PREFIX} is reserved for {PUSH_PREFIX}path, {PUSH_PREFIX}header-NAME and \
             {PUSH_PREFIX}queue, in lowercase"
        );
    }
    if CALENDAR_TIMING.contains(&name) {
        return "it applies only to a publish over AMQP; set the message's `calendar` instead".to_owned();
    }
    format!("the prefix {EXTENSION_PREFIX} is reserved for {}, {}", OPTIONS.join(", "), CALENDAR_TIMING.join(", "))
}
