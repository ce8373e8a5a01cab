//! Maintains the owner, the signing secrets and the endpoint credentials of push queues.

use std::mem::take;

use crate::apply::step::Step;
use crate::command::{
    EndpointCredentials, HIDDEN_QUERY, HoldPush, Owner, PushSecret, PushSettings, QueueSettings, Suspension,
};
use crate::effect::Effect;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::Queue;
use crate::store::Store;

/// A change to a queue's credentials.
#[derive(Default)]
pub struct Credentials {
    /// The user who makes the change.
    pub sender: Owner,
    /// Whether that user becomes the owner even if the URL stays the same.
    pub take_ownership: bool,
    /// The new secret, or `None` to keep the current one.
    pub secret: Option<PushSecret>,
    /// The secret for a queue that would otherwise have none.
    default_secret: Option<PushSecret>,
    /// The URL for which `endpoint` was given.
    url: String,
    /// The new query and header values.
    endpoint: Option<EndpointCredentials>,
}

impl Credentials {
    /// Removes the credentials from a command's settings, which can then be compared and stored.
    pub fn take(settings: &mut QueueSettings) -> Credentials {
        let Some(push) = &mut settings.push else { return Credentials::default() };
        Credentials {
            sender: Owner { name: take(&mut push.owner), id: take(&mut push.owner_id) },
            take_ownership: take(&mut push.take_ownership),
            secret: push.secret.take(),
            default_secret: push.default_secret.take(),
            url: push.url.clone(),
            endpoint: push.credentials.take(),
        }
    }

    /// Returns whether the sender gave any write-only value.
    pub fn are_given(&self) -> bool {
        self.secret.is_some() || self.endpoint.is_some()
    }

    /// Returns the names of the given values that differ from the queue's. A redeclaration must have none.
    pub fn conflicts_with(&self, queue: &Queue) -> Vec<&'static str> {
        let mut fields = Vec::new();
        // As with other settings, an update that removed push or replaced the URL does not fail the declaration.
        let (Some(push), Some(record)) = (&queue.own_settings().push, queue.push_record()) else { return fields };
        if self.secret.as_ref().is_some_and(|secret| !record.secrets.contains(secret)) {
            fields.push("push.secret");
        }
        let given = self.endpoint.as_ref().filter(|_| self.url == push.url);
        let (Some(given), Some(current)) = (given, &record.credentials) else { return fields };
        if !given.query.is_empty() && given.query != current.query {
            fields.push("push.url");
        }
        let differs = |(name, value): (&String, &String)| current.headers.get(name).is_some_and(|it| it != value);
        if given.headers.iter().any(differs) {
            fields.push("push.headers");
        }
        fields
    }

    /// Fills in the query and the header values that `settings` need and the sender omitted, from those of `queue`.
    ///
    /// A value is used only with the URL for which it was given. Otherwise, anyone who may change the URL could read it.
    ///
    /// # Errors
    /// Fails if a value is missing.
    pub fn complete(&mut self, settings: &QueueSettings, queue: Option<&Queue>) -> Result<(), Refusal> {
        let Some(push) = &settings.push else { return Ok(()) };
        let mut given = self.endpoint.take().filter(|_| self.url == push.url).unwrap_or_default();
        let current = queue
            .filter(|queue| queue.own_settings().push.as_ref().is_some_and(|current| current.url == push.url))
            .and_then(|queue| queue.push_record()?.credentials.as_ref())
            .filter(|current| given.query.is_empty() || given.query == current.query);
        if given.query.is_empty() && push.url.ends_with(HIDDEN_QUERY) {
            given.query.clone_from(&current.ok_or(Refusal::PushQueryMissing)?.query);
        }
        let mut complete = EndpointCredentials { query: given.query, ..EndpointCredentials::default() };
        for name in &push.headers {
            let value = given.headers.get(name).or_else(|| current?.headers.get(name));
            let value = value.ok_or_else(|| Refusal::PushHeaderMissing { name: name.clone() })?;
            complete.headers.insert(name.clone(), value.clone());
        }
        self.endpoint = complete.if_any();
        Ok(())
    }
}

