//! Authorizes the dead-letter target or alternate exchange of a declaration.
//!
//! As in RabbitMQ, only the user who creates a queue or exchange needs write permission on that target.

use dwell_consensus::group::Consistency;
use dwell_machine::Command;

use crate::auth::{Caller, Requirement};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;

/// The result of authorizing a declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permitted {
    /// The declaration may be proposed.
    Create,
    /// An equivalent object exists. The declaration must not be proposed, because it would recreate the object after a
    /// concurrent deletion.
    Redeclare,
}

/// Checks that the caller may write to the declaration's target, or that the declaration changes nothing.
pub async fn authorize(executor: &Executor, caller: &Caller, declaration: &Command) -> Result<Permitted, RequestError> {
    let Some(lacking) = target(declaration).filter(|need| !caller.meets(need)) else { return Ok(Permitted::Create) };
    let command = declaration.clone();
    if executor.group().read(Consistency::Linearizable, move |machine| machine.is_redeclaration(&command)).await? {
        return Ok(Permitted::Redeclare);
    }
    Err(caller.deny(&lacking).into())
}

fn target(declaration: &Command) -> Option<Requirement<'_>> {
    match declaration {
        Command::DeclareQueue(declare) => {
            let to = declare.settings.dead_letter.as_ref()?;
            // Without a routing key, the state machine checks the destination of each dead letter.
            Some(Requirement::to_publish(&to.exchange, to.routing_key.as_deref().unwrap_or(&declare.queue)))
        }
        Command::DeclareExchange(declare) if !declare.alternate.is_empty() => {
            Some(Requirement::Write(&declare.alternate))
        }
        _ => None,
    }
}
