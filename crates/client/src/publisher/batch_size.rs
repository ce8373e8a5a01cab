//! Per-exchange batch size limits. A limit is lowered when the server rejects a batch. A batch that is published
//! directly to several queues uses the default exchange's limit.
//!
//! The cluster rejects requests that would take too much work to route. The client cannot predict this, because it does
//! not know how many queues an exchange routes to. Rejections are expensive, since all later requests must be resent
//! under a new producer ID. The client therefore halves the exchange's limit after each round of rejections, until
//! batches are accepted or contain a single message.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::backlog::MERGED_MESSAGES_MAX;

/// How long a reduced batch size limit stays in effect. The limit must expire, because bindings can change. However,
/// trying a larger batch is costly, so it should happen rarely: each rejection forces the publisher to use a new
/// producer ID, and the cluster retains the old producer's results for a day.
const LIMIT_TTL: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Default)]
pub(super) struct BatchSize {
    /// Each exchange's batch size limit, and the time at which that limit expires.
    by_exchange: HashMap<String, (usize, Instant)>,
}

impl BatchSize {
    /// Returns the maximum number of messages per request for `exchange`.
    pub(super) fn of(&self, exchange: &str, now: Instant) -> usize {
        let known = self.by_exchange.get(exchange).filter(|(_, until)| now < *until);
        known.map_or(MERGED_MESSAGES_MAX, |(messages, _)| *messages)
    }

    /// Halves the limit for `exchange` after a merged request was rejected.
    pub(super) fn halve(&mut self, exchange: &str, now: Instant) {
        self.by_exchange.retain(|_, (_, until)| now < *until);
        let messages = self.of(exchange, now).div_ceil(2);
        self.by_exchange.insert(exchange.to_owned(), (messages, now + LIMIT_TTL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_halves_the_exchange_batch_size_for_an_hour() {
        let mut batch_size = BatchSize::default();
        let now = Instant::now();
        batch_size.halve("wide", now);
        assert_eq!([batch_size.of("wide", now), batch_size.of("narrow", now)], [128, 256]);
        (0..20).for_each(|_| batch_size.halve("wide", now));
        assert_eq!([batch_size.of("wide", now), batch_size.of("wide", now + LIMIT_TTL)], [1, 256]);
    }
}
