//! Derives a queue's status from its vitals and recent activity, and explains it in words.

use dwell_machine::{GroupObstacle, LATE_AFTER_MS, Obstacle, RateLimit, Vitals};
use dwell_proto::v1::{self, QueueStatus, WaitCause};

use super::series::{Activity, FAILURE_WINDOW_MS};

/// The share of recent attempts that must have failed for a queue to be failing.
const FAILING_PERCENT: u64 = 10;

/// The health of a queue at one time.
pub struct Assessment {
    pub vitals: Vitals,
    pub(super) activity: Activity,
    pub(super) now_ms: u64,
    /// The reason that the queue is not being pushed. Only the leader knows it.
    pub(super) push_problem: Option<String>,
}

impl Assessment {
    /// Returns the most urgent status that applies.
    pub fn status(&self) -> QueueStatus {
        let Vitals { counts, is_paused, obstacle, .. } = &self.vitals;
        let should_wait = matches!(obstacle, Some(Obstacle::DeadLetter | Obstacle::AwaitingExpiry));
        if matches!(obstacle, Some(Obstacle::NamespacePaused)) {
            // Restored failures must not hide that nothing is delivered until an operator resumes the namespace.
            QueueStatus::Paused
        } else if self.lateness_ms() >= LATE_AFTER_MS && !should_wait {
            QueueStatus::Late
        } else if counts.failed > 0 || counts.retained > 0 || self.fails_often() || self.push_problem.is_some() {
            QueueStatus::Failing
        } else if *is_paused {
            QueueStatus::Paused
        } else if self.is_held() || obstacle.as_ref().is_some_and(|obstacle| *obstacle != Obstacle::AwaitingExpiry) {
            QueueStatus::Waiting
        } else {
            QueueStatus::Healthy
        }
    }

    /// Returns the reason that messages wait.
    pub fn cause(&self) -> WaitCause {
        if self.is_held() {
            return WaitCause::RateLimit;
        }
        self.obstacle().map_or(WaitCause::Unspecified, |obstacle| match obstacle {
            Obstacle::Paused => WaitCause::Paused,
            Obstacle::NamespacePaused => WaitCause::NamespacePaused,
            Obstacle::ConcurrencyLimit(_) | Obstacle::Group(_, GroupObstacle::ConcurrencyLimit(_)) => {
                WaitCause::ConcurrencyLimit
            }
            Obstacle::RateLimit(_) | Obstacle::Group(_, GroupObstacle::RateLimit(_)) => WaitCause::RateLimit,
            Obstacle::Group(_, GroupObstacle::Running(_) | GroupObstacle::Retrying(_)) => WaitCause::BlockedGroup,
            Obstacle::EarlierVersion => WaitCause::EarlierVersion,
            Obstacle::Suspect => WaitCause::Suspect,
            Obstacle::NoConsumers | Obstacle::Disconnected => WaitCause::NoConsumers,
            Obstacle::Busy => WaitCause::SlowHandlers,
            Obstacle::PushStopped => WaitCause::PushStopped,
            Obstacle::SlowEndpoint => WaitCause::SlowEndpoint,
            Obstacle::DeadLetter => WaitCause::DeadLetters,
            Obstacle::AwaitingExpiry => WaitCause::AwaitingExpiry,
            Obstacle::LowDisk => WaitCause::LowDisk,
        })
    }

    /// Returns the current rates, or `None` if the queue has not been sampled since this replica started.
    pub fn rates(&self) -> Option<v1::QueueRates> {
        self.activity.rates
    }

    /// Returns the API form. A group's name is message content, so it appears only if the user `may_browse`.
    pub fn to_api(&self, may_browse: bool) -> v1::QueueHealth {
        let blocking_sequence = match self.obstacle() {
            Some(Obstacle::Group(_, GroupObstacle::Running(sequence) | GroupObstacle::Retrying(sequence))) => *sequence,
            _ => 0,
        };
        let explanation = self.explain(may_browse);
        v1::QueueHealth {
            status: self.status().into(),
            cause: self.cause().into(),
            explanation,
            blocking_sequence,
            recent_attempts: self.activity.attempts,
            recent_failures: self.activity.failures,
        }
    }

    fn lateness_ms(&self) -> u64 {
        self.vitals.waiting_since_ms.map_or(0, |since_ms| self.now_ms.saturating_sub(since_ms))
    }

    fn fails_often(&self) -> bool {
        let Activity { attempts, failures, .. } = self.activity;
        failures > 0 && failures.saturating_mul(100) >= attempts.saturating_mul(FAILING_PERCENT)
    }

    /// Returns whether messages wait because the push endpoint has asked for a pause, and for no longer-lasting reason.
    fn is_held(&self) -> bool {
        self.now_ms < self.vitals.push_held_until_ms && !self.vitals.is_paused && self.push_problem.is_none()
    }

