//! Replaces Celery's chain of delay queues with one delayed publish.
//!
//! With quorum queues, Celery delays a task through a chain of 28 queues with TTLs of 1, 2, 4, … seconds. Each queue
//! dead-letters to the next. The routing key starts with the delay in seconds, written as dot-separated binary digits.
//! Each digit corresponds to one queue, and the message waits in that queue if the digit is 1.
//!
//! The gateway instead publishes the message directly to the exchange at the end of the chain, with the total delay.
//! The message is stored once, and can be browsed and recalled in its destination queue while it waits.
//!
//! The exchange names match kombu 5.5 and later (`kombu/transport/native_delayed_delivery.py`).

use std::time::Duration;

const DIGITS: usize = 28;
/// The name of the first exchange in Celery's chain of delay queues. Applications may add a common prefix to the
/// `ENTRY` and `EXIT` exchange names.
const ENTRY: &str = "celery_delayed_27";
const EXIT: &str = "celery_delayed_delivery";

/// Returns the exchange that a delayed Celery task would reach after passing through Celery's delay queues, along with
/// the task's total delay. Returns `None` for any other message.
pub fn exit(exchange: &str, routing_key: &str) -> Option<(String, Duration)> {
    let prefix = exchange.strip_suffix(ENTRY)?;
    let mut words = routing_key.split('.');
    let seconds = words.by_ref().take(DIGITS).try_fold((0, 0), |(count, seconds), digit| match digit {
        "0" => Some((count + 1, seconds * 2)),
        "1" => Some((count + 1, seconds * 2 + 1)),
        _ => None,
    });
    let (count, seconds) = seconds?;
    (count == DIGITS && words.next().is_some()).then(|| (format!("{prefix}{EXIT}"), Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seconds: u32, rest: &str) -> String {
        let digits: Vec<String> = format!("{seconds:028b}").chars().map(String::from).collect();
        digits.join(".") + rest
    }

    #[test]
    fn routing_key_encodes_the_delay_in_seconds() {
        let after = |seconds| exit("celery_delayed_27", &key(seconds, ".work")).map(|(_, delay)| delay.as_secs());
        assert_eq!([0, 1, 90, 268_435_455].map(after), [0, 1, 90, 268_435_455].map(Some));
    }

    #[test]
    fn exchange_prefix_is_preserved() {
        let (exchange, _) = exit("shop_celery_delayed_27", &key(3, ".a.b")).unwrap();
        assert_eq!(exchange, "shop_celery_delayed_delivery");
    }

    #[test]
    fn other_messages_are_routed_normally() {
        assert_eq!(exit("celery_delayed_26", &key(3, ".work")), None);
        assert_eq!(exit("celery_delayed_27", &key(3, "")), None);
        assert_eq!(exit("celery_delayed_27", "1.0.1.work"), None);
        assert_eq!(exit("celery_delayed_27", &key(3, ".work").replacen('0', "2", 1)), None);
    }
}
