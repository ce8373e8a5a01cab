//! The per-call context that is passed to request handlers.

use std::sync::Arc;

use dwell_consensus::group::Consistency;
use dwell_consensus::raft::leadership::Leadership;
use dwell_consensus::types::NodeId;
use dwell_machine::{Command, NamespaceRecord};
use dwell_proto::metadata;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::admission::principal::Principal;
use crate::auth::{Caller, NODE_USER};
use crate::broker::error::Invalid;
use crate::broker::output::Encoding;

/// The context of a call: the caller's identity and the request options.
#[derive(Clone)]
pub struct CallContext {
    /// The user whose permissions apply.
    pub caller: Caller,
    /// The user or source address whose resource limits apply.
    pub principal: Principal,
    /// The call's metadata, without credentials.
    pub metadata: MetadataMap,
    /// The encoding in which deliveries are passed to the protocol front end (gRPC or AMQP).
    pub encoding: Encoding,
    /// The client's deadline.
    pub deadline: Option<Instant>,
    /// Set if the requested namespace has no running replica on this node. In that case, the system Raft group handles
    /// the call.
    pub absent_replica: Option<AbsentReplica>,
}

/// Information about a namespace that has no running replica on this node.
#[derive(Clone)]
pub struct AbsentReplica {
    /// The namespace's entry in the cluster's catalog of namespaces.
    pub record: Arc<NamespaceRecord>,
    /// The namespace's leader, as reported by other nodes.
    pub leadership: Leadership,
}

impl CallContext {
    /// Returns the read consistency level that the client requested.
    pub fn consistency(&self) -> Consistency {
        match self.metadata.get(metadata::CONSISTENCY) {
            Some(value) if value == metadata::CONSISTENCY_STALE => Consistency::Stale,
            Some(value) if value == metadata::CONSISTENCY_INCOMPLETE => Consistency::Stale,
            _ => Consistency::Linearizable,
        }
    }

    /// Returns whether the client accepts a stale read, but only from a replica that is not known to lack data.
    pub fn needs_complete_replica(&self) -> bool {
        self.metadata.get(metadata::CONSISTENCY).is_some_and(|value| value == metadata::CONSISTENCY_STALE)
    }

    /// Returns the namespace name from the call's metadata, without validating it. Only cluster-wide operations need
    /// this method.
    pub fn named_namespace(&self) -> Option<String> {
        let name = self.metadata.get(metadata::NAMESPACE).filter(|name| !name.is_empty())?;
        Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
    }

    /// Pins a command to the queue ID in the call's metadata, if there is one.
    pub fn pin(&self, command: Command) -> Result<Command, Invalid> {
        let Some(value) = self.metadata.get(metadata::QUEUE_ID) else { return Ok(command) };
        let queue_id = value.to_str().ok().and_then(|text| text.parse().ok()).ok_or_else(|| Invalid {
            field: metadata::QUEUE_ID.into(),
            problem: format!("must be a queue's numeric ID (got {value:?})"),
        })?;
        Ok(command.pinned_to(Some(queue_id)))
    }

    /// Makes the caller the owner of the schedule or push URL that a command sets. See also [`scoped_to`].
    pub fn own(&self, command: Command) -> Command {
        scoped_to(&self.principal, command).with_owner_id(self.caller.user_id())
    }

    /// Returns the node that forwarded the call.
    pub fn forwarded_by(&self) -> Option<NodeId> {
        self.metadata.get(metadata::FORWARDED_BY)?.to_str().ok()?.parse().ok()
    }
}

/// Returns the name of the calling user, which is empty without authentication.
pub fn user_of(principal: &Principal) -> &str {
    match principal {
        Principal::User(user) => user,
        _ => "",
    }
}

/// Tags a command with the calling user. IDs in the command are then scoped to that user, and the command counts
/// against that user's quotas.
pub fn scoped_to(principal: &Principal, command: Command) -> Command {
    let Principal::User(user) = principal else { return command };
    let mut command = command.scoped_to_user(user);
    // The node identity owns its schedules and push URLs, but no queue or exchange. It has no write grant, so the state
    // machine would stop its dead letters.
    if &**user == NODE_USER {
        match &mut command {
            Command::DeclareQueue(declare) => declare.owner.clear(),
            Command::DeclareExchange(declare) => declare.owner.clear(),
            _ => {}
        }
    }
    command
}
