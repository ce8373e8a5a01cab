//! The command handlers.
//!
//! A handler is a function that coordinates the components of [`crate::state`]. Each module depends only on the modules
//! declared before it. Work that would create a dependency cycle, such as dead-lettering a message during delivery, is
//! queued in the [`Step`] and runs after the command.

mod error;
mod actor;
mod budget;
mod lease_handler;
pub(crate) mod step;
pub(crate) mod overlap;
pub(crate) mod message;
pub(crate) mod topology;
mod consume;
pub(crate) mod publish;
mod mutation;
pub(crate) mod storage_limits;
mod schedule;
mod calendar;
mod suspension;
mod outbox;
mod file;
pub(crate) mod admin;
pub(crate) mod tick;
mod pause;
mod topology_changes;

use crate::command::{Command, Pinned, Stamp};
use crate::refusal::Refusal;
use crate::reply::Applied;
use crate::state::State;
use crate::store::{Store, StoreResult};
use actor::Actor;
use admin::namespace::NamespaceHandler;
use admin::{cluster_time, console_session, ids, tzdb_update, user};
use consume::{pull, receive, session, settle};
use error::{ApplyError, ApplyResult};
use message::{follow_up, retention};
use mutation::{bulk, forget, targeted};
use schedule::firing;
use step::{Step, System};
use topology::{declare_queue, delete_queue, exchange, policy};

/// Applies the commands of one log entry in order.
pub fn entry(state: &mut State, store: &mut impl Store, stamp: Stamp, commands: Vec<Command>) -> StoreResult<Applied> {
    let (mut step, mut system) = Step::new(state, store);
    match stamp.settings {
        Some(changes) if changes != step.clock.changes() => {
            cluster_time::follow(&mut step, &mut system, stamp.at_ms, changes);
            // The change may have opened a queue, and the entry may have no commands.
            follow_up::run(&mut step)?;
        }
        _ => step.clock.advance(stamp.at_ms),
    }
    step.applied.replies.reserve(commands.len());
    step.applied.costs.reserve(commands.len());
    for mut command in commands {
        step.actor = Actor::new(command.actor_mut().map(std::mem::take).unwrap_or_default());
        step.meta.adopt_format(command.format());
        if command.changes_routes() {
            retention::request_scan(step.meta);
        }
        let before = step.budget.command_cost();
        let reply = handle_logged(&mut step, &mut system, command).or_else(ApplyError::into_reply)?;
        follow_up::run(&mut step)?;
        debug_assert!(step.scratch.suspended.is_empty(), "a transaction must resume its queues");
        step.applied.replies.push(reply);
        step.applied.costs.push(step.budget.command_cost() - before);
    }
    pull::report_changes(&mut step);
    Ok(step.applied)
}

/// Handles a command that is not part of another one.
#[inline]
fn handle_logged(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: Command) -> ApplyResult {
    match step.meta.partition() {
        Some(partition) if command.changes_topology() && partition.index == 0 => {
            topology_changes::decide(step, command, |step, command| handle(step, system, command))
        }
        Some(_) if command.changes_topology() && !topology_changes::is_redeclaration(step, &command) => {
            Err(Refusal::NothingToDo.into())
        }
        _ => handle(step, system, command),
    }
}

fn handle_pinned(step: &mut Step<'_, impl Store>, system: &mut System<'_>, pinned: Pinned) -> ApplyResult {
    let mut command = pinned.command.ok_or(Refusal::NothingToDo)?;
    let queue = command.pinnable_queue().ok_or(Refusal::NothingToDo)?;
    if step.queues.find(queue).is_some_and(|found| found.id == pinned.queue_id) {
        return handle(step, system, command);
    }
    let refusal = Refusal::QueueNotFound { queue: queue.to_owned() };
    // As for a missing queue, the refusal uses up the sequence number, and a retry gets its original reply.
    publish::idempotence::once(step, command.producer_mut().cloned(), targeted::is_publish_reply, |_| {
        Err(refusal.into())
    })
}

