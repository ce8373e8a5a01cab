//! A relay's view of its own health, for its log, its health check and `dwell status`.

use std::iter::successors;
use std::time::{Duration, Instant};

use dwell_client::OutboxReport;

use crate::backlog::Backlog;
use crate::lease::LEASE_DURATION;

/// The age of a row from which the relay is behind.
const LAG_MAX: Duration = Duration::from_secs(60);
/// The age from which an observation of the outbox proves nothing.
const OBSERVATION_AGE_MAX: Duration = Duration::from_secs(5);
/// The time for which a relay reports after it has last renewed its lease. Dwell must learn why it could not renew it.
const REPORTING_PERIOD: Duration = LEASE_DURATION.saturating_add(OBSERVATION_AGE_MAX);
/// The time for which a standby still reports its last error. Relays that all have the same error take turns, and
/// would otherwise hide it half of the time.
const HANDOVER_PERIOD: Duration = Duration::from_secs(10);
/// The maximum size of the problem in a report.
const PROBLEM_BYTES_MAX: usize = 1024;
const ROWS_FAILED: &str =
    "Rows have failed: see `error` in the table outbox_failed, then run `dwell outbox retry` or delete them.";

/// The activity of a relay.
#[derive(Debug, Default, PartialEq)]
pub(crate) enum State {
    #[default]
    Starting,
    StandingBy,
    Relaying,
    /// The description of an error.
    Failing(String),
}

/// The latest observations of a relay.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub state: State,
    /// The name of the outbox, once PostgreSQL has been reached.
    pub name: Option<String>,
    /// The last time at which this relay was known to be the active one.
    pub active_at: Option<Instant>,
    /// The error after which this relay has last left the outbox to another, and when it did.
    pub handed_over: Option<(String, Instant)>,
    pub backlog: Backlog,
    pub observed_at: Option<Instant>,
    /// The result of the last report or, for a standby, of the last check that it could take over.
    pub contact: Option<Result<(), String>>,
}

impl Health {
    /// Enters `state`, and returns whether that is a change. Only changes are logged, because a state can last for days.
    pub fn enter(&mut self, state: State) -> bool {
        if state == State::StandingBy {
            self.active_at = None;
        }
        match (&self.state, &state) {
            (State::Failing(error), State::StandingBy) => self.handed_over = Some((error.clone(), Instant::now())),
            (_, State::Relaying) => self.handed_over = None,
            _ => {}
        }
        std::mem::replace(&mut self.state, state) != self.state
    }

    /// Returns a sentence for each thing that needs an operator. A healthy relay has none.
    pub fn problems(&self, now: Instant) -> Vec<String> {
        let mut problems = self.outbox_problems(now);
        if let Some((error, at)) = self.handed_over.as_ref().filter(|_| self.state == State::StandingBy)
            && now.saturating_duration_since(*at) < HANDOVER_PERIOD
        {
            problems.insert(0, format!("The relay has just failed, and another has taken over: {error}."));
        }
        match &self.contact {
            Some(Ok(())) => {}
            Some(Err(error)) => problems.push(format!("The relay cannot use Dwell: {error}.")),
            None => problems.push("The relay has not reached Dwell yet.".to_owned()),
        }
        problems
    }

    /// Returns the report for Dwell, unless another relay may be the active one.
    pub fn report(&self, now: Instant) -> Option<OutboxReport> {
        self.active_at.filter(|active_at| now - *active_at < REPORTING_PERIOD)?;
        let mut problem = self.outbox_problems(now).join(" ");
        problem.truncate(problem.floor_char_boundary(PROBLEM_BYTES_MAX));
        Some(OutboxReport {
            name: self.name.clone()?,
            lag_ms: (1000.0 * self.backlog.lag_seconds) as u64,
            failed_rows: self.backlog.failed_rows,
            problem,
        })
    }

    /// Returns sentences that stay the same while nothing changes, because Dwell stores each new text.
    fn outbox_problems(&self, now: Instant) -> Vec<String> {
        let Backlog { lag_seconds, failed_rows, refused } = &self.backlog;
        let mut problems = Vec::new();
        match (&self.state, self.observed_at) {
            (State::Failing(error), _) => problems.push(format!("The relay keeps failing: {error}.")),
            (_, None) => problems.push("The relay has not reached PostgreSQL yet.".to_owned()),
            (_, Some(observed_at)) if now - observed_at > OBSERVATION_AGE_MAX => {
                problems.push(format!("PostgreSQL has not answered for more than {OBSERVATION_AGE_MAX:?}."));
            }
            _ => {}
        }
        problems.extend(refused.iter().map(|(id, error)| format!("Row {id} waits: {error}.")));
        if *lag_seconds > LAG_MAX.as_secs_f64() {
            problems.push(format!("The relay is behind: a row has waited for more than {LAG_MAX:?}."));
        }
        if *failed_rows > 0 {
            problems.push(ROWS_FAILED.to_owned());
        }
        problems
    }
}

/// Returns the messages of an error and its sources.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    Vec::from_iter(successors(Some(error), |&error| error.source()).map(|error| error.to_string())).join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy(now: Instant) -> Health {
        Health {
            state: State::Relaying,
            name: Some("shop.dwell".into()),
            active_at: Some(now),
            observed_at: Some(now),
            contact: Some(Ok(())),
            ..Health::default()
        }
    }

    #[test]
    fn a_relay_that_has_failed_reports_the_error_for_a_while_after_another_takes_over() {
        let mut health = healthy(Instant::now());
        health.enter(State::Failing("the journal does not match".into()));
        health.enter(State::StandingBy);
        let now = Instant::now();
        assert!(health.problems(now)[0].contains("the journal does not match"));

        let later = now + HANDOVER_PERIOD;
        health.observed_at = Some(later);
        assert_eq!(health.problems(later), [""; 0]);
    }

    #[test]
    fn a_relay_is_healthy_only_with_a_recent_observation_that_shows_no_problem() {
        let now = Instant::now();
        assert_eq!(healthy(now).problems(now), [""; 0]);
        assert_eq!(healthy(now).problems(now + 2 * OBSERVATION_AGE_MAX).len(), 1);
        assert_eq!(Health::default().problems(now).len(), 2);
        for backlog in [
            Backlog { lag_seconds: 61.0, ..Backlog::default() },
            Backlog { failed_rows: 1, ..Backlog::default() },
            Backlog { refused: Some((7, "no permission".into())), ..Backlog::default() },
        ] {
            assert_eq!(Health { backlog, ..healthy(now) }.problems(now).len(), 1);
        }
    }

    #[test]
    fn a_relay_reports_its_error_until_another_may_have_taken_over() {
        let now = Instant::now();
        let health = Health { state: State::Failing("é".repeat(PROBLEM_BYTES_MAX)), ..healthy(now) };
        assert!((1..=PROBLEM_BYTES_MAX).contains(&health.report(now).unwrap().problem.len()));
        assert!(health.report(now + REPORTING_PERIOD).is_none());
    }

    #[test]
    fn a_database_that_hangs_is_reported() {
        let now = Instant::now();
        assert!(healthy(now).report(now + LEASE_DURATION).unwrap().problem.contains("PostgreSQL"));
    }
}
