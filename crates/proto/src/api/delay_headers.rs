//! Compares the headers that ask for a delay with a message's own timing.
//!
//! Any due time satisfies a header with a delay, because the server cannot know when the wait began. A front end that
//! does know must therefore call [`unsatisfied`] with the length of the wait.

use super::reserved_headers::{DELAYS, DUE_TIMES, X_DELAY, normalized};
use crate::v1;
use crate::v1::timing::Visible;

/// A header that asks for a longer wait than its message has.
#[derive(Debug, PartialEq, Eq)]
pub struct Unsatisfied<'a> {
    /// The header's name.
    pub name: &'a str,
    /// The header's value.
    pub value: &'a str,
    /// The field of the message that has the same meaning.
    pub field: &'static str,
}

/// Returns the first header that `visible` does not satisfy, if a delay starts at `now_ms`.
pub fn unsatisfied(message: &v1::Message, visible: Option<Visible>, now_ms: u64) -> Option<Unsatisfied<'_>> {
    let is_amqp = !message.properties.is_empty();
    message.headers.iter().find_map(|(name, value)| {
        let (is_satisfied, field) = if is_delay(name, is_amqp) {
            // The wait may have begun long ago, as for an exported message.
            let has_due_time = matches!(visible, Some(Visible::DueAtMs(_)));
            (has_due_time || number(value) <= wait_ms(visible, now_ms), "delay")
        // The gateway has compared the times on its own clock.
        } else if is_one_of(name, &DUE_TIMES, is_amqp) && !(is_amqp && visible.is_some()) {
            let is_in_seconds = message.header_types.get(name) == Some(&v1::HeaderType::Timestamp.into());
            let due_at_ms = number(value) * if is_in_seconds { 1000.0 } else { 1.0 };
            (remaining_ms(due_at_ms, now_ms) <= wait_ms(visible, now_ms), "due_at")
        } else {
            return None;
        };
        (!is_satisfied).then_some(Unsatisfied { name, value, field })
    })
}

/// Removes the headers that name a later time than `due_at_ms`, as they do after a reschedule to an earlier time.
pub fn remove_outdated(message: &mut v1::Message, due_at_ms: i64) {
    while let Some(header) = unsatisfied(message, Some(Visible::DueAtMs(due_at_ms)), 0) {
        let name = header.name.to_owned();
        message.headers.remove(&name);
        message.header_types.remove(&name);
    }
}

/// Negates the delays, to record that they are part of the message's due time.
pub fn negate(message: &mut v1::Message) {
    let is_amqp = !message.properties.is_empty();
    for (_, value) in message.headers.iter_mut().filter(|(name, _)| is_delay(name, is_amqp)) {
        let delay_ms = number(value);
        if delay_ms > 0.0 && delay_ms.is_finite() {
            *value = format!("-{}", value.trim_start_matches('+'));
        }
    }
}

fn is_delay(name: &str, is_amqp: bool) -> bool {
    // The state machine applies the `x-delay` of an AMQP message, at a delayed exchange.
    is_one_of(name, &DELAYS, is_amqp) || !is_amqp && is_one_of(name, &[X_DELAY], is_amqp)
}

/// AMQP names are exact, as in RabbitMQ. Elsewhere, a spelling such as `X-Delay` counts too.
fn is_one_of(name: &str, headers: &[&str], is_amqp: bool) -> bool {
    if is_amqp { headers.contains(&name) } else { headers.iter().any(|header| normalized(name).eq(header.bytes())) }
}

/// Parses a header's value. An empty one counts as 0. What is not a number could mean any time, so it is infinite.
fn number(value: &str) -> f64 {
    if value.is_empty() {
        return 0.0;
    }
    value.parse().ok().filter(|number: &f64| number.is_finite()).unwrap_or(f64::INFINITY)
}

/// Returns the time until `due_at_ms`. A time before 2001 is usually a delay or in seconds, so it has not passed.
fn remaining_ms(due_at_ms: f64, now_ms: u64) -> f64 {
    const YEAR_2001_MS: f64 = 1e12;
    if due_at_ms > 0.0 && due_at_ms < YEAR_2001_MS { f64::INFINITY } else { due_at_ms - now_ms as f64 }
}

/// Returns how long a message's own timing makes it wait after `now_ms`.
fn wait_ms(visible: Option<Visible>, now_ms: u64) -> f64 {
    match visible {
        Some(Visible::DueAtMs(due_at_ms)) => (due_at_ms as f64 - now_ms as f64).max(0.0),
        Some(Visible::DelayMs(delay_ms)) => delay_ms as f64,
        None => 0.0,
    }
}
