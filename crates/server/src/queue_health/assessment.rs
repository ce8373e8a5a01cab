//! Derives a queue's status from its vitals and recent activity, and explains it in words.

use dwell_machine::{Abandonment, GroupObstacle, LATE_AFTER_MS, Obstacle, RateLimit, Vitals};
use dwell_proto::v1::{self, QueueStatus, WaitCause};

use super::series::{Activity, FAILURE_WINDOW_MS};
use crate::admission::units::format_duration;

/// The share of recent attempts that must have failed for a queue to be failing.
const FAILING_PERCENT: u64 = 10;
/// The shortest time for which an abandoned message makes its queue failing.
pub(super) const ABANDONMENT_MS_MIN: u64 = 3_600_000;

/// The health of a queue at one time.
pub struct Assessment {
    pub vitals: Vitals,
    pub(super) activity: Activity,
    pub(super) now_ms: u64,
    /// The reason that the queue is not being pushed. Only the leader knows it.
    pub(super) push_problem: Option<String>,
}

impl Assessment {
    /// Returns the most harmful status that applies, and the main reason for it.
    pub fn verdict(&self) -> (QueueStatus, WaitCause) {
        // Restored failures must not hide that nothing is delivered until an operator resumes the namespace.
        if self.vitals.obstacle == Some(Obstacle::NamespacePaused) {
            return (QueueStatus::Paused, WaitCause::NamespacePaused);
        }
        if let Some(cause) = self.stall() {
            return (QueueStatus::Stalled, cause);
        }
        if let Some(cause) = self.failure() {
            return (QueueStatus::Failing, cause);
        }
        if self.vitals.is_paused {
            return (QueueStatus::Paused, WaitCause::Paused);
        }
        if self.vitals.is_closed {
            return (QueueStatus::Closed, WaitCause::Closed);
        }

        match self.wait_cause() {
            WaitCause::Unspecified if self.lacks_workers() => (QueueStatus::Waiting, WaitCause::NoConsumers),
            cause @ (WaitCause::Unspecified | WaitCause::AwaitingExpiry) => (QueueStatus::Healthy, cause),
            cause if self.lateness_ms() >= LATE_AFTER_MS => (QueueStatus::Late, cause),
            cause => (QueueStatus::Waiting, cause),
        }
    }

    /// Returns the most harmful status that applies.
    pub fn status(&self) -> QueueStatus {
        self.verdict().0
    }

    /// Returns the reason that a due message has not succeeded in time, if there is such a message.
    fn stall(&self) -> Option<WaitCause> {
        if !self.is_open() {
            None
        } else if self.waits_too_long() {
            Some(self.wait_cause())
        } else if self.vitals.stalled_retries > 0 {
            Some(WaitCause::Retries)
        } else {
            self.runs_too_long().then_some(WaitCause::StillRunning)
        }
    }

    /// Returns the most harmful reason that work is not getting done, however recently it was due.
    fn failure(&self) -> Option<WaitCause> {
        let vitals = &self.vitals;
        let causes = [
            (self.push_problem.is_some(), WaitCause::PushStopped),
            (vitals.obstacle == Some(Obstacle::DeadLetter), WaitCause::DeadLetters),
            (vitals.counts.failed > 0, WaitCause::FailedMessages),
            (vitals.counts.retained > 0, WaitCause::RetainedMessages),
            (self.abandonment().is_some(), WaitCause::AbandonedMessages),
            (vitals.has_failing_schedule, WaitCause::ScheduleFailing),
            (self.fails_often(), WaitCause::FailedAttempts),
        ];
        causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
    }

