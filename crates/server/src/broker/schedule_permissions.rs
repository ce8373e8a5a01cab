//! Pauses a schedule when its owner loses permission to publish to the schedule's target.
//!
//! The state machine does not check a schedule's permissions. This module checks them whenever they change, and before
//! a schedule is triggered manually. Its background task also replicates the [`WriteGrants`].

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Consistency;
use dwell_consensus::leader::timer::TimerGate;
use dwell_machine::{Command, ControlSchedule, ScheduleControl, ScheduleView};
use dwell_proto::v1::ErrorReason;
use futures::future::{BoxFuture, try_join_all};
use tokio::sync::watch;
use tonic::Status;

use crate::auth::{Access, Requirement};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::write_grants::WriteGrants;
use crate::namespaces::namespace::Namespace;

/// The number of schedules to check per batch. Reading a batch blocks the state machine from applying log entries.
const STEP: usize = 200;
/// How long to wait before retrying if the schedules cannot be read or if the user cache may be stale.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A gate that holds back a namespace's timers. It opens once the leader has verified that each schedule's owner still
/// has the required permissions, and that the write grants are current.
pub struct ScheduleGate {
    /// A subscription to user account changes, as of this leader's last check of the schedule owners' permissions. If
    /// it reports a change, that check is out of date.
    checked: watch::Sender<Option<watch::Receiver<()>>>,
}

impl TimerGate for ScheduleGate {
    fn opened(&self) -> BoxFuture<'_, ()> {
        let is_current = |users: &Option<watch::Receiver<()>>| {
            users.as_ref().is_some_and(|users| matches!(users.has_changed(), Ok(false)))
        };
        Box::pin(async move {
            // Cannot fail: `self` owns the sender.
            let _ = self.checked.subscribe().wait_for(is_current).await;
        })
    }
}

/// Ensures that the schedules in a namespace fire only while their owners have permission to publish.
#[derive(Clone)]
pub struct SchedulePermissions {
    executor: Executor,
    catalog_sync: CatalogSync,
    access: Access,
    namespace: Namespace,
    write_grants: WriteGrants,
}

