//! A schedule publishes by the permission of the user who declared it, and no longer than he has it.
//!
//! The machine reads no patterns. So schedules are paused here when a permission changes, and looked at again when they are to fire.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, ControlSchedule, ScheduleControl, ScheduleView};
use futures::future::try_join_all;
use tonic::Status;

use super::Services;
use crate::status::RequestError;

/// Schedules that are looked at in one go: nothing is applied meanwhile.
const STEP: usize = 200;

impl Services {
    /// Pauses those of a user's schedules that publish where he may not: all, if there is no such user.
    pub(super) async fn pause_forbidden(&self, user: &str) -> Result<(), RequestError> {
        let mut after: Option<String> = None;
        loop {
            let read = self
                .group
                .read(Consistency::Linearizable, move |machine| machine.schedules("", after.as_deref(), STEP));
            let mut schedules = read.await?;
            after = schedules.get(STEP - 1).map(|last| last.name.clone());
            schedules.retain(|schedule| schedule.owner == user && !schedule.paused);
            if !schedules.is_empty() {
                self.access.refresh().await;
            }
            let pauses =
                schedules.into_iter().filter(|schedule| self.forbidden_target(schedule).is_some()).map(|schedule| {
                    tracing::warn!(
                        user,
                        schedule = schedule.name,
                        "a schedule is paused: its user may not write where it publishes"
                    );
                    let pause = ControlSchedule { schedule: schedule.name, control: ScheduleControl::Pause.into() };
                    // It is refused only if it was deleted meanwhile.
                    self.commit(Command::ControlSchedule(pause))
                });
            try_join_all(pauses).await?;
            if after.is_none() {
                return Ok(());
            }
        }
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
