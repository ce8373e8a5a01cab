//! A schedule publishes by the permission of the user who declared it, and no longer than he has it.
//!
//! The machine reads no patterns. So schedules are paused here when a permission changes, and looked at again when they are to fire.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::catalog_lease::LeaseHolder;
use dwell_consensus::group::Consistency;
use dwell_consensus::timer::TimerGate;
use dwell_machine::{Command, ControlSchedule, ScheduleControl, ScheduleView};
use futures::future::{BoxFuture, try_join_all};
use tokio::sync::watch;
use tonic::Status;

use super::Services;
use crate::status::RequestError;

/// Schedules that are looked at in one go: nothing is applied meanwhile.
const STEP: usize = 200;
/// How long to wait when the schedules could not be looked at, or the users here may be out of date.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Holds a namespace's timers back until its leader has checked all schedules against the current users.
pub struct ScheduleGate {
    lease: LeaseHolder,
    /// A subscription to the users as of this leader's last complete check.
    checked: watch::Sender<Option<watch::Receiver<()>>>,
}

impl TimerGate for ScheduleGate {
    fn opened(&self) -> BoxFuture<'_, ()> {
        let is_current = |users: &Option<watch::Receiver<()>>| {
            users.as_ref().is_some_and(|users| matches!(users.has_changed(), Ok(false)))
        };
        Box::pin(async move {
            loop {
                let Ok(lease) = self.lease.acquire().await else { continue };
                // Cannot fail: `self` owns the sender.
                let _ = self.checked.subscribe().wait_for(is_current).await;
                if lease.check().is_ok() {
                    return;
                }
            }
        })
    }
}

impl Services {
    /// Creates the gate for one replica. Returns `None` without authentication, when nothing can be revoked.
    pub fn schedule_gate(&self) -> Option<Arc<ScheduleGate>> {
        self.access.changes()?;
        Some(Arc::new(ScheduleGate { lease: self.lease.holder().clone(), checked: watch::Sender::new(None) }))
    }

    /// Pauses those of a user's schedules that publish where he may not: all, if there is no such user.
    pub(super) async fn pause_forbidden(&self, user: &str) -> Result<(), RequestError> {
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

    /// For a namespace besides `default`, whose users are changed in another group: while this node leads it, pauses the
    /// schedules that publish where their users may not. Ends with the group.
    pub async fn keep_schedule_rights(self, gate: Arc<ScheduleGate>) {
        let Some(mut users) = self.access.changes() else { return };
        let mut leadership = self.group.leadership.clone();
        // A new leader may not have applied all schedules yet. Later on, an idle group is not woken for a look.
        let mut consistency = Consistency::Linearizable;
        loop {
            users.mark_unchanged();
            let leads = leadership.borrow_and_update().is_local;
            let is_done = !leads || self.pause_all_forbidden(consistency).await.unwrap_or(false);
            gate.checked.send_replace((leads && is_done).then(|| users.clone()));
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

    /// False if it is to be done again: a node that has not heard of a permission yet must not pause anything for that.
    async fn pause_all_forbidden(&self, consistency: Consistency) -> Result<bool, RequestError> {
        let mut after = None;
        loop {
            let mut schedules = self.next_running(consistency, &mut after).await?;
            schedules.retain(|schedule| self.forbidden_target(schedule).is_some());
            if !schedules.is_empty() && !self.access.catch_up().await {
                return Ok(false);
            }
            self.pause_forbidden_of(schedules).await?;
            if after.is_none() {
                return Ok(true);
            }
        }
    }

    /// Those of the next schedules that are not paused. `after` is none before the first, and after the last.
    async fn next_running(
        &self,
        consistency: Consistency,
        after: &mut Option<String>,
    ) -> Result<Vec<ScheduleView>, RequestError> {
        let from = after.take();
        let mut schedules =
            self.group.read(consistency, move |machine| machine.schedules("", from.as_deref(), STEP)).await?;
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
                    "a schedule is paused: its user may not write where it publishes"
                );
                let pause = ControlSchedule { schedule: schedule.name, control: ScheduleControl::Pause.into() };
                // It is refused only if it was deleted meanwhile.
                self.commit(Command::ControlSchedule(pause))
            });
        try_join_all(pauses).await.map(drop)
    }

    /// Errors: PERMISSION_DENIED if the user of this schedule may not write where it publishes.
    pub(super) async fn check_may_fire(&self, schedule: &str) -> Result<(), Status> {
        let name = schedule.to_owned();
        let found = self.group.read(Consistency::Linearizable, move |machine| machine.schedule(&name, 0));
        let Some(found) = found.await.map_err(RequestError::from)? else { return Ok(()) };
        let Some(target) = self.forbidden_target(&found) else { return Ok(()) };
        Err(Status::permission_denied(format!(
            "schedule `{schedule}` was declared by user `{}`, who may not write to `{target}` any more: declare it as one who may",
            found.owner
        )))
    }

    fn forbidden_target<'a>(&self, schedule: &'a ScheduleView) -> Option<&'a str> {
        let message = &schedule.definition.message;
        let target = if message.exchange.is_empty() { &message.routing_key } else { &message.exchange };
        (!schedule.owner.is_empty() && !self.access.may_write(&schedule.owner, target)).then_some(target)
    }
}