impl SchedulePermissions {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            catalog_sync: resources.catalog_sync.clone(),
            access: resources.access.clone(),
            namespace: resources.namespace.clone(),
            write_grants: WriteGrants::new(resources),
        }
    }

    /// Creates the [`ScheduleGate`] for a replica. Returns `None` if authentication is disabled, because the gate is
    /// needed only when permissions can be revoked.
    pub fn schedule_gate(&self) -> Option<Arc<ScheduleGate>> {
        self.access.changes()?;
        Some(Arc::new(ScheduleGate { checked: watch::Sender::new(None) }))
    }

    /// Pauses the schedules owned by `user` whose targets the user is not allowed to write to. If the user no longer
    /// exists, pauses all of their schedules.
    pub async fn pause_forbidden(&self, user: &str) -> Result<(), RequestError> {
        let mut after = None;
        loop {
            let mut schedules = self.next_running(Consistency::Linearizable, &mut after).await?;
            schedules.retain(|schedule| schedule.owner == user);
            if !schedules.is_empty() {
                self.access.refresh().await;
            }
            self.pause_forbidden_of(schedules).await?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Runs a background loop that applies permission changes to the namespace. The loop is active only while this node
    /// is the namespace's leader, and exits when the Raft group stops.
    ///
    /// The loop always replicates the write grants. With a `gate`, it also pauses schedules whose owners lack write
    /// permission. Namespaces other than `default` need that, because user changes are committed in another Raft group.
    pub async fn enforce(self, gate: Option<Arc<ScheduleGate>>) {
        let never_changes = watch::Sender::new(());
        let mut users = self.access.changes().unwrap_or_else(|| never_changes.subscribe());
        let mut leadership = self.executor.group().leadership.clone();
        // The first check uses a linearizable read, because a new leader may not have applied all schedule declarations
        // yet. Later checks use stale reads to avoid waking an idle Raft group.
        let mut consistency = Consistency::Linearizable;
        if self.access.is_on() {
            self.catalog_sync.started().await;
        }
        loop {
            users.mark_unchanged();
            let leads = leadership.borrow_and_update().is_local;
            let checked = if leads { self.apply_changes(consistency, gate.is_some()).await.ok() } else { None };
            if let Some(gate) = &gate {
                // Open the gate even if the cache may be stale, so that timers do not depend on `default`.
                gate.checked.send_replace(checked.map(|_| users.clone()));
            }
            let is_done = !leads || checked == Some(true);
            if is_done {
                consistency = Consistency::Stale;
            }
            tokio::select! {
                changed = leadership.changed() => match changed {
                    Ok(()) => consistency = Consistency::Linearizable,
                    Err(_) => return,
                },
                Ok(()) = users.changed(), if leads => {}
                () = tokio::time::sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Brings the namespace in line with the user cache. Returns false if that cache may be stale.
    async fn apply_changes(&self, consistency: Consistency, pauses_schedules: bool) -> Result<bool, RequestError> {
        let are_grants_current = self.write_grants.replicate(consistency).await?;
        Ok((!pauses_schedules || self.pause_all_forbidden(consistency).await?) && are_grants_current)
    }

    /// Pauses all schedules whose owners lack write permission.
    ///
    /// Returns false if the user cache may be stale, in which case the caller must retry. A schedule keeps running if
    /// its owner declared it after the cache was last updated, because the cache could be missing that permission.
    async fn pause_all_forbidden(&self, consistency: Consistency) -> Result<bool, RequestError> {
        let (mut after, mut is_complete) = (None, true);
        loop {
            let mut schedules = self.next_running(consistency, &mut after).await?;
            schedules.retain(|schedule| self.forbidden_target(schedule).is_some());
            if !schedules.is_empty() && !self.access.catch_up().await {
                let known_until_ms = self.access.known_until_ms().await;
                schedules.retain(|schedule| schedule.owned_since_ms <= known_until_ms);
                is_complete = false;
            }
            self.pause_forbidden_of(schedules).await?;
            if after.is_none() {
                return Ok(is_complete);
            }
        }
    }

    /// Reads the next page of schedules and returns those that are not paused. Also advances the pagination cursor
    /// `after`, which is `None` before the first page and after the last page.
    async fn next_running(
        &self,
        consistency: Consistency,
        after: &mut Option<String>,
    ) -> Result<Vec<ScheduleView>, RequestError> {
        let from = after.take();
        let mut schedules = self
            .executor
            .group()
            .read(consistency, move |machine| machine.schedules("", from.as_deref(), STEP))
            .await?;
        *after = schedules.get(STEP - 1).map(|last| last.name.clone());
        schedules.retain(|schedule| !schedule.paused);
        Ok(schedules)
    }

    async fn pause_forbidden_of(&self, schedules: Vec<ScheduleView>) -> Result<(), RequestError> {
        let pauses =
            schedules.into_iter().filter(|schedule| self.forbidden_target(schedule).is_some()).map(|schedule| {
                tracing::warn!(
                    namespace = self.namespace.name(),
                    user = schedule.owner,
                    schedule = schedule.name,
                    "pausing a schedule because its owner lacks write permission on its target"
                );
                let pause = ControlSchedule { schedule: schedule.name, control: ScheduleControl::Forbid.into() };
                // A rejection is safe to ignore, because it can only mean that the schedule was deleted in the
                // meantime.
                self.executor.commit(Command::ControlSchedule(pause))
            });
        try_join_all(pauses).await.map(drop)
    }

    /// Checks that a schedule is allowed to fire.
    ///
    /// # Errors
    /// Returns PERMISSION_DENIED if the schedule's owner lacks write permission on its target.
    pub async fn check_may_fire(&self, schedule: &str) -> Result<(), Status> {
        let name = schedule.to_owned();
        let found = self.executor.group().read(Consistency::Linearizable, move |machine| machine.schedule(&name, 0));
        let Some(found) = found.await.map_err(RequestError::from)? else { return Ok(()) };
        let Some(target) = self.forbidden_target(&found) else { return Ok(()) };
        Err(ErrorReason::PermissionDenied.status(format!(
            "schedule `{schedule}` was declared by user `{}`, who no longer has permission to write to `{target}`; \
             redeclare the schedule as a user with write permission",
            found.owner
        )))
    }

    fn forbidden_target<'a>(&self, schedule: &'a ScheduleView) -> Option<&'a str> {
        let message = &schedule.definition.message;
        let target = if message.exchange.is_empty() { &message.routing_key } else { &message.exchange };
        let need = Requirement::to_publish(&message.exchange, &message.routing_key);
        (!schedule.owner.is_empty() && !self.access.allows(&schedule.owner, &need)).then_some(target)
    }
}
