//! Permission requirements, and the longer rules of the table in `broker::operations`.

use std::fmt;

use dwell_machine::DEFAULT_EXCHANGE_ALIAS;
use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_proto::api::reserved_names::REPLY_QUEUE_PREFIX;
use dwell_proto::v1::binding::Destination;
use dwell_proto::v1::file_object::Id;
use dwell_proto::{externalscaler, v1};

use self::Requirement::{Browse, Configure, DeclareReplyQueue, Enqueue, List, Read, Recall, User, Write};
use crate::status::truncate;

/// The longest idle TTL of a reply queue that is declared without configure permission.
const REPLY_QUEUE_IDLE_MS_MAX: i64 = 10 * 60 * 1000;

/// A role or permission that is needed to make a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement<'a> {
    /// Any authenticated user is allowed.
    User,
    /// Requires at least one permission in the namespace, or a role. Every user meets this requirement in the `default`
    /// namespace.
    Admitted,
    /// Requires at least one permission other than view and browse in the namespace, even in `default`.
    AnyChange,
    /// The administrator role.
    Administrator,
    /// The backup role or the administrator role.
    Backup,
    /// The administrator role, or the identity with which nodes manage the membership.
    Membership,
    /// Permission to configure a queue, an exchange, a schedule or a calendar.
    Configure(&'a str),
    /// Permission to write to a queue, an exchange or a schedule.
    Write(&'a str),
    /// Permission to read from a queue, an exchange or a schedule.
    Read(&'a str),
    /// Permission to recall and move a queue's messages, including messages that other users published.
    Recall(&'a str),
    /// Write permission on a queue or on the default exchange.
    Enqueue(&'a str),
    /// Read or recall permission on a queue. A reader could also empty the queue by consuming from it.
    Purge(&'a str),
    /// Ownership of a direct reply-to queue, or permission to configure it.
    DeclareReplyQueue(&'a str),
    /// Any permission on a queue, an exchange or a schedule, or the administrator role.
    List(&'a str),
    /// Browse or read permission on a queue or a schedule. Anything that reveals the content of messages requires this.
    Browse(&'a str),
    /// Like `List`, but not met by view and browse, because restarting a queue's idle TTL is a change.
    Renew(&'a str),
    /// The view, browse or read pattern `.*`, or the administrator role. Totals require this, because they describe
    /// every queue.
    ListAll,
}

impl<'a> Requirement<'a> {
    /// Returns the permission needed to publish to `exchange` with `routing_key`.
    pub fn to_publish(exchange: &'a str, routing_key: &'a str) -> Requirement<'a> {
        if exchange.is_empty() { Enqueue(routing_key) } else { Write(exchange) }
    }

    /// Returns the permission needed to give an existing queue this dead-letter target.
    pub fn to_divert(exchange: &'a str, routing_key: &'a str) -> Requirement<'a> {
        match (exchange, routing_key) {
            // Each message's key selects a queue, subject to the permissions of the queue's owner. The caller must be
            // allowed to write to every queue, because the owner may be more privileged.
            ("", "") => Write(DEFAULT_EXCHANGE_ALIAS),
            _ => Requirement::to_publish(exchange, routing_key),
        }
    }
}

impl fmt::Display for Requirement<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Requirement::User => write!(formatter, "a login"),
            Requirement::Admitted => write!(formatter, "any permission"),
            Requirement::AnyChange => write!(formatter, "a configure, write, read or recall permission"),
            Requirement::Administrator | Requirement::Membership => write!(formatter, "the administrator role"),
            Requirement::Backup => write!(formatter, "the backup role or the administrator role"),
            Requirement::Configure(name) | Requirement::DeclareReplyQueue(name) => {
                write!(formatter, "the permission to configure `{}`", shown(name))
            }
            Requirement::Write(name) | Requirement::Enqueue(name) => {
                write!(formatter, "the permission to write to `{}`", shown(name))
            }
            Requirement::List(name) => write!(formatter, "any permission on `{}`", shown(name)),
            Requirement::ListAll => write!(formatter, "the permission to view all queues"),
            Requirement::Browse(name) => write!(formatter, "the permission to browse `{}`", shown(name)),
            Requirement::Renew(name) => write!(formatter, "the permission to use `{}`", shown(name)),
            Requirement::Read(name) => write!(formatter, "the permission to read from `{}`", shown(name)),
            Requirement::Purge(name) => write!(formatter, "the permission to read or recall from `{}`", shown(name)),
            Requirement::Recall(name) => write!(formatter, "the permission to recall from `{}`", shown(name)),
        }
    }
}

/// Truncates a name to the maximum valid length. Authorization runs before validation, so the name may be megabytes
/// long.
pub fn shown(name: &str) -> &str {
    truncate(name, NAME_BYTES_MAX)
}

pub type Requirements<'a> = Vec<Requirement<'a>>;

/// A request that can be authorized.
pub trait PermissionRule {
    /// Returns the requirements, all of which the caller must meet. The request has not been validated yet.
    fn requirements(&self) -> Requirements<'_>;
}

impl PermissionRule for v1::Attach {
    fn requirements(&self) -> Requirements<'_> {
        // An exclusive queue is deleted along with its owner.
        vec![if self.exclusive_owner { Configure(&self.queue) } else { Read(&self.queue) }]
    }
}

/// Returns the write permissions needed to publish a message. With the default exchange, each routing key names a
/// queue, and the user needs permission on all of those queues or on the default exchange.
pub fn targets_of(message: &v1::PublishMessage) -> impl Iterator<Item = Requirement<'_>> {
    let is_named = message.exchange.is_empty();
    let additional = message.additional_routing_keys.iter().filter(move |_| is_named);
    let queue = Some(&message.queue).filter(|queue| !queue.is_empty());
    std::iter::once(Requirement::to_publish(&message.exchange, &message.routing_key))
        .chain(additional.map(|name| Enqueue(name)))
        .chain(queue.map(|name| Write(name)))
}

pub fn targets(messages: &[v1::PublishMessage]) -> Requirements<'_> {
    let mut needs: Requirements<'_> = messages.iter().flat_map(targets_of).collect();
    // Replacing a message removes or reschedules one that another user may have published. Only the state machine knows
    // which queues an exchange reaches, so it checks those.
    let replaces = |it: &&v1::PublishMessage| it.on_conflict.is_some_and(|it| it.action() != v1::ConflictAction::Keep);
    needs.extend(messages.iter().filter(replaces).flat_map(targets_of).filter_map(|need| match need {
        Enqueue(name) => Some(Recall(name)),
        _ => None,
    }));
    needs
}

/// Returns the permission needed to see a queue's settings and counts. Reply queues are not listed, even to their users.
pub fn viewed(queue: &str) -> Requirement<'_> {
    if queue.starts_with(REPLY_QUEUE_PREFIX) { Read(queue) } else { List(queue) }
}