fn handle(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: Command) -> ApplyResult {
    match command {
        Command::Pinned(pinned) => handle_pinned(step, system, *pinned),
        Command::Publish(command) => publish::publish(step, command),
        Command::Transact(command) => publish::transact(step, command),
        Command::DeleteProducer(command) => publish::idempotence::delete_producer(step, &command.producer_id),
        Command::ReportOutbox(report) => outbox::report(step, report),
        Command::MarkOutboxAbsent(id) => Ok(outbox::mark_absent(step, &id)),
        Command::DeleteOutbox(id) => outbox::delete(step, id),
        Command::DeclareFile(command) => file::declare(step, *command),
        Command::RecordFileObject(command) => file::record(step, *command),
        Command::Attach(command) => session::attach(step, &command),
        Command::Detach(command) => session::detach(step, &command),
        Command::DetachAll(_) => Ok(session::detach_all(step)),
        Command::SetCredit(command) => session::set_credit(step, &command),
        Command::Demand(command) => session::demand(step, &command),
        Command::Take(command) => pull::take(step, &command),
        Command::ReplayTopologyChange(change) => {
            topology_changes::replay(step, *change, |step, command| handle(step, system, command))
        }
        Command::ConfirmTopologyChanges(command) => Ok(topology_changes::confirm(step, command)),
        Command::Receive(command) => receive::receive(step, &command),
        Command::Ack(command) => settle::ack(step, &command),
        Command::Nack(command) => settle::nack(step, &command),
        Command::Extend(command) => settle::extend(step, &command),
        Command::Release(release) => tick::run(step, release.limit as usize),
        Command::ResumeNamespace(_) => pause::resume(step),
        Command::DeclareQueue(command) => declare_queue::declare(step, command),
        Command::UpdateQueue(command) => declare_queue::update(step, &command),
        Command::DeleteQueue(command) => delete_queue::delete(step, command),
        Command::DeclareExchange(command) => exchange::declare(step, command),
        Command::DeleteExchange(command) => exchange::delete(step, command),
        Command::Bind(binding) => exchange::bind(step, binding),
        Command::Unbind(command) => exchange::unbind(step, command.binding),
        Command::SetPolicy(command) => policy::set(step, *command),
        Command::DeletePolicy(command) => policy::delete(step, &command),
        Command::SetDefaultQueueType(command) => Ok(policy::set_default_queue_type(step, &command)),
        Command::Mutate(command) => targeted::by_handle(step, command),
        Command::MutateById(command) => targeted::by_id(step, command),
        Command::MutateMatching(command) => bulk::mutate(step, &command),
        Command::MoveMatching(command) => bulk::move_messages(step, &command),
        Command::ForgetHistory(command) => forget::history(step, &command),
        Command::DeclareSchedule(command) => schedule::declare(step, *command),
        Command::DeleteSchedule(command) => schedule::delete(step, &command),
        Command::ControlSchedule(command) => schedule::control(step, &command),
        Command::DeclareCalendar(command) => calendar::declare(step, *command),
        Command::ImportDates(command) => calendar::import(step, *command),
        Command::DeleteCalendar(command) => calendar::delete(step, command),
        Command::SetSuspension(command) => Ok(suspension::set(step, &command)),
        Command::HoldPush(command) => Ok(topology::push::hold(step, &command)),
        Command::FireSchedules(command) => firing::fire_pending(step, command.turn),
        Command::SetStorageLimits(limits) => storage_limits::set(step, limits),
        Command::Identify(command) => Ok(step.meta.identify(&command)),
        Command::RequestErasure(()) => Ok(step.meta.request_erasure(step.clock)),
        Command::AdvanceIds(command) => Ok(ids::advance(step, system, &command)),
        Command::PutUser(command) => user::put(step, system, command),
        Command::SyncExternalUser(command) => user::sync_external(step, system, command),
        Command::RemoveUser(command) => user::remove(step, system, &command.user),
        Command::OpenConsoleSession(command) => Ok(console_session::open(step, system, *command)),
        Command::TouchConsoleSessions(command) => Ok(console_session::touch(step, system, &command)),
        Command::EndConsoleSessions(command) => console_session::end(step, system, command),
        Command::SetWriteGrants(command) => Ok(user::set_write_grants(step, command)),
        Command::SetClusterTime(command) => cluster_time::set(step, system, command),
        Command::RenewTimeZones(command) => tzdb_update::update(step, command),
        Command::CreateNamespace(command) => Ok(NamespaceHandler::new(step, system).create(command)?),
        Command::UpdateNamespace(command) => Ok(NamespaceHandler::new(step, system).update(command)?),
        Command::DeleteNamespace(command) => Ok(NamespaceHandler::new(step, system).delete(&command)?),
        Command::FinishDeletion(command) => Ok(NamespaceHandler::new(step, system).finish_deletion(command)),
        Command::PlaceNamespace(command) => Ok(NamespaceHandler::new(step, system).place(command)?),
        Command::SettleNamespace(command) => Ok(NamespaceHandler::new(step, system).settle(command)?),
        Command::DrainNode(command) => Ok(NamespaceHandler::new(step, system).drain_node(command)?),
    }
}
