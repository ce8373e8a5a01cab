//! Authorizes the removal of a binding or an exchange that delayed messages depend on.
//!
//! A delayed exchange routes a message when it is due, so removing one of its routes in the meantime takes the message
//! away from the queues behind that route.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, Machine};

use crate::auth::{Caller, Requirement};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;

/// Checks that the caller may remove the held messages that `removal` could keep from their queues.
pub async fn authorize(executor: &Executor, caller: &Caller, removal: &Command) -> Result<(), RequestError> {
    if caller.recall_pattern().is_none() {
        return Ok(());
    }
    let user = caller.clone();
    let removal = removal.clone();
    let check = move |machine: &Machine, _: &_| user.with_permissions(|meets| is_permitted(machine, &removal, meets));
    if executor.read_permit(Consistency::Linearizable).await?.read(check).await? {
        return Ok(());
    }
    // The queues are not named, because the caller may not be allowed to list them.
    let lacking = "the permission to remove a route that messages in a delayed exchange may take. Until they are due, \
                   that requires read, recall or configure on every queue behind the route";
    Err(caller.deny_with(lacking).into())
}

/// Returns whether a user could also remove, by other means, the messages that `command` keeps from their queues.
pub fn is_permitted(machine: &Machine, command: &Command, meets: &dyn Fn(&Requirement<'_>) -> bool) -> bool {
    let Some(route) = machine.removed_route(command) else { return true };
    let may = |need, queue| meets(&need) || meets(&Requirement::Configure(queue));
    route.holding_queues.iter().all(|queue| may(Requirement::Recall(queue), queue))
        || route.destinations.iter().all(|queue| may(Requirement::Purge(queue), queue))
}