pub fn declared(request: &v1::DeclareQueueRequest) -> Requirements<'_> {
    // Without these conditions, a user who lacks configure permission could create permanent queues.
    let is_temporary = |settings: &v1::QueueSettings| {
        let expires = settings.idle_discards && (1..=REPLY_QUEUE_IDLE_MS_MAX).contains(&settings.idle_ttl_ms);
        expires && settings.auto_delete && settings.dead_letter.is_none()
    };
    let is_for_replies =
        request.queue.starts_with(REPLY_QUEUE_PREFIX) && request.settings.as_ref().is_some_and(is_temporary);
    vec![if is_for_replies { DeclareReplyQueue(&request.queue) } else { Configure(&request.queue) }]
}

pub fn updated(request: &v1::UpdateQueueRequest) -> Requirements<'_> {
    let dead_letter = request.settings.as_ref().and_then(|settings| settings.dead_letter.as_ref());
    let to = dead_letter.map(|to| Requirement::to_divert(&to.exchange, to.routing_key()));
    // These settings decide who receives the queue's messages, and whether retained dead letters are discarded.
    let diverts =
        request.fields.iter().any(|field| matches!(field.as_str(), "dead_letter" | "dead_letter_strategy" | "push"));
    std::iter::once(Configure(&request.queue)).chain(diverts.then_some(Read(&request.queue))).chain(to).collect()
}

