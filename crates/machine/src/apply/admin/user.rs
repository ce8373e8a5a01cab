//! Creating, updating and removing users.

use super::console_session;
use crate::apply::error::ApplyResult;
use crate::apply::step::{Step, System};
use crate::command::{PutUser, SetWriteGrants, SyncExternalUser};
use crate::effect::Effect;
use crate::limits::CONSUMERS_ENDED_MAX;
use crate::reply::Reply;
use crate::state::Resource;
use crate::store::Store;

/// Creates or updates a user.
pub fn put(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: PutUser) -> ApplyResult {
    let name = command.user.clone();
    system.users.put(step.store, system.catalog, step.meta, step.clock.now_ms(), command)?;
    console_session::end_outdated(step, system, &name);
    step.emit(Effect::UsersChanged);
    Ok(Reply::Done)
}

/// Creates, updates or removes the user of an account at an identity provider.
pub fn sync_external(
    step: &mut Step<'_, impl Store>,
    system: &mut System<'_>,
    command: SyncExternalUser,
) -> ApplyResult {
    if !command.is_removal() {
        system.users.put_external(step.store, system.catalog, step.meta, step.clock.now_ms(), command)?;
        step.emit(Effect::UsersChanged);
    } else if let Some(name) = system.users.by_identity(&command.identity).map(|user| user.name.clone()) {
        remove(step, system, &name)?;
    }
    Ok(Reply::Done)
}

/// Updates the namespace's copy of the users' write patterns.
pub fn set_write_grants(step: &mut Step<'_, impl Store>, command: SetWriteGrants) -> Reply {
    for (user, pattern) in command.patterns {
        step.write_grants.set(step.store, user, pattern);
    }
    Reply::Done
}

/// Removes a user and revokes their sessions. Their queues, exchanges and schedules are kept.
pub fn remove(step: &mut Step<'_, impl Store>, system: &mut System<'_>, name: &str) -> ApplyResult {
    system.users.remove(step.store, name)?;
    console_session::end_outdated(step, system, name);
    let sessions = step.consumers.iter().filter(|consumer| consumer.row.user == name).take(CONSUMERS_ENDED_MAX);
    for (queue_id, key) in sessions.map(|it| (it.row.queue, it.key)).collect::<Vec<_>>() {
        step.consumer_handler(queue_id).revoke(key);
    }
    step.emit(Effect::UsersChanged);
    let account = step.quotas.account(name);
    let count = |resource| step.quotas.count(&account, resource);
    let [queues, exchanges, schedules] = [Resource::Queues, Resource::Exchanges, Resource::Schedules].map(count);
    Ok(Reply::UserRemoved { queues, exchanges, schedules })
}
