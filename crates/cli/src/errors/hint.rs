//! Hints that suggest how to resolve client errors.

use dwell_client::{Error, ErrorReason as Reason};

use super::no_answer::NoAnswer;

/// Returns a suggested next step for an error, if there is one.
///
/// A hint for a general error never says that nothing was changed, because a command can fail after earlier steps.
pub fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    if error.is::<NoAnswer>() {
        return Some(
            "Start the nodes, or set --server (or DWELL_SERVER) to their client port, 7600 by default. If the nodes are \
             lost, see docs/operations/recovery.md.",
        );
    }
    let error = error.downcast_ref::<Error>()?;
    error.reason().and_then(for_reason).or_else(|| for_category(error))
}

fn for_category(error: &Error) -> Option<&'static str> {
    let step = match error {
        Error::InvalidArgument(_) => "Run the command with --help to see the allowed values.",
        Error::Unroutable(_) => {
            "The message was not stored. Check the bindings with `dwell exchange bindings EXCHANGE`, or bind a \
             queue with `dwell exchange bind`."
        }
        Error::Rejected { .. } => {
            "The message was not stored. To raise a limit, run `dwell queue update QUEUE --messages-max ...` (see also \
             --bytes-max and --overflow)."
        }
        Error::Unavailable { cause, .. } if cause.reason() == Reason::NoLeader && cause.get("namespace").is_some() => {
            "A majority of the namespace's nodes must be reachable. Find them with `dwell namespace describe NAME`, \
             and check their state with `dwell cluster moves`."
        }
        Error::Unavailable { .. } => {
            "Check that a node is running and that --server (or DWELL_SERVER) points to its client port, 7600 by \
             default. Run `dwell status` to check all nodes, or `dwell dev` to start a local cluster."
        }
        Error::Timeout { .. } => {
            "The request may have taken effect, so check before retrying. Run `dwell status` to see whether \
             the cluster has a leader. To send a large message over a slow link, raise --timeout."
        }
        Error::Unknown(_) => {
            "If the command makes a change, it may have taken effect in whole or in part. Check the result before you \
             repeat it, and run `dwell status` to see whether a node has failed."
        }
        Error::ResourceExhausted(_) => "A limit was reached. Retry later, consume some messages, or raise the limit.",
        Error::Displaced => "To run both consumers, use a different --consumer-id or omit it.",
        Error::LeaseLost => {
            "Unless it was recalled, the message will be redelivered. `dwell consume --wait` must acknowledge within \
             the queue's lease timeout. A consumer must acknowledge before it disconnects, and within the queue's work \
             timeout, if set."
        }
        Error::Tls(_) => {
            "Use --tls-ca FILE (or DWELL_TLS_CA) to set the server's CA, and --tls-certificate and --tls-key for a \
             client certificate. TLS is enabled only by these flags or an https:// address."
        }
        Error::NoServer(_) => "Connect to the node's client port (7600 by default), not its peer or HTTP port.",
        Error::Unauthenticated(_) => {
            "Authenticate with --user and DWELL_PASSWORD (or --password-file), --token-file, or --tls-certificate."
        }
        Error::PermissionDenied(_) => {
            "An administrator can view permissions with `dwell user list` and change them with \
             `dwell user set-permissions`."
        }
        Error::Address { .. } => "Specify addresses as HOST:PORT, separated by commas.",
        _ => return None,
    };
    Some(step)
}