/// Returns whether `selection` selects exactly the ready messages, as AMQP's `queue.purge` does.
pub fn is_purge(selection: &v1::Selection) -> bool {
    let ready = v1::Filter { states: vec![v1::MessageState::Ready.into()], ..Default::default() };
    selection.filter == Some(ready)
        && !selection.revoke
        && !selection.all
        && !selection.all_queues
        && selection.handles.is_empty()
        && !selection.dry_run
        && !selection.forget_history
}

pub fn binding(binding: Option<&v1::Binding>) -> Requirements<'_> {
    let Some(binding) = binding else { return vec![User] };
    let destination = match &binding.destination {
        Some(Destination::Queue(name) | Destination::ToExchange(name)) => Some(Write(name)),
        None => None,
    };
    std::iter::once(Read(&binding.exchange)).chain(destination).collect()
}

/// Returns the requirements for changing the objects of a file. They include those for deleting the object, because a
/// user with more permissions may prune the file later.
pub fn recorded(request: &v1::RecordFileObjectRequest) -> Requirements<'_> {
    let mut needs = match request.object.as_ref().and_then(|object| object.id.as_ref()) {
        Some(Id::Queue(name) | Id::Exchange(name) | Id::Schedule(name) | Id::Calendar(name)) => vec![Configure(name)],
        Some(Id::Binding(given)) => binding(Some(given)),
        Some(Id::Policy(_) | Id::OperatorPolicy(_)) => vec![Requirement::Administrator],
        None => Vec::new(),
    };
    needs.push(Configure(&request.file));
    needs
}

impl PermissionRule for externalscaler::ScaledObjectRef {
    fn requirements(&self) -> Requirements<'_> {
        // KEDA uses the key `queueFromEnv` when the queue names come from an environment variable of the workers.
        let given = ["queue", "queueFromEnv"].into_iter().filter_map(|key| self.scaler_metadata.get(key));
        let needs: Requirements<'_> =
            given.flat_map(|queues| queues.split(',')).map(|queue| List(queue.trim())).collect();
        if needs.is_empty() { vec![User] } else { needs }
    }
}

/// Returns the requirements for a mutation. In a batch, one without a target is a withdrawal, whose client must be able
/// to tell whether it was permitted.
pub fn recalled(target: Option<&v1::Target>) -> Requirements<'_> {
    vec![target.map_or(Requirement::AnyChange, |target| Recall(&target.queue))]
}

/// Returns the permissions needed to modify the messages that match a filter. A dry run needs the same permissions,
/// because it reveals as much information as a real run.
pub fn selected(selection: Option<&v1::Selection>) -> Requirements<'_> {
    let queues = || selection.into_iter().flat_map(named_queues);
    let browsed = queues().filter(|_| selection.is_some_and(probes_content));
    let needs: Requirements<'_> = queues().map(Recall).chain(browsed.map(Browse)).collect();
    if needs.is_empty() { vec![Requirement::AnyChange] } else { needs }
}

/// Returns whether the number of matches reveals the IDs, headers or errors of messages, so that it requires browse.
/// A whole ID does not count, because recalling by an ID that the caller knows is the purpose of the recall permission.
pub fn probes_content(selection: &v1::Selection) -> bool {
    // All fields are listed, so that a new condition has to be classified.
    let Some(v1::Filter {
        message_id_prefix,
        headers,
        absent_headers,
        error_group,
        message_id: _,
        states: _,
        retrying: _,
        due_from_ms: _,
        due_before_ms: _,
        priority_min: _,
        priority_max: _,
    }) = &selection.filter
    else {
        return false;
    };
    !message_id_prefix.is_empty() || !headers.is_empty() || !absent_headers.is_empty() || error_group.is_some()
}

