//! Maintains the owner and the signing secrets of push queues.

use std::mem::take;

use crate::apply::step::Step;
use crate::command::{Owner, PushSecret, PushSettings, QueueSettings, Suspension};
use crate::effect::Effect;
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
}

impl Credentials {
    /// Removes the credentials from a command's settings, which can then be compared and stored.
    pub fn take(settings: &mut QueueSettings) -> Credentials {
        let Some(push) = &mut settings.push else { return Credentials::default() };
        Credentials {
            sender: Owner { name: take(&mut push.owner), id: take(&mut push.owner_id) },
            take_ownership: take(&mut push.take_ownership),
            secret: push.secret.take(),
        }
    }
}

/// Updates a queue's credentials after its settings have replaced `before`.
pub fn update(step: &mut Step<'_, impl Store>, id: u64, before: Option<&PushSettings>, change: Credentials) {
    let queue = &step.queues[id];
    let Some(settings) = &queue.own_settings().push else { return remove(step, id) };
    let mut record = queue.push_record().cloned().unwrap_or_default();
    // Whoever only rotates the secret or changes a limit has not vouched for the URL.
    let sets_url = change.take_ownership || before.is_none_or(|before| before.url != settings.url);
    let is_owned = sets_url && !change.sender.name.is_empty();
    if sets_url {
        record.owner = change.sender.name;
        record.owner_id = change.sender.id;
        record.suspension = None;
    }
    // A repeated request must not displace the previous secret.
    if let Some(secret) = change.secret.filter(|secret| record.secrets.first() != Some(secret)) {
        record.secrets.insert(0, secret);
    }
    record.secrets.truncate(if settings.keep_previous_secret { 2 } else { 1 });
    if before != Some(&**settings) || queue.push_record() != Some(&record) {
        step.queues.set_push_record(step.quotas, id, Some(record));
        step.emit(Effect::PushChanged { queue: id });
    }
    if is_owned {
        step.emit(Effect::WorkDeclared);
    }
}

/// Suspends a queue's push, or lifts its suspension.
pub fn set_suspension(step: &mut Step<'_, impl Store>, id: u64, suspension: Option<Suspension>) {
    let Some(mut record) = step.queues[id].push_record().cloned() else { return };
    record.suspension = suspension.map(i32::from);
    step.queues.set_push_record(step.quotas, id, Some(record));
    step.emit(Effect::PushChanged { queue: id });
}

/// Deletes a queue's credentials, if it has any.
pub fn remove(step: &mut Step<'_, impl Store>, id: u64) {
    if step.queues[id].push_record().is_some() {
        step.queues.set_push_record(step.quotas, id, None);
        step.emit(Effect::PushChanged { queue: id });
    }
}
