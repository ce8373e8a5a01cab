//! The options with which a gateway consumes for its clients.

use std::time::Duration;

use dwell_client::ConsumeOptions;
use dwell_pools::Flow;

use super::credit_window::CreditWindow;

/// The consumer session timeout. If a gateway crashes, its unacknowledged messages are redelivered after this timeout.
///
/// The timeout is long enough for a healthy gateway to reconnect to a new leader, but short enough to keep the
/// redelivery delay under five seconds, even if there is an election.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the options of a consumer that is listed as `name`, and whose buffered deliveries count toward `memory`.
pub fn consumer_options(name: &str, window: &CreditWindow, no_ack: bool, memory: Flow) -> ConsumeOptions {
    ConsumeOptions::default()
        .worker(name)
        .credit(window.credit())
        // Cap the consumer's flow-control credit at its prefetch count, because all consumers on a stream share a
        // fixed credit budget.
        .credit_max(window.credit_max(no_ack))
        // AMQP does not tell the gateway when a handler is free, so the client's credit is the only flow control.
        .always_prefetch(true)
        // Report a long outage to the AMQP client, which may be able to reach another node.
        .reconnect_forever(false)
        .session_timeout(SESSION_TIMEOUT)
        .memory(memory)
}
