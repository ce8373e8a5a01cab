//! Limits how often a recurring event is logged.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(60);

/// A throttle that allows one log line per minute and counts the suppressed events.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<Option<LastLogged>>);

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    /// The number of events since the last log line.
    since: u64,
}

impl LogThrottle {
    /// Records an event. If it should be logged, returns the number of events since the last log line.
    pub fn should_log(&self) -> Option<u64> {
        let mut last = self.0.lock();
        let times = last.as_ref().map_or(1, |last| last.since + 1);
        match &mut *last {
            Some(last) if last.at.elapsed() < INTERVAL => {
                last.since = times;
                None
            }
            _ => {
                *last = Some(LastLogged { at: Instant::now(), since: 0 });
                Some(times)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn logs_the_first_event_and_then_once_a_minute() {
        let throttle = LogThrottle::default();
        assert_eq!([throttle.should_log(), throttle.should_log(), throttle.should_log()], [Some(1), None, None]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!([throttle.should_log(), throttle.should_log()], [Some(3), None]);
    }
}
