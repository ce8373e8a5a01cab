//! Keeps a relay's health up to date, and reports it to Dwell.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use dwell_client::{Client, OutboxReport};
use tokio::time::{sleep, timeout};

use crate::backlog::Backlog;
use crate::cursor::{CURSOR_COLUMNS, Cursors};
use crate::error::Error;
use crate::frontier::Frontier;
use crate::health::{State, describe};
use crate::lease::IS_CURRENT;
use crate::metrics::Metrics;
use crate::provisional::first_behind;
use crate::session::{Session, Statement};

/// The interval of observations.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of reports while the problem stays the same, and the time allowed for each.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The tasks that run beside a relay, so that they continue while it is stuck.
pub(crate) struct Monitor<'a> {
    pub session: &'a Session,
    pub frontier: &'a Frontier,
    pub client: &'a Client,
    pub metrics: &'a Metrics,
}

impl Monitor<'_> {
    pub async fn run(&self) -> Infallible {
        tokio::select! {
            never = self.keep_observing() => never,
            never = self.keep_reporting() => never,
        }
    }

    /// Observes and reports once, for a relay that is about to exit.
    pub async fn conclude(&self) {
        self.observe().await;
        if let Some(report) = self.report() {
            self.contact(self.send(report)).await;
        }
    }

    async fn keep_observing(&self) -> Infallible {
        loop {
            self.observe().await;
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    async fn observe(&self) {
        // The relay meets and logs the same errors, and an old observation is a problem by itself.
        let Ok(backlog) = Backlog::read(self.session, self.frontier).await else { return };
        self.metrics.lag_seconds.set(backlog.lag_seconds as i64);
        let mut health = self.metrics.health.lock();
        health.backlog = backlog;
        health.observed_at = Some(Instant::now());
    }

    async fn keep_reporting(&self) -> Infallible {
        let mut previous: Option<(Instant, Option<String>)> = None;
        loop {
            sleep(OBSERVE_INTERVAL).await;
            let report = self.report();
            let problem = report.as_ref().map(|report| report.problem.clone());
            let is_new = previous.as_ref().is_none_or(|(_, reported)| *reported != problem);
            if !is_new && previous.as_ref().is_some_and(|(at, _)| at.elapsed() < REPORT_INTERVAL) {
                continue;
            }
            // The relay logs its own errors.
            let is_failing = matches!(self.metrics.health.lock().state, State::Failing(_));
            if let Some(problem) = problem.as_ref().filter(|problem| is_new && !is_failing && !problem.is_empty()) {
                tracing::warn!(problem, "the relay is unhealthy");
            }
            previous = Some((Instant::now(), problem));
            match report {
                Some(report) => self.contact(self.send(report)).await,
                None => self.check_standby().await,
            }
        }
    }

    fn report(&self) -> Option<OutboxReport> {
        self.metrics.health.lock().report(Instant::now())
    }

    async fn send(&self, report: OutboxReport) -> Result<(), Error> {
        Ok(self.client.report_outbox(report).await?)
    }

    /// Checks that this relay could take over, which it cannot with another address, user or namespace.
    async fn check_standby(&self) {
        let sql = format!("SELECT {CURSOR_COLUMNS} FROM outbox_journal WHERE {IS_CURRENT}");
        // A journal that has not been used suits any namespace, so its partitions do not matter.
        let Ok(cursors) = self.session.query_one(Statement::new(sql)).await.and_then(|row| Cursors::decode(&row, 0))
        else {
            return;
        };
        let compare = async {
            let Some(behind) = first_behind(self.client, &cursors).await? else { return Ok(()) };
            Err(Error::Diverged { schema: self.session.schema.0.clone(), producer_id: behind.producer_id.clone() })
        };
        self.contact(compare).await;
    }

    /// Records the result of a call to Dwell.
    async fn contact(&self, call: impl Future<Output = Result<(), Error>>) {
        let result = match timeout(REPORT_INTERVAL, call).await {
            Ok(Err(Error::Dwell(error))) => Err(describe(&error)),
            Ok(result) => result.map_err(|error| describe(&error)),
            Err(_) => Err(format!("it did not answer within {REPORT_INTERVAL:?}")),
        };
        let mut health = self.metrics.health.lock();
        let is_logged = health.contact.as_ref() == Some(&result) || matches!(health.state, State::Failing(_));
        if let Err(error) = &result
            && !is_logged
        {
            tracing::warn!(%error, "cannot use Dwell");
        }
        health.contact = Some(result);
    }
}
