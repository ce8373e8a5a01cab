//! What a person can do about an error.

use dwell_client::Error;

use crate::similar::Kind;

/// A line that says what to do next, if there is something.
pub fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    let step = match error.downcast_ref::<Error>()? {
        Error::NotFound(message) => missing(message),
        Error::AlreadyExists(message) => exists(message),
        Error::FailedPrecondition(message) if ["namespace", "replica"].iter().any(|word| message.contains(word)) => {
            "Nothing was done. `dwell namespace list` and `dwell cluster moves` show how things stand."
        }
        Error::FailedPrecondition(message) if message.contains("queue") => {
            "Nothing was done. `dwell queue describe QUEUE` shows how things stand."
        }
        Error::FailedPrecondition(_) => "Nothing was done.",
        Error::InvalidArgument(_) => "Nothing was done. The command's --help names the limits.",
        Error::Unroutable(_) => {
            "It is not stored. `dwell binding list EXCHANGE` shows where the exchange routes to; `dwell binding add` binds \
             a queue."
        }
        Error::Rejected { .. } => {
            "It is not stored. Consume, or raise the limit: `dwell queue update QUEUE --messages-max ...` (or --bytes-max, \
             --overflow)."
        }
        Error::Unavailable { reason, .. } if reason.contains("no leader of namespace") => {
            "`dwell namespace list` shows on which nodes it is, `dwell cluster moves` which of them answer: most of them must."
        }
        Error::Unavailable { reason, .. } if reason.contains("no catalog lease") => {
            "The node must be in contact with a majority of the cluster. `dwell cluster status` shows which nodes answer."
        }
        Error::Unavailable { .. } => {
            "Is a node running there? It takes clients at one port (7600, unless configured otherwise), and not at that of metrics \
             and health. `dwell dev` starts a cluster on this machine; --server or DWELL_SERVER says \
             where to look; `dwell cluster status` asks every node."
        }
        Error::Timeout { .. } => {
            "`dwell cluster status` shows whether the cluster has a leader. What was sent may have taken effect: \
             look before doing it again."
        }
        Error::Unknown(_) => {
            "Look at what is there before doing it again: `dwell queue describe QUEUE`, `dwell browse QUEUE`, `dwell \
             schedule describe SCHEDULE`."
        }
        Error::ResourceExhausted(_) => "The cluster is at a limit: wait, consume, or raise the limit.",
        Error::Displaced => "Use another --consumer-id, or none, to consume beside the other consumer.",
        Error::LeaseLost => {
            "The message will be delivered again, or was. What `dwell receive` took is to be settled within the queue's lease \
             timeout; what a consumer holds, before its stream breaks, and within the queue's work timeout if it has one."
        }
        Error::Tls(_) => {
            "--tls-ca FILE (or DWELL_TLS_CA) asks for TLS and names the authority of the nodes' certificates; --tls-certificate \
             and --tls-key name one's own. Without these, and with no https:// address, calls go without TLS."
        }
        Error::NoServer(_) => {
            "Clients go to the client port of a node (7600, unless configured otherwise), not to that of peers, or of metrics and health."
        }
        Error::Unauthenticated(_) => {
            "--user and DWELL_PASSWORD (or --password-file), --token-file, or a certificate say who calls."
        }
        Error::PermissionDenied(_) => {
            "An administrator sees with `dwell permission list` what a user may do, and changes it with `dwell permission \
             set`."
        }
        Error::Address { .. } => "Write addresses as HOST:PORT, separated by commas.",
        _ => return None,
    };
    Some(step)
}

/// By what is not there.
fn missing(message: &str) -> &'static str {
    if message.contains("holds no message") {
        return "`dwell browse QUEUE` shows the messages of a queue.";
    }
    if message.ends_with("is no member") {
        return "`dwell cluster status` shows the members; with --namespace, those that have a replica of that one.";
    }
    match Kind::of_message(message) {
        Some(Kind::Namespace) => {
            "`dwell namespace list` shows the namespaces there are, `dwell namespace create NAME` makes one."
        }
        Some(Kind::Queue) => "`dwell queue list` shows the queues there are, `dwell queue declare QUEUE` makes one.",
        Some(Kind::Exchange) => {
            "`dwell exchange list` shows the exchanges there are, `dwell exchange declare EXCHANGE` makes one."
        }
        Some(Kind::Schedule) => {
            "`dwell schedule list` shows the schedules there are, `dwell schedule declare SCHEDULE` makes one."
        }
        Some(Kind::User) => "`dwell user list` shows the users there are, `dwell user add NAME` makes one.",
        None => {
            "`dwell queue list`, `dwell exchange list` and `dwell schedule list` show what there is, `dwell browse QUEUE` \
             the messages of a queue."
        }
    }
}

/// By what is there.
fn exists(message: &str) -> &'static str {
    match Kind::of_message(message) {
        Some(Kind::Namespace) => {
            "`dwell namespace describe` shows how it was made; `dwell namespace update` changes its replicas."
        }
        Some(Kind::Queue) => {
            "`dwell queue describe` shows how it was declared. Declare it so, or change it with `dwell queue update`, or \
             delete it first."
        }
        Some(Kind::Exchange) => "`dwell exchange list` shows how it was declared. Declare it so, or delete it first.",
        Some(Kind::Schedule) => {
            "`dwell schedule describe` shows how it was declared. Declare it so, or change it with `dwell schedule declare \
             --replace`, or delete it first."
        }
        Some(Kind::User) => {
            "`dwell user list` shows what it may do. `dwell user set-password` gives it another password, `dwell permission \
             set` other rights; `dwell user remove` removes it."
        }
        None => "`describe` (or `list`) shows how it was declared.",
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn the_step_is_found_below_added_context() {
        let error = Err::<(), _>(Error::NotFound("queue `q` does not exist".into())).context("publishing").unwrap_err();
        assert!(next_step(&error).unwrap().contains("dwell queue declare"));
        assert!(next_step(&anyhow::anyhow!("something else")).is_none());
    }

    #[test]
    fn the_step_is_about_what_is_missing_or_there() {
        let step = |error: Error| next_step(&error.into()).unwrap();
        assert!(step(Error::NotFound("schedule `s` does not exist".into())).contains("dwell schedule declare"));
        assert!(
            step(Error::NotFound("queue `q` holds no message with the sequence 7".into())).contains("dwell browse")
        );
        assert!(step(Error::NotFound("node 9 is no member".into())).contains("dwell cluster status"));
        assert!(step(Error::AlreadyExists("user `shop` exists".into())).contains("dwell user set-password"));
        assert!(step(Error::FailedPrecondition("queue `q` is not empty".into())).contains("dwell queue describe"));
        assert!(!step(Error::FailedPrecondition("the backup is of format 99".into())).contains("queue"));
        let step = step(Error::AlreadyExists("queue `q` exists with another `delivery_limit`".into()));
        assert!(step.contains("dwell queue update"), "{step}");
    }
}
