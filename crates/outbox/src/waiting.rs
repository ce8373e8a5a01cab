//! Decides when to retry the rows that wait for a destination, and how many.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::batch::{BATCH_ROWS_MAX, Cause, Wait};

/// The time after which a destination is tried again. It doubles while the destination accepts nothing.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest pause is at least this for each destination, so that many of them cannot keep the relay writing.
const PAUSE_PER_DESTINATION: Duration = Duration::from_millis(50);

/// The values of the column `waits_for`, each with its next retry.
pub(crate) struct Waiting(BTreeMap<String, Retry>);

struct Retry {
    at: Instant,
    rows: usize,
    pause: Duration,
    /// The first row that the destination did not accept at the last attempt.
    rejected_id: Option<i64>,
}

impl Retry {
    fn new(at: Instant) -> Retry {
        Retry { at, rows: 1, pause: PAUSE_MIN, rejected_id: None }
    }
}

impl Waiting {
    pub fn new(destinations: Vec<String>, now: Instant) -> Waiting {
        Waiting(destinations.into_iter().map(|destination| (destination, Retry::new(now))).collect())
    }

    /// Returns the time of the next retry, or `None` if no row waits.
    pub fn next_retry(&self) -> Option<Instant> {
        self.0.values().map(|retry| retry.at).min()
    }

    /// Returns the destination that is most overdue, and the number of rows to try. Unless they have to wait again, it
    /// is due again at once, with twice as many.
    pub fn start_retry(&mut self, now: Instant) -> Option<(String, usize)> {
        let (destination, retry) = self.0.iter_mut().filter(|it| it.1.at <= now).min_by_key(|it| it.1.at)?;
        let rows = retry.rows;
        retry.at = now;
        retry.rows = BATCH_ROWS_MAX.min(2 * rows);
        Some((destination.clone(), rows))
    }

    /// Records that a destination did not accept some rows.
    pub fn record(&mut self, destination: &str, wait: &Wait, now: Instant) {
        let turn = PAUSE_PER_DESTINATION.saturating_mul(self.0.len() as u32);
        let retry = self.0.entry(destination.to_owned()).or_insert(Retry::new(now));
        let was_slowest = retry.pause == PAUSE_MAX;
        let first_id = wait.ids.first().copied();
        if std::mem::replace(&mut retry.rejected_id, first_id) == first_id {
            retry.pause = PAUSE_MAX.min(2 * retry.pause);
            retry.rows = 1;
        } else {
            retry.pause = PAUSE_MIN;
            retry.rows = retry.rows.div_ceil(4);
        }
        retry.at = now + if retry.pause == PAUSE_MAX { turn.max(PAUSE_MAX) } else { retry.pause };
        if let Cause::Full(explanation) = &wait.cause
            && retry.pause == PAUSE_MAX
            && !was_slowest
        {
            tracing::warn!(%destination, explanation, "rows are waiting for a full queue, a quota or disk space");
        }
    }

    /// Forgets a destination for which no row waits.
    pub fn remove(&mut self, destination: &str) {
        self.0.remove(destination);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_grow_while_there_is_room_and_back_off_while_there_is_none() {
        let now = Instant::now();
        let mut waiting = Waiting::new(vec!["q".into()], now);
        assert_eq!([(); 4].map(|()| waiting.start_retry(now).unwrap().1), [1, 2, 4, 8]);
        for (pause, rows) in [(PAUSE_MIN, 4), (2 * PAUSE_MIN, 1), (4 * PAUSE_MIN, 1)] {
            waiting.record("q", &Wait { ids: [7].into(), cause: Cause::Full(None) }, now);
            assert_eq!(waiting.start_retry(now + pause / 2), None);
            assert_eq!(waiting.start_retry(now + pause), Some(("q".into(), rows)));
        }
    }
}
