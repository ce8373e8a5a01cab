//! Hints that suggest how to resolve client errors.

use dwell_client::Error;

use super::suggestions::Kind;

/// Returns a suggested next step for an error, if there is one.
pub fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    let step = match error.downcast_ref::<Error>()? {
        Error::NotFound(message) => missing(message),
        Error::AlreadyExists(message) => exists(message),
        Error::FailedPrecondition(message) if ["namespace", "replica"].iter().any(|word| message.contains(word)) => {
            "Nothing was changed. Check the current state with `dwell namespace list` and `dwell cluster moves`."
        }
        Error::FailedPrecondition(message) if message.contains("queue") => {
            "Nothing was changed. Check the queue with `dwell queue describe QUEUE`."
        }
        Error::FailedPrecondition(_) => "Nothing was changed.",
        Error::InvalidArgument(_) => "Nothing was changed. Run the command with --help to see the allowed values.",
        Error::Unroutable(_) => {
            "The message was not stored. Check the bindings with `dwell binding list EXCHANGE`, or bind a queue with \
             `dwell binding add`."
        }
        Error::Rejected { .. } => {
            "The message was not stored. Consume some messages, or raise the limit with \
             `dwell queue update QUEUE --messages-max ...` (see also --bytes-max and --overflow)."
        }
        Error::Unavailable { reason, .. } if reason.contains("no leader of namespace") => {
            "A majority of the namespace's nodes must be reachable. Find them with `dwell namespace list`, and check \
             their state with `dwell cluster moves`."
        }
        Error::Unavailable { .. } => {
            "Check that a node is running and that --server (or DWELL_SERVER) points to its client port, 7600 by \
             default. Run `dwell cluster status` to check all nodes, or `dwell dev` to start a local cluster."
        }
        Error::Timeout { .. } => {
            "The request may have taken effect, so check before retrying. Run `dwell cluster status` to see whether \
             the cluster has a leader. To send a large message over a slow link, raise --timeout."
        }
        Error::Unknown(_) => {
            "Before retrying, check the result with `dwell queue describe QUEUE`, `dwell browse QUEUE` or \
             `dwell schedule describe SCHEDULE`."
        }
        Error::ResourceExhausted(_) => "A limit was reached. Retry later, consume some messages, or raise the limit.",
        Error::Displaced => "To run both consumers, use a different --consumer-id or omit it.",
        Error::LeaseLost => {
            "Unless it was recalled, the message will be redelivered. `dwell receive` must acknowledge within the \
             queue's lease timeout. A consumer must acknowledge before it disconnects, and within the queue's work \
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
            "An administrator can view permissions with `dwell permission list` and change them with \
             `dwell permission set`."
        }
        Error::Address { .. } => "Specify addresses as HOST:PORT, separated by commas.",
        _ => return None,
    };
    Some(step)
}

/// Returns the hint for a "not found" error, based on the kind of object.
fn missing(message: &str) -> &'static str {
    if message.contains("holds no message") {
        return "Run `dwell browse QUEUE` to list the messages in a queue.";
    }
    if message.ends_with("is no member") || message.contains("is not a member") {
        return "Run `dwell cluster status` to list the members. Add --namespace to list a namespace's replicas.";
    }
    match Kind::from_message(message) {
        Some(Kind::Namespace) => {
            "Run `dwell namespace list` to list namespaces, or `dwell namespace create NAME` to create one."
        }
        Some(Kind::Queue) => "Run `dwell queue list` to list queues, or `dwell queue declare QUEUE` to create one.",
        Some(Kind::Exchange) => {
            "Run `dwell exchange list` to list exchanges, or `dwell exchange declare EXCHANGE` to create one."
        }
        Some(Kind::Schedule) => {
            "Run `dwell schedule list` to list schedules, or `dwell schedule declare SCHEDULE` to create one."
        }
        Some(Kind::User) => "Run `dwell user list` to list users, or `dwell user add NAME` to create one.",
        None => {
            "Check what exists with `dwell queue list`, `dwell exchange list`, `dwell schedule list` or \
             `dwell browse QUEUE`."
        }
    }
}

/// Returns the hint for an "already exists" error, based on the kind of object.
fn exists(message: &str) -> &'static str {
    match Kind::from_message(message) {
        Some(Kind::Namespace) => {
            "View its settings with `dwell namespace describe`, or change its replicas with `dwell namespace update`."
        }
        Some(Kind::Queue) => {
            "View its settings with `dwell queue describe`. Use the same settings, change them with \
             `dwell queue update`, or delete the queue first."
        }
        Some(Kind::Exchange) => {
            "View its settings with `dwell exchange list`. Use the same settings, or delete the exchange first."
        }
        Some(Kind::Schedule) => {
            "View its definition with `dwell schedule describe`. Use the same definition, change it with \
             `dwell schedule declare --replace`, or delete the schedule first."
        }
        Some(Kind::User) => {
            "View the user with `dwell user list`. To make changes, use `dwell user set-password`, \
             `dwell permission set` or `dwell user remove`."
        }
        None => "View its settings with the `describe` or `list` subcommand.",
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn errors_with_added_context_still_get_a_hint() {
        let error = Err::<(), _>(Error::NotFound("queue `q` does not exist".into())).context("publishing").unwrap_err();
        assert!(next_step(&error).unwrap().contains("dwell queue declare"));
        assert!(next_step(&anyhow::anyhow!("something else")).is_none());
    }

    #[test]
    fn the_hint_matches_the_object_kind() {
        let step = |error: Error| next_step(&error.into()).unwrap();
        assert!(step(Error::NotFound("schedule `s` does not exist".into())).contains("dwell schedule declare"));
        assert!(
            step(Error::NotFound("queue `q` holds no message with sequence number 7".into())).contains("dwell browse")
        );
        assert!(step(Error::NotFound("node 9 is no member".into())).contains("dwell cluster status"));
        assert!(step(Error::AlreadyExists("user `shop` exists".into())).contains("dwell user set-password"));
        assert!(step(Error::FailedPrecondition("queue `q` is not empty".into())).contains("dwell queue describe"));
        assert!(!step(Error::FailedPrecondition("the backup is of format 99".into())).contains("queue"));
        let step = step(Error::AlreadyExists("queue `q` exists with another `attempts_max`".into()));
        assert!(step.contains("dwell queue update"), "{step}");
    }
}
