//! Opening, renewing and ending the sessions of the web console.

use std::collections::BTreeSet;

use crate::apply::error::ApplyResult;
use crate::apply::step::{Step, System};
use crate::command::{ConsoleSession, EndConsoleSessions, TouchConsoleSessions};
use crate::effect::Effect;
use crate::record::UserRecord;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::store::Store;

/// Opens a session, unless a change to the user has overtaken the login.
pub fn open(step: &mut Step<'_, impl Store>, system: &mut System<'_>, session: ConsoleSession) -> Reply {
    if system.users.by_name().get(&session.user).map(UserRecord::credentials_version) == Some(session.credentials) {
        let now_ms = step.clock.now_ms();
        system.console_sessions.end(step.store, |session| session.expires_at_ms() <= now_ms);
        // Cluster time may have been set back since the login.
        let created_at_ms = session.created_at_ms.min(now_ms);
        system
            .console_sessions
            .open(step.store, ConsoleSession { created_at_ms, used_at_ms: created_at_ms, ..session });
        step.emit(Effect::UsersChanged);
    }
    Reply::Done
}

/// Records activity, even in a session that looks idle, because a node cannot report it without a quorum.
pub fn touch(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: &TouchConsoleSessions) -> Reply {
    for (id, at_ms) in &command.used_at_ms {
        system.console_sessions.touch(step.store, id, step.clock.now_ms().min(*at_ms));
    }
    step.emit(Effect::UsersChanged);
    Reply::Done
}

/// Ends sessions by ID or by user.
pub fn end(
    step: &mut Step<'_, impl Store>,
    system: &mut System<'_>,
    EndConsoleSessions { ids, user }: EndConsoleSessions,
) -> ApplyResult {
    if !user.is_empty() && !system.users.by_name().contains_key(&user) {
        return Err(Refusal::UserNotFound { user }.into());
    }
    let ids = BTreeSet::from_iter(ids);
    let ended = system.console_sessions.end(step.store, |session| session.user == user || ids.contains(&session.id));
    step.emit(Effect::UsersChanged);
    let count = ended.iter().filter(|session| session.expires_at_ms() > step.clock.now_ms()).count();
    Ok(Reply::ConsoleSessionsEnded { count })
}

/// Ends the sessions of a user who was removed, or whose credentials have changed.
pub fn end_outdated(step: &mut Step<'_, impl Store>, system: &mut System<'_>, user: &str) {
    let current = system.users.by_name().get(user).map(UserRecord::credentials_version);
    system.console_sessions.end(step.store, |session| session.user == user && Some(session.credentials) != current);
}