fn for_reason(reason: Reason) -> Option<&'static str> {
    Some(match reason {
        Reason::MessageNotFound => "Run `dwell list QUEUE` to list the messages in a queue.",
        Reason::NodeNotFound => {
            "Run `dwell status` to list the members. Add --namespace to list a namespace's replicas."
        }
        Reason::PolicyNotFound => "Run `dwell policy list` to list policies.",
        Reason::ProducerNotFound => "Run `dwell cluster producer list` to list durable producers and their owners.",
        Reason::OutboxNotFound => "Run `dwell status`, which shows the command for each outbox without a relay.",
        Reason::NamespaceNotFound => {
            "Run `dwell namespace list` to list namespaces, or `dwell namespace create NAME` to create one."
        }
        Reason::QueueNotFound => "Run `dwell queue list` to list queues, or `dwell queue declare QUEUE` to create one.",
        Reason::ExchangeNotFound => {
            "Run `dwell exchange list` to list exchanges, or `dwell exchange declare EXCHANGE` to create one."
        }
        Reason::ScheduleNotFound => {
            "Run `dwell schedule list` to list schedules, or `dwell schedule declare SCHEDULE` to create one."
        }
        Reason::CalendarNotFound => {
            "Run `dwell calendar list` to list calendars, or `dwell calendar declare CALENDAR` to create one."
        }
        Reason::UserNotFound => "Run `dwell user list` to list users, or `dwell user add NAME` to create one.",
        Reason::NamespaceConflict => {
            "View its settings with `dwell namespace describe`, or change its replicas with `dwell namespace update`."
        }
        Reason::QueueConflict => {
            "View its settings with `dwell queue describe`. In a declaration, an omitted flag means the default. To \
             change only some settings, use `dwell queue update`."
        }
        Reason::ExchangeConflict => {
            "View its settings with `dwell exchange list`. Use the same settings, or delete the exchange first."
        }
        Reason::ScheduleConflict => {
            "View its definition with `dwell schedule describe`. Use the same definition, or change it with a \
             higher `--version`."
        }
        Reason::CalendarConflict => {
            "View its definition with `dwell calendar describe`. To change it, declare it with a higher --version. If \
             an import failed, run it again."
        }
        Reason::CalendarInUse => "Run `dwell calendar describe CALENDAR` to see which queues and schedules use it.",
        Reason::UserExists => {
            "View the user with `dwell user list`. To make changes, use `dwell user set-password`, \
             `dwell user set-permissions` or `dwell user remove`."
        }
        // A node that did not catch up has still been added as a learner.
        Reason::MembershipChangeRefused => "Run `dwell status` to see the current members.",
        Reason::PlacementRefused | Reason::NamespaceChangeRefused => {
            "Nothing was changed. Check the current state with `dwell namespace list` and `dwell cluster moves`."
        }
        Reason::QueueNotEmpty | Reason::QueueInUse | Reason::NoRoomToRetry | Reason::SettingImmutable => {
            "Check the queue with `dwell queue describe QUEUE`."
        }
        Reason::Unsupported | Reason::UnknownField => "The server does not support this command or option. Upgrade it.",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use dwell_client::Failure;

    use super::*;

    #[test]
    fn the_hint_depends_on_the_reason_and_not_on_names() {
        let failure = Failure::new(Reason::QueueNotEmpty, "cannot delete queue `replica-sync`");
        let error = anyhow::Error::from(Error::FailedPrecondition(failure)).context("deleting");
        assert!(next_step(&error).unwrap().contains("dwell queue describe"));
        assert!(next_step(&Error::FailedPrecondition("queue".into()).into()).is_none());
        assert!(next_step(&anyhow::anyhow!("something else")).is_none());
    }

    #[test]
    fn the_status_of_an_unreachable_cluster_does_not_refer_to_itself() {
        let error = anyhow::Error::from(Error::Unavailable { deadline: Default::default(), cause: "refused".into() });
        assert!(next_step(&error).unwrap().contains("dwell status"));
        assert!(!next_step(&error.context(NoAnswer(Vec::new()))).unwrap().contains("dwell status"));
    }

    #[test]
    fn a_failed_membership_change_does_not_claim_that_nothing_changed() {
        let failure = Failure::new(Reason::MembershipChangeRefused, "node 4 remains a learner");
        assert!(!next_step(&Error::FailedPrecondition(failure).into()).unwrap().contains("Nothing"));
    }
}