    fn obstacle(&self) -> Option<&Obstacle> {
        if self.is_held() {
            return None;
        }
        // A worker that polls has neither a session nor a lease between two messages.
        let is_polled = self.rates().is_some_and(|rates| rates.acknowledged > 0.0);
        match self.vitals.obstacle.as_ref()? {
            Obstacle::NoConsumers if is_polled && self.lateness_ms() >= LATE_AFTER_MS => Some(&Obstacle::Busy),
            obstacle => Some(obstacle),
        }
    }

    fn explain(&self, may_browse: bool) -> String {
        let (counts, Activity { attempts, failures, .. }) = (self.vitals.counts, self.activity);
        let mut sentences = Vec::new();
        sentences.extend(self.push_problem.iter().map(|problem| format!("Push has stopped: {problem}.")));
        if self.is_held() {
            let wait = plural((self.vitals.push_held_until_ms - self.now_ms).div_ceil(1000), "second");
            sentences.push(format!("The endpoint answered 429 (Too Many Requests), so push resumes in {wait}."));
        }
        if self.fails_often() {
            let (attempts, minutes) = (plural(attempts, "attempt"), FAILURE_WINDOW_MS / 60_000);
            sentences.push(format!("{failures} of {attempts} failed in the last {minutes} minutes."));
        }
        if counts.failed > 0 {
            sentences.push(format!("{} must be retried or recalled.", plural(counts.failed, "failed message")));
        }
        if counts.retained > 0 {
            let retained = plural(counts.retained, "retained message");
            sentences
                .push(format!("{retained} cannot be routed, because the target is missing or does not accept more."));
        }
        if let Some(obstacle) = self.obstacle().or(self.vitals.is_paused.then_some(&Obstacle::Paused)) {
            let position = if self.status() == QueueStatus::Failing { sentences.len() } else { 0 };
            sentences.insert(position, self.describe(obstacle, may_browse));
        }
        if sentences.is_empty() { "No messages are waiting.".to_owned() } else { sentences.join(" ") }
    }

    fn describe(&self, obstacle: &Obstacle, may_browse: bool) -> String {
        match obstacle {
            Obstacle::Paused => "The queue is paused. Resume it to deliver messages.".to_owned(),
            Obstacle::NamespacePaused => {
                "The namespace is paused after a restore. Resume it with `dwell namespace resume`.".to_owned()
            }
            Obstacle::ConcurrencyLimit(max) => {
                format!(
                    "The concurrency limit of {max} is reached. Check the leased messages, or raise `concurrency_max`."
                )
            }
            Obstacle::RateLimit(limit) => {
                format!("The rate limit of {} is reached. Raise `rate_limit` to deliver faster.", rate(*limit))
            }
            Obstacle::Group(name, obstacle) if may_browse => {
                describe_group(&format!("Group `{}`", name.escape_debug()), *obstacle)
            }
            Obstacle::Group(_, obstacle) => describe_group("A group", *obstacle),
            Obstacle::EarlierVersion => "A message waits for a running message with the same ID to finish.".to_owned(),
            Obstacle::Suspect => "A message that may have crashed a consumer waits for an idle consumer.".to_owned(),
            Obstacle::NoConsumers => "The queue has no consumers. Start a worker.".to_owned(),
            Obstacle::Disconnected => {
                "The active consumers have disconnected. Check that the workers are running.".to_owned()
            }
            Obstacle::Busy => self.describe_workers(),
            Obstacle::PushStopped => "Messages are waiting for push to start.".to_owned(),
            Obstacle::SlowEndpoint => {
                "Messages are waiting for earlier push requests. Check the endpoint, or raise `push.concurrency`."
                    .to_owned()
            }
            Obstacle::DeadLetter => {
                "The queue stores dead letters, which wait until they are retried or recalled.".to_owned()
            }
            Obstacle::AwaitingExpiry => "The queue delays messages until they expire and are dead-lettered.".to_owned(),
            Obstacle::LowDisk => {
                "Due messages are not routed, because a disk is nearly full. Free disk space.".to_owned()
            }
        }
    }

    fn describe_workers(&self) -> String {
        let leased = self.vitals.counts.leased;
        let held = plural(leased, "message");
        match self.rates().filter(|rates| rates.acknowledged > 0.0) {
            _ if self.lateness_ms() < LATE_AFTER_MS => "Messages are waiting for a free worker.".to_owned(),
            Some(v1::QueueRates { acknowledged, published, .. }) => format!(
                "The handlers are too slow for the backlog: they finish {acknowledged:.1} messages per second, and \
                 {published:.1} are published. Add workers, or raise their concurrency."
            ),
            None if leased == 0 => {
                "The consumers are connected, but are not asking for messages. Check the workers.".to_owned()
            }
            None => format!(
                "The handlers are slow or stuck: they hold {held} and take no more. Check the workers, or add some."
            ),
        }
    }
}

