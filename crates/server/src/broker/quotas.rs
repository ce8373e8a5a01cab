//! Checks writes against namespace quotas and resource watermarks. The leader runs these checks before proposing a
//! write, so that a rejected write takes no space in the log.

use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_machine::{
    Ack, Command, DeclareCalendar, DeclareSchedule, Growth, ImportDates, Machine, Publish, PublishMessage, Reply,
    scoped_to_user,
};

use crate::admission::principal::{Principal, fairness_key, on_behalf_of};
use crate::admission::publish_throttle::PublishThrottle;
use crate::admission::watermarks::{Exhausted, InFlight, Watermarks};
use crate::broker::context::user_of;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::{Namespace, Quota, QuotaReached};
use crate::telemetry::metrics::PublishMetrics;

/// Admission control for a namespace. It checks each write against the namespace's quotas and the resource watermarks.
#[derive(Clone)]
pub struct WriteAdmission {
    executor: Executor,
    watermarks: Watermarks,
    throttle: PublishThrottle,
    namespace: Namespace,
    published: PublishMetrics,
}

impl WriteAdmission {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            watermarks: resources.watermarks.clone(),
            throttle: resources.throttle.clone(),
            namespace: resources.namespace.clone(),
            published: resources.published.clone(),
        }
    }

    /// Reserves in-flight capacity for messages with a total size of `bytes`. Fails if the namespace has reached a
    /// watermark.
    pub fn admit_bytes(&self, bytes: usize) -> Result<InFlight, Exhausted> {
        self.check_watermarks()?;
        self.watermarks.admit(fairness_key(), bytes)
    }

    /// Fails if the namespace has reached a memory or disk watermark.
    pub(super) fn check_watermarks(&self) -> Result<(), Exhausted> {
        self.watermarks.check(self.executor.group())
    }

    /// Like [`Self::admit_bytes`], but admits a transaction without messages even at a watermark, because its acks free
    /// space.
    pub(super) fn admit_transaction(&self, bytes: usize) -> Result<InFlight, Exhausted> {
        if bytes == 0 { self.watermarks.admit(fairness_key(), 0) } else { self.admit_bytes(bytes) }
    }

    /// Rejects a schedule at a watermark, unless it replaces one that is at least as large. Applications can thus
    /// declare their existing schedules when they start.
    pub(super) async fn check_schedule(&self, declare: &DeclareSchedule) -> Result<(), RequestError> {
        let group = self.executor.group();
        if self.watermarks.blocking(group).is_none() {
            return Ok(());
        }
        let name = declare.schedule.clone();
        let stored_bytes = move |machine: &Machine| Some(machine.schedule(&name, 0)?.definition.memory_bytes());
        if group.read(Consistency::Linearizable, stored_bytes).await? < Some(declare.definition.memory_bytes()) {
            self.watermarks.check(group)?;
        }
        Ok(())
    }

    /// Rejects a calendar at a watermark, unless it replaces one that is at least as large.
    pub(super) async fn check_calendar(&self, declare: &DeclareCalendar) -> Result<(), RequestError> {
        let group = self.executor.group();
        if self.watermarks.blocking(group).is_none() {
            return Ok(());
        }
        let name = declare.calendar.clone();
        let stored_bytes = move |machine: &Machine| Some(machine.calendar(&name)?.record.declaration().memory_bytes());
        if group.read(Consistency::Linearizable, stored_bytes).await? < Some(declare.definition.memory_bytes()) {
            self.watermarks.check(group)?;
        }
        Ok(())
    }

    /// Rejects an import while a watermark blocks publishes, unless it removes all imported dates.
    pub(super) fn check_import(&self, import: &ImportDates) -> Result<(), Exhausted> {
        if import.imported.dates.is_empty() { Ok(()) } else { self.watermarks.check(self.executor.group()) }
    }

    /// Rejects a move or retry while disk space is critically low. A moved message is stored twice until the next compaction.
    pub(super) fn check_move(&self) -> Result<(), Exhausted> {
        let group = self.executor.group();
        if self.watermarks.is_disk_critical(group) { self.watermarks.check(group) } else { Ok(()) }
    }

    /// Charges a publish of `bytes` to the current client. Returns the time for which the client must wait if the
    /// namespace's compaction is behind.
    pub(super) fn throttle_delay(&self, bytes: usize) -> Option<Duration> {
        self.throttle.charge(self.executor.group().group_id, fairness_key(), bytes)
    }

    /// Rejects a publish or transaction that would increase the usage of a quota that has been reached, or that has a
    /// message that expires before it is due.
    ///
    /// Both checks depend on when the request arrives, so a retry of a request that was already applied is exempt.
    pub(super) async fn check_publish(
        &self,
        principal: &Principal,
        acks: &[Ack],
        publish: &Publish,
        now_ms: u64,
    ) -> Result<(), RequestError> {
        // Box these rarely used futures, so that they do not enlarge the enclosing one, which every publish creates.
        if publish.messages.iter().any(|message| validate::expiry(message, now_ms).is_err()) {
            Box::pin(self.check_expiry(principal, publish, now_ms)).await?;
        }
        if self.namespace.admit_publish(Growth::UNKNOWN).is_err() && !publish.messages.is_empty() {
            Box::pin(self.check_quotas(principal, acks, publish)).await?;
        }
        Ok(())
    }

    async fn check_expiry(&self, principal: &Principal, publish: &Publish, now_ms: u64) -> Result<(), RequestError> {
        // Clients do not retry this error, so a new leader must first apply the requests of its predecessor.
        if self.is_retry(principal, publish, Consistency::Linearizable).await? {
            return Ok(());
        }
        for (position, message) in publish.messages.iter().enumerate() {
            let Err(mut invalid) = validate::expiry(message, now_ms) else { continue };
            let is_duplicate =
                !message.dedupe_id.is_empty() && self.growth(&[], std::slice::from_ref(message)).await? == Growth::NONE;
            if !is_duplicate {
                invalid.field = format!("messages[{position}].{}", invalid.field);
                return Err(invalid.into());
            }
        }
        Ok(())
    }

    async fn check_quotas(&self, principal: &Principal, acks: &[Ack], publish: &Publish) -> Result<(), RequestError> {
        // A waiting message may be delivered before its replacement is applied. That is acceptable for a soft quota.
        let growth = self.growth(acks, &publish.messages).await?;
        let Err(reached) = self.namespace.admit_publish(growth) else { return Ok(()) };
        if self.is_retry(principal, publish, Consistency::Stale).await? {
            Ok(())
        } else {
            Err(self.over_quota(reached))
        }
    }

    async fn growth(&self, acks: &[Ack], messages: &[PublishMessage]) -> Result<Growth, RequestError> {
        let permit = self.executor.read_permit(Consistency::Stale).await?;
        let acks = acks.to_vec();
        let messages = messages.to_vec();
        Ok(permit.read(move |machine, store| machine.growth(store, &acks, &messages)).await??)
    }

    async fn is_retry(
        &self,
        principal: &Principal,
        publish: &Publish,
        consistency: Consistency,
    ) -> Result<bool, RequestError> {
        let Some(number) = &publish.producer else { return Ok(false) };
        let id = scoped_to_user(user_of(principal), &number.producer_id);
        let known = self
            .executor
            .read_permit(consistency)
            .await?
            .read(move |machine, store| machine.producer(store, &id))
            .await??;
        Ok(known.is_some_and(|known| number.sequence <= known.last_sequence))
    }

    /// Commits a queue declaration, which creates `queue` if it does not exist. If the namespace has a queue quota,
    /// queues are created one at a time so that concurrent declarations cannot exceed the quota.
    pub(super) async fn propose_queue(&self, command: Command, queue: String) -> Result<Reply, RequestError> {
        if self.namespace.limit(Quota::Queues) == 0 {
            return self.executor.propose(command).await;
        }
        let is_there = move |machine: &Machine| machine.queue(&queue).is_some();
        // Hold the read lock so that no other queue can be created. This keeps the namespace within its quota even if
        // this queue is deleted concurrently and then recreated by this request.
        let shared = self.namespace.declare_lock().read().await;
        if self.executor.group().read(Consistency::Linearizable, is_there.clone()).await? {
            return self.executor.propose(command).await;
        }
        drop(shared);
        let alone = self.namespace.declare_lock().clone().write_owned().await;
        let usage = move |machine: &Machine| (!is_there(machine)).then(|| machine.usage());
        if let Some(usage) = self.executor.group().read(Consistency::Linearizable, usage).await? {
            self.namespace.admit_queue(&usage).map_err(|reached| self.over_quota(reached))?;
        }
        // Use a separate task, so that the lock is held until the proposal completes even if the call is cancelled.
        let handler = self.clone();
        let made = tokio::spawn(on_behalf_of(fairness_key(), async move {
            let _alone = alone;
            handler.executor.propose(command).await
        }));
        made.await.map_err(|_| RequestError::UnexpectedReply)?
    }

    /// Converts a quota violation into a request error, and counts the rejection in the metrics.
    pub(super) fn over_quota(&self, reached: QuotaReached) -> RequestError {
        self.published.count_refusal(reached.quota);
        reached.into()
    }
}