/// Updates a queue's credentials after its settings have replaced `before`. `change` must be
/// [complete](Credentials::complete).
pub fn update(step: &mut Step<'_, impl Store>, id: u64, before: Option<&PushSettings>, change: Credentials) {
    let queue = &step.queues[id];
    let Some(settings) = &queue.own_settings().push else {
        if before.is_some() {
            // The queue must not pass for a delay queue, whose messages keep their push headers.
            step.queues.modify(id).roster.record_pusher();
        }
        return remove(step, id);
    };
    let mut record = queue.push_record().cloned().unwrap_or_default();
    let is_new_url = before.is_none_or(|before| before.url != settings.url)
        || query(record.credentials.as_ref()) != query(change.endpoint.as_ref());
    // Whoever only rotates the secret or changes a limit has not vouched for the URL.
    let sets_url = change.take_ownership || is_new_url;
    record.credentials = change.endpoint;
    let is_owned = sets_url && !change.sender.name.is_empty();
    if sets_url {
        record.owner = change.sender.name;
        record.owner_id = change.sender.id;
        record.suspension = None;
    }
    record.held_until_ms = record.held_until_ms.min(step.clock.now_ms().saturating_add(settings.retry_after_max_ms));
    if is_new_url {
        record.held_until_ms = 0;
    }
    // A repeated request must not displace the previous secret.
    if let Some(secret) = change.secret.filter(|secret| record.secrets.first() != Some(secret)) {
        record.secrets.insert(0, secret);
    }
    if record.secrets.is_empty() {
        record.secrets.extend(change.default_secret);
    }
    record.secrets.truncate(if settings.unsigned { 0 } else { 1 + usize::from(settings.keep_previous_secret) });
    if before != Some(&**settings) || queue.push_record() != Some(&record) {
        step.queues.set_push_record(step.quotas, id, Some(record));
        step.emit(Effect::PushChanged { queue: id });
    }
    if is_owned {
        step.emit(Effect::WorkDeclared);
    }
}

fn query(credentials: Option<&EndpointCredentials>) -> &str {
    credentials.map_or("", |credentials| &credentials.query)
}

/// Suspends a queue's push, or lifts its suspension.
pub fn set_suspension(step: &mut Step<'_, impl Store>, id: u64, suspension: Option<Suspension>) {
    let Some(mut record) = step.queues[id].push_record().cloned() else { return };
    record.suspension = suspension.map(i32::from);
    step.queues.set_push_record(step.quotas, id, Some(record));
    step.emit(Effect::PushChanged { queue: id });
}

/// Keeps the remaining time of each pause when cluster time is set back, so that none starts again.
pub fn rewind_holds(step: &mut Step<'_, impl Store>, by_ms: u64) {
    for id in step.queues.pushed().clone() {
        let Some(mut record) = step.queues[id].push_record().cloned() else { continue };
        record.held_until_ms = record.held_until_ms.saturating_sub(by_ms);
        step.queues.set_push_record(step.quotas, id, Some(record));
        // The pusher may have a pause that is not replicated yet.
        step.emit(Effect::PushChanged { queue: id });
    }
}

/// Records a pause. The pusher that reports it already observes it, so this causes no [`Effect::PushChanged`].
pub fn hold(step: &mut Step<'_, impl Store>, command: &HoldPush) -> Reply {
    let id = command.queue_id;
    if step.queues.pushed().contains(&id)
        && let Some(settings) = step.queues[id].settings().push.as_ref().filter(|push| push.url == command.url)
        && let Some(mut record) = step.queues[id].push_record().cloned()
        && query(record.credentials.as_ref()) == query(command.credentials.as_ref())
    {
        let until_ms = step.clock.now_ms().saturating_add(command.delay_ms.min(settings.retry_after_max_ms));
        record.held_until_ms = record.held_until_ms.max(until_ms);
        step.queues.set_push_record(step.quotas, id, Some(record));
    }
    Reply::Done
}

/// Deletes a queue's credentials, if it has any.
pub fn remove(step: &mut Step<'_, impl Store>, id: u64) {
    if step.queues[id].push_record().is_some() {
        step.queues.set_push_record(step.quotas, id, None);
        step.emit(Effect::PushChanged { queue: id });
    }
}
