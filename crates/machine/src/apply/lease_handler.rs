//! Grants, extends and releases message leases.

use crate::command::Lease;
use crate::effect::Delivery;
use crate::limits::AMQP_WORK_TIMEOUT_GRACE_MS;
use crate::record::{HistoryEvent, HistoryEventKind, LeaseRecord, Ticket};
use crate::state::{Clock, Consumers, Counter, Leases, Meta, NO_CONSUMER, Queue, UserQuotas};
use crate::store::Position;

/// The holder and duration of a new lease.
pub(crate) struct Terms {
    pub consumer: u64,
    /// The timeout, or 0 for the queue's.
    pub timeout_ms: u64,
    /// See [`LeaseRecord::is_shared`].
    pub is_shared: bool,
}

/// A handler that grants, extends and releases a queue's leases, and keeps the consumer records in sync.
pub(crate) struct LeaseHandler<'a> {
    pub clock: &'a Clock,
    pub meta: &'a mut Meta,
    pub leases: &'a mut Leases,
    pub queue: &'a mut Queue,
    pub consumers: &'a mut Consumers,
    pub quotas: &'a mut UserQuotas,
}

impl LeaseHandler<'_> {
    /// Leases a message to a consumer. The caller must first remove the message from the ready or scheduled set.
    pub fn grant(&mut self, terms: Terms, position: Position, mut ticket: Ticket) -> Delivery {
        let Terms { consumer, timeout_ms, is_shared } = terms;
        let Position { due_at_ms, sequence } = position;
        debug_assert!(self.queue.leases.get(sequence).is_none(), "message {sequence} is already leased");
        debug_assert!(!self.queue.leases.is_successor(sequence), "message {sequence} must wait for an earlier version");
        debug_assert!(!ticket.is_expired(self.clock.now_ms()), "message {sequence} has expired");
        debug_assert!(self.queue.is_open(self.clock) && self.queue.free_slots() > 0, "the queue may not deliver");
        let token = self.meta.next(Counter::LeaseToken);
        let deadline_ms = self.deadline(consumer, timeout_ms);
        let settings = self.queue.settings();
        // Waiting for a rate limit is intended, so it must not make a running message look stalled.
        if (settings.rate_limit.is_some() || settings.group_rate_limit.is_some()) && ticket.pending_since_ms == 0 {
            ticket.pending_since_ms = self.clock.now_ms().max(1);
        }
        let lease = LeaseRecord { ticket, due_at_ms, token, consumer, deadline_ms, successor: 0, is_shared, sequence };
        self.leases.insert(&mut self.queue.leases, lease);
        self.consumers.add_lease(self.queue, self.quotas, &lease);
        self.queue.totals.delivered += 1;
        if let Some(limit) = self.queue.settings().rate_limit {
            self.queue.throttle.bucket.take(limit, self.clock.elapsed_ms());
        }
        let event = || {
            // Only retries name their worker, because a name would enlarge the history of every job that succeeds.
            let holder = ticket.has_failed.then(|| self.consumers.get(consumer)).flatten();
            let worker = holder.map(|holder| holder.row.worker.clone()).unwrap_or_default();
            HistoryEvent { attempt: ticket.attempt(), worker, ..HistoryEventKind::Delivered.into() }
        };
        self.queue.record_event(sequence, &ticket, event);
        self.delivery(&lease)
    }

    /// Releases a message's lease and returns the lease record. If `token` is given, it must match the lease's token.
    /// The caller must then requeue or remove the message.
    pub fn end(&mut self, sequence: u64, token: Option<u64>) -> Option<LeaseRecord> {
        let lease = self.leases.remove(&mut self.queue.leases, sequence, token)?;
        self.consumers.remove_lease(self.queue, self.quotas, &lease);
        Some(lease)
    }

    /// Takes every lease from its holder and makes it expire. The following timer ticks requeue the messages.
    pub fn invalidate_all(&mut self) {
        let sequences: Vec<u64> = self.queue.leases.sequences_from(0).collect();
        for sequence in sequences {
            let Some(lease) = self.end(sequence, None).map(LeaseRecord::invalidated) else { continue };
            self.leases.insert(&mut self.queue.leases, lease);
            self.consumers.add_lease(self.queue, self.quotas, &lease);
        }
    }

    /// Restarts a lease's timeout, if the lease has a deadline. Returns `false` if the lease is no longer valid.
    pub fn extend(&mut self, lease: &Lease, timeout_ms: u64) -> bool {
        let Some(row) = self.queue.leases.verify(lease) else { return false };
        if row.deadline_ms != 0 {
            let deadline_ms = self.deadline(row.consumer, timeout_ms);
            self.leases.update(&mut self.queue.leases, lease.sequence, |it| it.deadline_ms = deadline_ms);
        }
        true
    }

    /// Returns the unsettled deliveries of a consumer that has reconnected, in their original order.
    ///
    /// If the queue's work timeout has since been enabled or disabled, lease deadlines are added or removed to match.
    /// Existing deadlines are not extended.
    pub fn resume(&mut self, consumer: u64) -> Vec<Delivery> {
        let deadline_ms = self.deadline(consumer, 0);
        let mut deliveries = Vec::new();
        for &sequence in self.consumers.get(consumer).into_iter().flat_map(|it| it.held.keys()) {
            let table = &mut self.queue.leases;
            if table.get(sequence).is_some_and(|lease| (lease.deadline_ms == 0) != (deadline_ms == 0)) {
                self.leases.update(table, sequence, |it| it.deadline_ms = deadline_ms);
            }
            deliveries.extend(self.queue.leases.get(sequence).map(|lease| self.delivery(lease)));
        }
        deliveries.sort_unstable_by_key(|delivery| delivery.token);
        deliveries
    }

    /// Returns the deadline for a lease that starts now, or 0 if the lease lasts until the consumer's session ends.
    fn deadline(&self, consumer: u64, timeout_ms: u64) -> u64 {
        let settings = self.queue.settings();
        match timeout_ms {
            0 if consumer == NO_CONSUMER => self.clock.deadline_after(settings.lease_timeout_ms),
            0 if settings.work_timeout_ms == 0 => 0,
            0 if settings.amqp.is_some() => {
                self.clock.deadline_after(settings.work_timeout_ms.saturating_add(AMQP_WORK_TIMEOUT_GRACE_MS))
            }
            0 => self.clock.deadline_after(settings.work_timeout_ms),
            _ => self.clock.deadline_after(timeout_ms),
        }
    }

    /// Builds the `Delivery` that is sent to the consumer for a leased message.
    fn delivery(&self, lease: &LeaseRecord) -> Delivery {
        Delivery {
            queue: self.queue.id,
            sequence: lease.sequence,
            token: lease.token,
            delivery_count: lease.ticket.delivery_count,
            requeued: lease.ticket.requeued,
            due_at_ms: lease.due_at_ms,
            deadline_ms: self.clock.deadline_in_cluster_time(lease.deadline_ms),
            bytes: lease.ticket.delivered_bytes(),
            key_due_ms: lease.ticket.key_due_ms,
            message: None,
        }
    }
}