/// Returns the queues that a selection names. With `all_queues`, the handler checks each queue instead.
pub fn named_queues(selection: &v1::Selection) -> impl Iterator<Item = &str> {
    let queue = (!selection.all_queues && selection.handles.is_empty()).then_some(selection.queue.as_str());
    queue.into_iter().chain(selection.handles.iter().map(|handle| handle.queue.as_str()))
}

#[cfg(test)]
mod tests {
    use dwell_proto::externalscaler::ScaledObjectRef;

    use super::*;

    #[test]
    fn a_scaler_needs_to_view_every_queue_however_it_is_named() {
        let of = |given: &[(&str, &str)]| {
            let scaler_metadata = given.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let object = ScaledObjectRef { scaler_metadata, ..ScaledObjectRef::default() };
            object.requirements().iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(of(&[("queue", "a, b c")]), "any permission on `a`; any permission on `b c`");
        assert_eq!(of(&[("queueFromEnv", "a")]), "any permission on `a`");
        assert_eq!(of(&[("leadTime", "1m")]), "a login");
    }

    #[test]
    fn a_selection_of_handles_requires_permission_on_each_queue_and_is_never_a_purge() {
        let handles = ["a", "b"].map(|queue| v1::Handle { queue: queue.into(), ..Default::default() }).into();
        let filter = Some(v1::Filter { states: vec![v1::MessageState::Ready.into()], ..Default::default() });
        let selection = Some(v1::Selection { handles, filter, ..Default::default() });
        let recall = v1::RecallMatchingRequest { selection: selection.clone() };
        assert_eq!(recall.requirements(), [Recall("a"), Recall("b")]);
        let moved = v1::MoveMatchingRequest { selection, to_queue: "q".into() };
        assert_eq!(moved.requirements(), [Recall("a"), Recall("b"), Read("a"), Read("b"), Write("q")]);
    }

    #[test]
    fn replacing_requires_the_recall_permission() {
        let message = |exchange: &str, action: v1::ConflictAction| v1::PublishMessage {
            exchange: exchange.into(),
            routing_key: "q".into(),
            on_conflict: Some(v1::OnConflict { action: action.into(), max_wait_ms: 0 }),
            ..Default::default()
        };
        assert_eq!(targets(&[message("", v1::ConflictAction::Keep)]), [Enqueue("q")]);
        assert_eq!(targets(&[message("", v1::ConflictAction::Replace)]), [Enqueue("q"), Recall("q")]);
        assert_eq!(targets(&[message("x", v1::ConflictAction::ReplaceDueTime)]), [Write("x")]);
    }

    #[test]
    fn recall_and_dead_lettering_require_their_own_permissions() {
        let dead_letter = Some(v1::DeadLetter { exchange: "x".into(), routing_key: None });
        let settings = Some(v1::QueueSettings { dead_letter, ..Default::default() });
        let update = v1::UpdateQueueRequest { queue: "q".into(), settings, fields: vec!["dead_letter".into()] };
        assert_eq!(update.requirements(), [Configure("q"), Read("q"), Write("x")]);
        let update = v1::UpdateQueueRequest { settings: None, fields: vec!["dead_letter_strategy".into()], ..update };
        assert_eq!(update.requirements(), [Configure("q"), Read("q")]);
        let target = Some(v1::Target { queue: "q".into(), ..Default::default() });
        assert_eq!(v1::RecallRequest { target, ..Default::default() }.requirements(), [Recall("q")]);
        let selection = Some(v1::Selection { queue: "dead".into(), ..Default::default() });
        let retry = v1::RetryMatchingRequest { selection };
        assert_eq!(retry.requirements(), [Recall("dead")]);
        let elsewhere = v1::MoveMatchingRequest { selection: retry.selection, to_queue: "q".into() };
        assert_eq!(elsewhere.requirements(), [Recall("dead"), Read("dead"), Write("q")]);
    }
}
