//! Receiving and settling: who has the current token of a lease may end or extend it.

use crate::command::{Ack, Extend, Nack, Receive};
use crate::ending::Ending;
use crate::key;
use crate::lifecycle::Return;
use crate::machine::Step;
use crate::record::DeathReason;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError, Table};

impl<S: Store> Step<'_, S> {
    pub fn receive(&mut self, command: &Receive) -> Result<Reply, StoreError> {
        let Some(queue_id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() }));
        };
        if self.queue(queue_id).settings.single_active_consumer {
            return Ok(Reply::Refused(Refusal::SingleActiveConsumer { queue: command.queue.clone() }));
        }
        self.touch(queue_id);
        if let Err(refusal) = self.machine.check_received(queue_id, command.messages_max as usize) {
            return Ok(Reply::Refused(refusal));
        }
        let asked_ms = Some(command.lease_timeout_ms).filter(|timeout_ms| *timeout_ms > 0);
        let timeout_ms = asked_ms.or_else(|| self.lease_timeout_of(queue_id, 0));
        let bytes_max = if command.bytes_max == 0 { u64::MAX } else { command.bytes_max };
        let (mut deliveries, mut bytes) = (Vec::new(), 0_u64);
        while deliveries.len() < command.messages_max as usize {
            let Some((position, ticket)) = self.take_ready(queue_id, |_| true)? else { break };
            bytes = bytes.saturating_add(ticket.bytes).saturating_add(ticket.bytes_beside);
            if (bytes > bytes_max || ticket.alone) && !deliveries.is_empty() {
                self.put_ready(queue_id, position, ticket);
                break;
            }
            deliveries.push(self.grant(queue_id, 0, timeout_ms, position, ticket)?);
            if ticket.alone {
                self.let_through(queue_id, &ticket);
                break;
            }
        }
        Ok(Reply::Received { queue: queue_id, deliveries })
    }

    pub fn ack(&mut self, command: &Ack) -> Result<Reply, StoreError> {
        let Some(queue_id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() }));
        };
        let mut lost = Vec::new();
        for lease in &command.leases {
            match self.end_lease_if(queue_id, lease.sequence, |row| row.token == lease.token) {
                Some(row) => self.end(queue_id, lease.sequence, &row.ticket, Ending::Acknowledged)?,
                None => lost.push(*lease),
            }
        }
        self.dispatch(queue_id)?;
        Ok(Reply::Settled { lost })
    }

    pub fn nack(&mut self, command: &Nack) -> Result<Reply, StoreError> {
        let Some(queue_id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() }));
        };
        self.explanation.clone_from(&command.reason);
        let way = match command.delay_ms {
            0 if command.untried => Return::InOrder,
            delay_ms if command.untried => Return::UntriedAfter(delay_ms),
            0 if command.immediate => Return::AtOnce,
            0 => Return::AfterBackoff,
            delay_ms => Return::After(delay_ms),
        };
        let mut lost = Vec::new();
        for lease in &command.leases {
            let Some(mut row) = self.end_lease_if(queue_id, lease.sequence, |row| row.token == lease.token) else {
                lost.push(*lease);
                continue;
            };
            // Whoever settles it has survived it.
            row.ticket.alone = false;
            if command.reject {
                self.queue(queue_id).totals.rejected += 1;
                self.end(queue_id, lease.sequence, &row.ticket, Ending::Died(DeathReason::Rejected))?;
            } else {
                self.bring_back(queue_id, lease.sequence, row, way)?;
            }
        }
        self.explanation.clear();
        self.dispatch(queue_id)?;
        let comes_at_once = matches!(way, Return::AtOnce | Return::InOrder)
            || (way == Return::AfterBackoff && self.queue(queue_id).settings.backoff.is_none());
        if lost.len() < command.leases.len() && comes_at_once && !command.reject {
            self.wake(queue_id);
        }
        Ok(Reply::Settled { lost })
    }

    pub fn extend(&mut self, command: &Extend) -> Reply {
        let Some(queue_id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() });
        };
        let asked_ms = Some(command.lease_timeout_ms).filter(|timeout_ms| *timeout_ms > 0);
        let mut lost = Vec::new();
        for lease in &command.leases {
            match self.held(queue_id, lease) {
                None => lost.push(*lease),
                // It lasts as long as its consumer's stream.
                Some(row) if row.deadline_ms == 0 => {}
                Some(row) => {
                    let timeout_ms = asked_ms.or_else(|| self.lease_timeout_of(queue_id, row.consumer));
                    self.set_lease_deadline(queue_id, lease.sequence, self.lease_deadline(timeout_ms));
                }
            }
        }
        Reply::Settled { lost }
    }

    /// Has a lease end at another time; 0: not by time.
    pub fn set_lease_deadline(&mut self, queue_id: u64, sequence: u64, deadline_ms: u64) {
        let Some(row) = self.queue(queue_id).leases.get_mut(&sequence) else { return };
        let before_ms = std::mem::replace(&mut row.deadline_ms, deadline_ms);
        let row = *row;
        self.store.put(Table::Leases, &key::message(queue_id, sequence), row);
        self.machine.lease_deadlines.remove(&(before_ms, queue_id, sequence));
        self.machine.note_lease_deadline(deadline_ms, queue_id, sequence);
    }
}
