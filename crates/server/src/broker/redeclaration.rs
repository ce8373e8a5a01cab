//! Authorizes the dead-letter target, push URL or alternate exchange of a declaration.
//!
//! Like a binding, such a route requires read permission on its source and write permission on its target. As in
//! RabbitMQ, only the user who creates the queue or exchange needs them. A declaration that updates a queue needs the
//! same permissions as that update.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, DeclareAction, DeclareQueue};

use crate::auth::{Caller, Requirement};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;

/// The result of authorizing the declaration of an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permitted {
    /// The declaration may be proposed.
    Create,
    /// An equivalent object exists. The declaration must not be proposed, because it would recreate the object after a
    /// concurrent deletion.
    Redeclare,
}

/// Checks that the caller may create an exchange's route, or that the declaration changes nothing.
pub async fn authorize(executor: &Executor, caller: &Caller, declaration: &Command) -> Result<Permitted, RequestError> {
    let lacking = requirements(declaration).into_iter().flatten().find(|need| !caller.meets(need));
    let Some(lacking) = lacking else { return Ok(Permitted::Create) };
    let command = declaration.clone();
    if executor.group().read(Consistency::Linearizable, move |machine| machine.is_redeclaration(&command)).await? {
        return Ok(Permitted::Redeclare);
    }
    Err(caller.deny(&lacking).into())
}

/// Returns the permissions needed for the alternate exchange that a command declares, if it declares one.
pub fn requirements(declaration: &Command) -> Option<[Requirement<'_>; 2]> {
    match declaration {
        Command::DeclareExchange(declare) if !declare.alternate.is_empty() => {
            Some([Requirement::Read(&declare.exchange), Requirement::Write(&declare.alternate)])
        }
        _ => None,
    }
}

fn dead_letter_route(declare: &DeclareQueue) -> Option<[Requirement<'_>; 2]> {
    let to = declare.settings.dead_letter.as_ref()?;
    // Without a routing key, the state machine checks the destination of each dead letter.
    let routing_key = to.routing_key.as_deref().unwrap_or(&declare.queue);
    Some([Requirement::Read(&declare.queue), Requirement::to_publish(&to.exchange, routing_key)])
}

/// Returns the actions that the caller's declaration of a queue must not take, each with a permission that is lacking.
pub fn forbidden(
    declare: &DeclareQueue,
    meets: impl Fn(&Requirement<'_>) -> bool,
) -> Vec<(DeclareAction, Requirement<'_>)> {
    let mut needs: Vec<_> =
        dead_letter_route(declare).into_iter().flatten().map(|need| (DeclareAction::Create, need)).collect();
    if declare.settings.push.is_some() {
        needs.push((DeclareAction::Create, Requirement::Read(&declare.queue)));
    }
    if declare.settings.push.is_some() || declare.version > 0 {
        needs.push((DeclareAction::Push, Requirement::Read(&declare.queue)));
    }
    if declare.version > 0 {
        // A reply queue can be declared without configure permission.
        needs.push((DeclareAction::Update, Requirement::Configure(&declare.queue)));
        needs.push((DeclareAction::Divert, Requirement::Read(&declare.queue)));
        if let Some(to) = &declare.settings.dead_letter {
            needs.push((DeclareAction::Divert, Requirement::to_divert(&to.exchange, to.routing_key())));
        }
    }
    needs.retain(|(_, need)| !meets(need));
    needs
}
