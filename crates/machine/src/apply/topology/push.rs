//! Maintains the owner and the signing secrets of push queues.

use crate::apply::step::Step;
use crate::command::{InvalidCombination, PushSecret, QueueSettings};
use crate::reply::{Effect, Refusal};
use crate::store::Store;

/// The maximum number of push queues in a namespace. The leader runs a consumer for each.
const PUSH_QUEUES_MAX: usize = 1000;

/// A change to a queue's credentials. `None` keeps the current value.
#[derive(Default)]
pub struct Credentials {
    pub owner: Option<String>,
    pub secret: Option<PushSecret>,
}

impl Credentials {
    /// Removes the credentials from a command's settings, which can then be compared and stored.
    pub fn take(settings: &mut QueueSettings) -> Credentials {
        let Some(push) = &mut settings.push else { return Credentials::default() };
        Credentials { owner: Some(std::mem::take(&mut push.owner)), secret: push.secret.take() }
    }
}

/// Checks that the namespace can have one more push queue.
pub fn check_room(step: &Step<'_, impl Store>) -> Result<(), Refusal> {
    if step.queues.pushed().len() < PUSH_QUEUES_MAX {
        return Ok(());
    }
    let problem = "is already set on 1,000 queues, which is the limit; share a queue, or use another namespace";
    Err(Refusal::InvalidCombination(InvalidCombination { field: "settings.push", problem }))
}

/// Updates a queue's credentials after its settings have been stored.
pub fn update(step: &mut Step<'_, impl Store>, id: u64, change: Credentials) {
    let queue = &step.queues[id];
    let Some(settings) = &queue.own_settings().push else { return remove(step, id) };
    let mut record = queue.push_record().cloned().unwrap_or_default();
    if let Some(owner) = change.owner {
        record.owner = owner;
    }
    // A repeated request must not displace the previous secret.
    if let Some(secret) = change.secret.filter(|secret| record.secrets.first() != Some(secret)) {
        record.secrets.insert(0, secret);
    }
    record.secrets.truncate(if settings.keep_previous_secret { 2 } else { 1 });
    step.queues.set_push_record(id, Some(record));
    step.emit(Effect::PushChanged);
}

/// Deletes a queue's credentials, if it has any.
pub fn remove(step: &mut Step<'_, impl Store>, id: u64) {
    if step.queues[id].push_record().is_some() {
        step.queues.set_push_record(id, None);
        step.emit(Effect::PushChanged);
    }
}
