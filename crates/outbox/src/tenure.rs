//! The work of a relay while it has the lease.

use std::time::{Duration, Instant};

use dwell_client::{Client, Consistency, ErrorReason};
use tokio::time::sleep;

use crate::backlog::Goal;
use crate::batch::{Batch, Results};
use crate::cursor::Cursors;
use crate::error::Error;
use crate::health::State;
use crate::lease::LEASE_DURATION;
use crate::metrics::Metrics;
use crate::planner::Planner;
use crate::tables::Tables;
use crate::{provisional, sender};

/// The limits of the pause after an empty poll. Between them, it is the time since the last row.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(250);
/// The interval of checks for a restore or a resume. They only read, so an idle namespace can hibernate.
const RESTORE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which old missed rows are deleted.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// An active relay.
pub(crate) struct Tenure<'a> {
    pub tables: Tables<'a>,
    pub client: &'a Client,
    pub metrics: &'a Metrics,
}

impl Tenure<'_> {
    /// Relays rows until `goal` is reached, or until the first error.
    pub async fn run(&self, goal: Option<&Goal>) -> Result<(), Error> {
        tokio::select! {
            result = self.keep_lease() => result,
            result = self.relay(goal) => result,
        }
    }

    /// Renews the lease, also while the relay waits for Dwell.
    async fn keep_lease(&self) -> Result<(), Error> {
        loop {
            sleep(LEASE_DURATION / 3).await;
            self.tables.lease.renew(self.tables.session).await?;
            self.metrics.health.lock().active_at = Some(Instant::now());
        }
    }

    async fn relay(&self, goal: Option<&Goal>) -> Result<(), Error> {
        let tables = &self.tables;
        // The number never changes, and a stale read works while `default` has no leader.
        let local = self.client.with_consistency(Consistency::Stale);
        let partitions = local.describe_namespace(local.namespace()).await?.partitions as usize;
        let (cursors, unfinished) = tables.journal(partitions).await?;
        let mut cursors = self.recover(cursors, unfinished).await?;
        // The previous tenure may have ended because PostgreSQL lost transactions.
        tables.frontier.reset().await;
        self.metrics.active.set(1);
        let mut planner = Planner::new(tables.waiting_destinations().await?);
        let mut checked_at = Instant::now();
        let mut progress_at = Instant::now();
        let mut prune_at = Instant::now();
        loop {
            if checked_at.elapsed() >= RESTORE_CHECK_INTERVAL {
                // If a crash has undone the end of a batch, the planner is out of date.
                let (stored, unfinished) = tables.journal(partitions).await?;
                if stored != cursors || unfinished.is_some() {
                    return Err(Error::Superseded);
                }
                self.recover(stored, None).await?;
                checked_at = Instant::now();
            }
            if prune_at <= Instant::now() && !tables.prune_missed().await? {
                prune_at = Instant::now() + PRUNE_INTERVAL;
            }
            let batch = planner.next_batch(tables, self.client).await?;
            if let Some(batch) = &batch {
                tables.begin(&cursors, batch).await?;
                let (results, ()) =
                    tokio::try_join!(self.complete(&mut cursors, batch), planner.read_ahead(tables, batch))?;
                planner.adapt(batch, &results);
                if results.removed() > 0 {
                    progress_at = Instant::now();
                }
            }
            // This follows the steps above, so that a lasting error in them does not alternate with it.
            if self.metrics.health.lock().enter(State::Relaying) {
                tracing::info!(producer = %cursors.0[0].producer_id, "relaying the outbox");
            }
            if let Some(goal) = goal
                && goal.is_reached(tables.session, tables.frontier).await?
            {
                return Ok(());
            }
            if batch.is_none() {
                let pause = progress_at.elapsed().clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX);
                sleep(planner.retry_in().unwrap_or(pause).min(pause)).await;
            }
        }
    }

    /// Checks that Dwell's producers are where the journal expects them, completes an interrupted batch, and releases
    /// provisional rows.
    async fn recover(&self, mut cursors: Cursors, batch: Option<Batch>) -> Result<Cursors, Error> {
        let parts = batch.as_ref().map_or_else(Vec::new, |batch| batch.requests(cursors.0.len()));
        for (index, cursor) in cursors.0.iter().enumerate() {
            let requests = parts.get(index).map_or(0, |requests| requests.count);
            let expected = cursor.next_sequence..=cursor.next_sequence + requests as u64;
            if !expected.contains(&self.client.producer(&cursor.producer_id).await?.next_sequence) {
                return Err(self.tables.diverged(cursor).await);
            }
        }

        if let Some(batch) = &batch {
            self.complete(&mut cursors, batch).await?;
        }
        provisional::release(&self.tables, self.client, &cursors).await?;
        Ok(cursors)
    }

    /// Sends the journal's batch and removes it.
    async fn complete(&self, cursors: &mut Cursors, batch: &Batch) -> Result<Results, Error> {
        self.check_first_batch(cursors).await?;
        let mut results = match sender::send(self.client, cursors, batch).await {
            Err(error) if error.reason() == Some(ErrorReason::SequenceReused) => {
                return Err(self.tables.diverged(&cursors.0[0]).await);
            }
            result => result?,
        };
        // The client retries, so the batch may have reached a later restore.
        self.check_first_batch(cursors).await?;
        let is_provisional = provisional::is_provisional(self.client, &results.cursors).await?;
        results.has_requeued = self.tables.finish(cursors, &results, is_provisional).await?;
        cursors.clone_from(&results.cursors);
        let Results { applied, missed, failed, .. } = &results;
        for (outcome, rows) in [("applied", applied.len()), ("missed", missed.len()), ("failed", failed.len())] {
            self.metrics.rows.with_label_values(&[outcome]).inc_by(rows as u64);
        }
        if let Some((first_id, error)) = failed.first() {
            tracing::warn!(rows = failed.len(), first_id, %error, "moved rows to outbox_failed");
        }
        Ok(results)
    }

    /// Fails if a producer's first batch would overtake rows that Dwell has lost. Any restore accepts that batch, whereas
    /// the sequence numbers of later ones reveal the loss.
    async fn check_first_batch(&self, cursors: &Cursors) -> Result<(), Error> {
        if let Some(cursor) = cursors.0.iter().find(|cursor| cursor.next_sequence == 1)
            && provisional::is_any_lost(self.tables.session, self.client).await?
        {
            return Err(self.tables.diverged(cursor).await);
        }
        Ok(())
    }
}