    /// Returns the reason that the oldest ready message waits.
    fn wait_cause(&self) -> WaitCause {
        if self.is_held() {
            return WaitCause::RateLimit;
        }
        self.obstacle().map_or(WaitCause::Unspecified, |obstacle| match obstacle {
            Obstacle::Paused => WaitCause::Paused,
            Obstacle::Closed => WaitCause::Closed,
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
        let (status, cause) = self.verdict();
        v1::QueueHealth {
            status: status.into(),
            cause: cause.into(),
            explanation,
            blocking_sequence,
            recent_attempts: self.activity.attempts,
            recent_failures: self.activity.failures,
            opens_at_ms: self.vitals.opens_at_ms.map_or(0, u64::cast_signed),
        }
    }

    fn is_open(&self) -> bool {
        !self.vitals.is_paused && !self.vitals.is_closed
    }

    fn lateness_ms(&self) -> u64 {
        self.vitals.waiting_since_ms.map_or(0, |since_ms| self.now_ms.saturating_sub(since_ms))
    }

    /// Returns whether the oldest ready message has exceeded the limit, and is not meant to wait.
    fn waits_too_long(&self) -> bool {
        let is_stored = matches!(self.vitals.obstacle, Some(Obstacle::DeadLetter | Obstacle::AwaitingExpiry));
        let waited_ms = self.lateness_ms().saturating_add(self.vitals.waited_earlier_ms);
        waited_ms >= self.vitals.stalled_after_ms && !is_stored && !self.drains_at_rate_limit()
    }

    /// Returns whether the workers take messages as fast as a rate limit allows. Without workers, its tokens go unused.
    fn drains_at_rate_limit(&self) -> bool {
        let is_throttled = |margin_ms: u64| {
            self.vitals.throttled_until_ms.is_some_and(|until_ms| self.now_ms < until_ms.saturating_add(margin_ms))
        };
        match self.vitals.obstacle {
            Some(Obstacle::Group(_, GroupObstacle::RateLimit(_))) => true,
            // Other messages use the tokens, and this one waits for something else.
            Some(Obstacle::Group(..) | Obstacle::EarlierVersion | Obstacle::Suspect) => false,
            // A replica learns a little later that the next token was taken.
            Some(Obstacle::RateLimit(_)) => is_throttled(LATE_AFTER_MS),
            _ => is_throttled(0),
        }
    }

    fn runs_too_long(&self) -> bool {
        let is_too_long = |since_ms| self.now_ms.saturating_sub(since_ms) >= self.vitals.stalled_after_ms;
        self.vitals.running_since_ms.is_some_and(is_too_long)
    }

    /// Returns the last abandonment, unless the queue has recovered from it.
    fn abandonment(&self) -> Option<Abandonment> {
        let is_recent = |last: &Abandonment| self.now_ms.saturating_sub(last.at_ms) < ABANDONMENT_MS_MIN;
        self.vitals.abandonment.filter(|last| is_recent(last) || !last.has_succeeded_since)
    }

    /// Returns whether nobody would take the scheduled messages. A worker that polls shows only in recent attempts.
    fn lacks_workers(&self) -> bool {
        self.vitals.is_unattended && self.activity.attempts == 0
    }

    fn fails_often(&self) -> bool {
        let Activity { attempts, failures, .. } = self.activity;
        failures > 0 && failures.saturating_mul(100) >= attempts.saturating_mul(FAILING_PERCENT)
    }

    /// Returns whether messages wait because the push endpoint has asked for a pause, and for no longer-lasting reason.
    fn is_held(&self) -> bool {
        self.now_ms < self.vitals.push_held_until_ms && self.is_open() && self.push_problem.is_none()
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
        let (status, cause) = self.verdict();
        let mut sentences = self.describe_stalls();
        sentences.extend(self.describe_failures());

        let withholding = if self.vitals.is_paused { &Obstacle::Paused } else { &Obstacle::Closed };
        if let Some(obstacle) = self.obstacle().or((!self.is_open()).then_some(withholding)) {
            let is_main_cause = status != QueueStatus::Failing && cause == self.wait_cause();
            let position = if is_main_cause { 0 } else { sentences.len() };
            sentences.insert(position, self.describe(obstacle, may_browse));
        } else if self.lacks_workers() {
            sentences.push(
                "Messages are scheduled, but no consumer is connected. That is normal if the workers poll, or start \
                 on demand."
                    .to_owned(),
            );
        }

        if sentences.is_empty() { "No messages are waiting.".to_owned() } else { sentences.join(" ") }
    }

    fn describe_stalls(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        if !self.is_open() {
            return sentences;
        }

        let limit = format_duration(self.vitals.stalled_after_ms);
        if self.vitals.waited_earlier_ms > 0 && self.waits_too_long() {
            sentences.push("A message was already waiting before the queue was last closed or paused.".to_owned());
        }
        if self.vitals.stalled_retries > 0 {
            let messages = plural(self.vitals.stalled_retries, "message");
            sentences.push(format!(
                "Retries keep {messages} from succeeding within {limit}. Fix the errors, or raise `stalled_after`."
            ));
        }
        if self.runs_too_long() {
            sentences.push(format!(
                "A message has been due for at least {limit}, and is still running. Check its worker, or raise \
                 `stalled_after`."
            ));
        }
        sentences
    }

    fn describe_failures(&self) -> Vec<String> {
        let counts = self.vitals.counts;
        let Activity { attempts, failures, .. } = self.activity;
        let mut sentences = Vec::new();

        sentences.extend(self.push_problem.iter().map(|problem| format!("Push has stopped: {problem}.")));
        if self.is_held() {
            let wait = plural((self.vitals.push_held_until_ms - self.now_ms).div_ceil(1000), "second");
            sentences.push(format!("The endpoint answered 429 (Too Many Requests), so push resumes in {wait}."));
        }
        if counts.failed > 0 {
            sentences.push(format!("{} must be retried or recalled.", plural(counts.failed, "failed message")));
        }
        if counts.retained > 0 {
            let retained = plural(counts.retained, "retained message");
            sentences
                .push(format!("{retained} cannot be routed, because the target is missing or does not accept more."));
        }
        if let Some(last) = self.abandonment() {
            let age = plural(self.now_ms.saturating_sub(last.at_ms) / 60_000, "minute");
            let since = if last.has_succeeded_since { "" } else { ", and none has succeeded since" };
            sentences.push(format!("A message was dropped or dead-lettered {age} ago{since}."));
        }
        if self.vitals.has_failing_schedule {
            sentences
                .push("A schedule that publishes to this queue is suspended, or its firing has failed.".to_owned());
        }
        if self.fails_often() {
            let attempts = plural(attempts, "attempt");
            let minutes = FAILURE_WINDOW_MS / 60_000;
            sentences.push(format!("{failures} of {attempts} failed in the last {minutes} minutes."));
        }
        sentences
    }

    fn describe(&self, obstacle: &Obstacle, may_browse: bool) -> String {
        match obstacle {
            Obstacle::Paused => match self.opens_in() {
                Some(wait) => format!("The queue is paused, and delivers again in {wait}."),
                None => "The queue is paused. Resume it to deliver messages.".to_owned(),
            },
            Obstacle::Closed => match self.opens_in() {
                Some(wait) => format!("The queue's calendar is closed, and opens in {wait}."),
                None => "The queue's calendar is closed for at least 10 years. Check its dates.".to_owned(),
            },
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

    /// Formats the time until a paused or closed queue delivers again, if that is known.
    fn opens_in(&self) -> Option<String> {
        self.vitals.opens_at_ms.map(|at_ms| format_duration(at_ms.saturating_sub(self.now_ms).max(1000)))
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
                "{group} is blocked by message {sequence}, which is snoozed or awaits a retry. Reschedule or recall \
                 that message."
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

    const STALLED_AFTER_MS: u64 = 60_000;

    fn idle(now_ms: u64) -> Assessment {
        let vitals = Vitals { stalled_after_ms: STALLED_AFTER_MS, ..Vitals::default() };
        Assessment { vitals, activity: Activity::default(), now_ms, push_problem: None }
    }

    fn waiting(obstacle: Obstacle, now_ms: u64) -> Assessment {
        let mut queue = idle(now_ms);
        queue.vitals.waiting_since_ms = Some(0);
        queue.vitals.obstacle = Some(obstacle);
        queue
    }

    #[test]
    fn waiting_becomes_late_and_then_stalled_unless_the_queue_is_meant_for_it() {
        use QueueStatus::{Failing, Healthy, Late, Stalled, Waiting};

        for (obstacle, statuses, cause) in [
            (Obstacle::NoConsumers, [Waiting, Late, Stalled], WaitCause::NoConsumers),
            (Obstacle::LowDisk, [Waiting, Late, Stalled], WaitCause::LowDisk),
            (Obstacle::Suspect, [Waiting, Late, Stalled], WaitCause::Suspect),
            (Obstacle::DeadLetter, [Failing; 3], WaitCause::DeadLetters),
            (Obstacle::AwaitingExpiry, [Healthy; 3], WaitCause::AwaitingExpiry),
        ] {
            for (now_ms, status) in [LATE_AFTER_MS - 1, LATE_AFTER_MS, STALLED_AFTER_MS].into_iter().zip(statuses) {
                assert_eq!(waiting(obstacle.clone(), now_ms).verdict(), (status, cause));
            }
        }
    }

    #[test]
    fn a_failure_outranks_lateness() {
        let mut queue = waiting(Obstacle::NoConsumers, LATE_AFTER_MS);
        queue.vitals.has_failing_schedule = true;
        assert_eq!(queue.verdict(), (QueueStatus::Failing, WaitCause::ScheduleFailing));
    }

    #[test]
    fn a_dead_letter_does_not_hide_a_hung_handler() {
        let mut queue = waiting(Obstacle::DeadLetter, STALLED_AFTER_MS);
        queue.vitals.running_since_ms = Some(0);
        assert_eq!(queue.verdict(), (QueueStatus::Stalled, WaitCause::StillRunning));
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
    fn a_closed_queue_says_when_it_opens_even_if_it_is_failing() {
        let mut queue = idle(1000);
        queue.vitals.is_closed = true;
        queue.vitals.opens_at_ms = Some(7_201_000);

        for (failed, status) in [(0, QueueStatus::Closed), (1, QueueStatus::Failing)] {
            queue.vitals.counts.failed = failed;
            let health = queue.to_api(false);
            assert_eq!((health.status(), health.opens_at_ms), (status, 7_201_000));
            assert!(health.explanation.ends_with("opens in 2 hours."), "{health:?}");
        }
    }

    #[test]
    fn a_push_hold_is_the_cause_until_it_ends() {
        let mut queue = waiting(Obstacle::SlowEndpoint, 500);
        queue.vitals.push_held_until_ms = 2000;
        let health = queue.to_api(false);
        assert_eq!((health.status(), health.cause()), (QueueStatus::Waiting, WaitCause::RateLimit));
        assert!(health.explanation.ends_with("push resumes in 2 seconds."), "{health:?}");
        queue.now_ms = 2000;
        assert_eq!(queue.verdict().1, WaitCause::SlowEndpoint);
    }

    #[test]
    fn rare_failures_do_not_make_a_queue_failing() {
        for (attempts, status) in [(10, QueueStatus::Failing), (11, QueueStatus::Healthy)] {
            let activity = Activity { rates: None, attempts, failures: 1 };
            let health = Assessment { activity, ..idle(0) }.to_api(false);
            assert_eq!((health.status(), health.recent_failures, health.recent_attempts), (status, 1, attempts));
        }
    }

    #[test]
    fn workers_that_poll_count_as_consumers() {
        let mut queue = waiting(Obstacle::NoConsumers, LATE_AFTER_MS);
        queue.activity.rates = Some(v1::QueueRates { acknowledged: 1.0, ..Default::default() });
        assert_eq!(queue.verdict().1, WaitCause::SlowHandlers);
    }

    #[test]
    fn a_group_is_named_only_to_users_who_may_browse() {
        let queue = waiting(Obstacle::Group("ada".into(), GroupObstacle::Retrying(7)), 0);
        assert_eq!([true, false].map(|may| queue.to_api(may).explanation.contains("ada")), [true, false]);
    }
}
