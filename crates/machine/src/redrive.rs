//! Redriving: the way back from a queue of dead letters.

use std::sync::Arc;

use crate::body::read_row;
use crate::capacity::Load;
use crate::command::RedriveMatching;
use crate::ending::Ending;
use crate::machine::{Machine, Step};
use crate::publish::{Draft, Due};
use crate::record::MessageRecord;
use crate::reply::{Refusal, Stayed};
use crate::revise::Located;
use crate::store::{Store, StoreError, Table};

/// Why a message stays that was to be redriven: see [`Stayed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stay {
    WithoutOrigin,
    QueueMissing,
    QueueFull,
}

impl Stayed {
    pub(crate) fn add(&mut self, stay: Stay) {
        *match stay {
            Stay::WithoutOrigin => &mut self.without_origin,
            Stay::QueueMissing => &mut self.queue_missing,
            Stay::QueueFull => &mut self.queue_full,
        } += 1;
    }
}

impl Machine {
    /// The queue that is named, and the one that its messages are to go to, if they all go to one.
    pub(crate) fn find_redrive(&self, command: &RedriveMatching) -> Result<(u64, Option<u64>), Refusal> {
        let find = |queue: &String| {
            self.queue_names.get(queue).copied().ok_or_else(|| Refusal::QueueNotFound { queue: queue.clone() })
        };
        let queue_id = find(&command.queue)?;
        let to = if command.to.is_empty() { None } else { Some(find(&command.to)?) };
        Ok((queue_id, to))
    }

    /// Where a message of a queue goes that is redriven. An exchange that it came by is not asked again: others than the queue
    /// that it died in have had their copies.
    pub(crate) fn redrive_target(&self, queue_id: u64, message: &MessageRecord, to: Option<u64>) -> Result<u64, Stay> {
        let target = match (to, message.deaths.first()) {
            (Some(to), _) => to,
            (None, Some(death)) => self.queue_names.get(&death.queue).copied().ok_or(Stay::QueueMissing)?,
            (None, None) => return Err(Stay::WithoutOrigin),
        };
        if target == queue_id { Err(Stay::WithoutOrigin) } else { Ok(target) }
    }
}

impl<S: Store> Step<'_, S> {
    /// Moves a message that nobody has to another queue: gone here and stored there, or neither. It is due when it was.
    pub fn redrive(
        &mut self,
        queue_id: u64,
        located: &Located,
        to: Option<u64>,
    ) -> Result<Result<(), Stay>, StoreError> {
        let Located { position, ticket, .. } = located;
        let Some(message) = read_row(self.store, queue_id, position.sequence)? else {
            let reason =
                format!("message {} of queue {queue_id} is not there, though it has a place", position.sequence);
            return Err(StoreError::Corrupt { table: Table::Messages, reason });
        };
        let target = match self.machine.redrive_target(queue_id, &message, to) {
            Ok(target) => target,
            Err(stay) => return Ok(Err(stay)),
        };
        let size = Load::of_one(ticket.bytes, self.machine.headers_bytes(&message.content));
        // What a full queue would push out is lost, and may be the very messages that are being saved.
        let has_room = match self.machine.has_retry_rules() {
            true => self.queue(target).fits(size, Load::default()),
            false => self.find_room(target, size, message.priority)?,
        };
        if !has_room {
            return Ok(Err(Stay::QueueFull));
        }
        let mut message = Arc::unwrap_or_clone(message);
        let mut came_by = (String::new(), String::new());
        if let Some(death) = message.deaths.first_mut() {
            death.redriven = true;
            // As it stood there: a dead letter that keeps its key goes by it again.
            if to.is_none() && !death.exchange.is_empty() {
                came_by = (death.exchange.clone(), death.routing_key.clone());
            }
        }
        // Before the message here goes, and a body with it that nobody else has.
        self.add_shares(message.shared_body, 1)?;
        self.take_out(queue_id, located)?;
        self.queue(queue_id).totals.redriven += 1;
        self.end(queue_id, position.sequence, ticket, Ending::Redriven)?;
        let draft = Draft {
            due: Due::At(position.ready_at_ms),
            expire_at_ms: message.expire_at_ms,
            exchange: came_by.0,
            routing_key: came_by.1,
            further_keys: Vec::new(),
            ..Draft::going_on(message, ticket)
        };
        self.store_draft(target, draft)?;
        Ok(Ok(()))
    }
}
