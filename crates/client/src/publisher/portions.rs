//! How many single messages are merged for an exchange, by what refusals have shown. Several queues count as the default exchange.
//!
//! What a request costs the cluster is bounded, and only the cluster knows what an exchange makes of a message. And a refusal is
//! dear, whatever its reason: all that was sent behind it is sent again, and a producer is left behind. So each round of them halves the
//! requests to its exchange, until they are taken, or each message travels alone.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::backlog::MERGED_MESSAGES_MAX;

/// Bindings change. But not sooner: the cluster keeps the outcomes of a producer that was left behind for a day.
const REMEMBERED_FOR: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Default)]
pub(super) struct Portions {
    /// Most messages of a request, and until when.
    by_exchange: HashMap<String, (usize, Instant)>,
}

impl Portions {
    /// Most messages of a request.
    pub(super) fn of(&self, exchange: &str, now: Instant) -> usize {
        let known = self.by_exchange.get(exchange).filter(|(_, until)| now < *until);
        known.map_or(MERGED_MESSAGES_MAX, |(messages, _)| *messages)
    }

    /// Takes note that a merged request was refused.
    pub(super) fn halve(&mut self, exchange: &str, now: Instant) {
        self.by_exchange.retain(|_, (_, until)| now < *until);
        let messages = self.of(exchange, now).div_ceil(2);
        self.by_exchange.insert(exchange.to_owned(), (messages, now + REMEMBERED_FOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_halves_the_requests_to_its_exchange_for_an_hour() {
        let (mut portions, now) = (Portions::default(), Instant::now());
        portions.halve("wide", now);
        assert_eq!([portions.of("wide", now), portions.of("narrow", now)], [128, 256]);
        (0..20).for_each(|_| portions.halve("wide", now));
        assert_eq!([portions.of("wide", now), portions.of("wide", now + REMEMBERED_FOR)], [1, 256]);
    }
}