fn describe_group(group: &str, obstacle: GroupObstacle) -> String {
    match obstacle {
        GroupObstacle::Running(sequence) => {
            format!(
                "{group} is blocked by message {sequence}, which is still running. A group runs one message at a time."
            )
        }
        GroupObstacle::Retrying(sequence) => {
            format!(
                "{group} is blocked by message {sequence}, which awaits a retry. Reschedule or recall that message."
            )
        }
        GroupObstacle::ConcurrencyLimit(max) => {
            format!("{group} has reached its concurrency limit of {max}. Raise `group_concurrency_max` to run more.")
        }
        GroupObstacle::RateLimit(limit) => {
            format!(
                "{group} has reached its rate limit of {}. Raise `group_rate_limit` to deliver faster.",
                rate(limit)
            )
        }
    }
}

fn rate(RateLimit { count, interval_ms, burst }: RateLimit) -> String {
    dwell_proto::rate::format(v1::RateLimit { count, interval_ms: interval_ms.cast_signed(), burst })
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(obstacle: Obstacle, now_ms: u64) -> Assessment {
        let vitals = Vitals { waiting_since_ms: Some(0), obstacle: Some(obstacle), ..Vitals::default() };
        Assessment { vitals, activity: Activity::default(), now_ms, push_problem: None }
    }

    #[test]
    fn waiting_becomes_late_unless_the_queue_is_meant_for_it() {
        assert_eq!(waiting(Obstacle::NoConsumers, LATE_AFTER_MS - 1).status(), QueueStatus::Waiting);
        for (obstacle, status, cause) in [
            (Obstacle::NoConsumers, QueueStatus::Late, WaitCause::NoConsumers),
            (Obstacle::LowDisk, QueueStatus::Late, WaitCause::LowDisk),
            (Obstacle::Suspect, QueueStatus::Late, WaitCause::Suspect),
            (Obstacle::DeadLetter, QueueStatus::Waiting, WaitCause::DeadLetters),
            (Obstacle::AwaitingExpiry, QueueStatus::Healthy, WaitCause::AwaitingExpiry),
        ] {
            let queue = waiting(obstacle, LATE_AFTER_MS);
            assert_eq!((queue.status(), queue.cause()), (status, cause));
        }
    }

    #[test]
    fn a_paused_namespace_outranks_lateness_and_failures() {
        let mut queue = waiting(Obstacle::NamespacePaused, LATE_AFTER_MS);
        queue.vitals.is_paused = true;
        queue.vitals.counts.failed = 1;
        let health = queue.to_api(false);
        assert_eq!(health.status(), QueueStatus::Paused);
        assert!(health.explanation.starts_with("The namespace is paused"), "{health:?}");
        assert!(health.explanation.contains("1 failed message"), "{health:?}");
    }

    #[test]
    fn a_push_hold_is_the_cause_until_it_ends() {
        let mut queue = waiting(Obstacle::SlowEndpoint, 500);
        queue.vitals.push_held_until_ms = 2000;
        let health = queue.to_api(false);
        assert_eq!((health.status(), health.cause()), (QueueStatus::Waiting, WaitCause::RateLimit));
        assert!(health.explanation.ends_with("push resumes in 2 seconds."), "{health:?}");
        queue.now_ms = 2000;
        assert_eq!(queue.cause(), WaitCause::SlowEndpoint);
    }

    #[test]
    fn rare_failures_do_not_make_a_queue_failing() {
        for (attempts, status) in [(10, QueueStatus::Failing), (11, QueueStatus::Healthy)] {
            let activity = Activity { rates: None, attempts, failures: 1 };
            let health =
                Assessment { vitals: Vitals::default(), activity, now_ms: 0, push_problem: None }.to_api(false);
            assert_eq!((health.status(), health.recent_failures, health.recent_attempts), (status, 1, attempts));
        }
    }

    #[test]
    fn workers_that_poll_count_as_consumers() {
        let mut queue = waiting(Obstacle::NoConsumers, LATE_AFTER_MS);
        queue.activity.rates = Some(v1::QueueRates { acknowledged: 1.0, ..Default::default() });
        assert_eq!(queue.cause(), WaitCause::SlowHandlers);
    }

    #[test]
    fn a_group_is_named_only_to_users_who_may_browse() {
        let queue = waiting(Obstacle::Group("ada".into(), GroupObstacle::Retrying(7)), 0);
        assert_eq!([true, false].map(|may| queue.to_api(may).explanation.contains("ada")), [true, false]);
    }
}
