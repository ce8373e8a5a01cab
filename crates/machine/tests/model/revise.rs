//! The reference machine's rules for recall, reschedule and expire now.

use std::cmp::Reverse;

use dwell_machine::{
    Filter, MessageRecord, RedriveMatching, Refusal, Reply, Reschedule, Revise, ReviseById, ReviseMatching, Revision,
    RevisionOutcome, Stayed,
    limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, REVISE_HANDLES_MAX},
};

use crate::publish::expiry;
use crate::queues::lane_position;
use crate::reference::{Message, Place, Reference};

impl Reference {
    pub fn revise(&mut self, revise: &Revise) -> Result<Reply, Refusal> {
        self.numbered(revise.producer.as_ref(), true, |this| this.revise_handles(revise))
    }

    pub fn revise_by_id(&mut self, revise: &ReviseById) -> Result<Reply, Refusal> {
        self.numbered(revise.producer.as_ref(), true, |this| this.revise_found(revise))
    }

    /// What a queue remembers of its messages that are gone: the last ones, in rows that go as wholes.
    fn remembered(&self, queue: u64) -> &[(u64, String, RevisionOutcome)] {
        let endings = self.endings.get(&queue).map_or(&[][..], Vec::as_slice);
        let newest_row = endings.len().saturating_sub(1) as u64 / ENDINGS_PER_ROW;
        let oldest_row = newest_row.saturating_sub(ENDINGS_KEPT_MIN / ENDINGS_PER_ROW);
        &endings[(oldest_row * ENDINGS_PER_ROW) as usize..]
    }

    fn revise_handles(&mut self, revise: &Revise) -> Result<Reply, Refusal> {
        let queue = self.find(&revise.queue)?;
        let revision = revise.revision.ok_or(Refusal::NothingToDo)?;
        let mut outcomes = Vec::new();
        for &sequence in &revise.sequences {
            let outcome = if sequence == 0 || sequence > self.last_sequence {
                RevisionOutcome::Unknown
            } else if self.messages.get(&sequence).is_some_and(|message| message.queue == queue) {
                self.revise_one(sequence, revision, revise.revoke)
            } else {
                let ending = self.remembered(queue).iter().find(|(ended, ..)| *ended == sequence);
                ending.map_or(RevisionOutcome::Gone, |(.., end)| *end)
            };
            outcomes.push((sequence, outcome));
        }
        self.allow_wake(queue);
        Ok(Reply::Revised { outcomes, has_more: false, duplicate: false })
    }

    fn revise_found(&mut self, revise: &ReviseById) -> Result<Reply, Refusal> {
        let queue = self.find(&revise.queue)?;
        let revision = revise.revision.ok_or(Refusal::NothingToDo)?;
        let named = |message: &Message| message.record.content.message_id == revise.message_id;
        let with_id = self.messages.iter().filter(|(_, message)| message.queue == queue && named(message));
        let sequences: Vec<u64> = with_id.map(|(sequence, _)| *sequence).filter(|at| *at > revise.after).collect();
        let revised = sequences.iter().take(REVISE_HANDLES_MAX);
        let outcomes = revised.map(|&sequence| (sequence, self.revise_one(sequence, revision, revise.revoke)));
        let mut outcomes: Vec<_> = outcomes.collect();
        if outcomes.is_empty() {
            let remembered = self.remembered(queue).iter();
            let named = remembered.filter(|(ended, id, _)| *ended > revise.after && *id == revise.message_id);
            outcomes = named.map(|(ended, _, end)| (*ended, *end)).collect();
            outcomes.sort_unstable();
            outcomes.truncate(REVISE_HANDLES_MAX);
        }
        if outcomes.is_empty() {
            outcomes.push((0, RevisionOutcome::Unknown));
        }
        self.allow_wake(queue);
        Ok(Reply::Revised { outcomes, has_more: sequences.len() > REVISE_HANDLES_MAX, duplicate: false })
    }

    /// All steps at once: how many messages were looked at is the machine's affair.
    pub fn revise_matching(&mut self, revise: &ReviseMatching) -> Result<Reply, Refusal> {
        let queue = self.find(&revise.queue)?;
        let revision = revise.revision.ok_or(Refusal::NothingToDo)?;
        let (mut revised, mut leased, mut unchanged) = (0, 0, 0);
        for sequence in self.matching(queue, &revise.filter) {
            if self.is_there_already(sequence, revision) {
                unchanged += 1;
                continue;
            }
            match self.revise_one(sequence, revision, revise.revoke) {
                RevisionOutcome::Leased => leased += 1,
                _ => revised += 1,
            }
        }
        self.allow_wake(queue);
        let stayed = Stayed::default();
        Ok(Reply::RevisedMatching { examined: 0, revised, leased, unchanged, stayed, next: None })
    }

    /// The messages of a queue that a filter chooses, in the order in which they are worked through.
    fn matching(&self, queue: u64, filter: &Filter) -> Vec<u64> {
        let of_queue = self.messages.iter().filter(|(_, message)| message.queue == queue);
        let matching = of_queue.filter(|(_, message)| matches(filter, message));
        let mut sequences: Vec<u64> = matching.map(|(sequence, _)| *sequence).collect();
        sequences.sort_by_key(|sequence| self.walk_position(*sequence));
        sequences
    }

    /// The same for a redrive.
    pub fn redrive_matching(&mut self, redrive: &RedriveMatching) -> Result<Reply, Refusal> {
        let queue = self.find(&redrive.queue)?;
        let to = if redrive.to.is_empty() { None } else { Some(self.find(&redrive.to)?) };
        let (mut revised, mut leased, mut stayed) = (0, 0, Stayed::default());
        for sequence in self.matching(queue, &redrive.filter) {
            let message = &self.messages[&sequence];
            let origin = message.record.deaths.first().map(|death| self.find(&death.queue).ok());
            match to.map(Some).or(origin) {
                _ if matches!(message.place, Place::Leased { .. }) => leased += 1,
                _ if self.is_over(sequence) => {}
                None => stayed.without_origin += 1,
                Some(None) => stayed.queue_missing += 1,
                Some(Some(target)) if target == queue => stayed.without_origin += 1,
                Some(Some(target)) if self.redrive(sequence, target, to.is_none()) => revised += 1,
                Some(Some(_)) => stayed.queue_full += 1,
            }
        }
        self.allow_wake(queue);
        Ok(Reply::RevisedMatching { examined: 0, revised, leased, unchanged: 0, stayed, next: None })
    }

    /// Moves a message to another queue, if there is room, as it came there before if it goes back.
    fn redrive(&mut self, sequence: u64, target: u64, goes_back: bool) -> bool {
        let Message { record, queue, ready_at_ms, first_death, .. } = self.messages[&sequence].clone();
        let has_room = if self.has_retry_rules {
            self.fits(target, &record.content)
        } else {
            self.find_room(target, &record.content, record.priority)
        };
        if !has_room {
            return false;
        }
        self.totals(queue).redriven += 1;
        self.take_away(sequence, RevisionOutcome::Gone);
        let settings = self.queue(target).settings.clone();
        let ready_at_ms = ready_at_ms.max(self.now_ms);
        let mut deaths = record.deaths;
        deaths.iter_mut().take(1).for_each(|death| death.redriven = true);
        let came_by = deaths.first().filter(|death| goes_back && !death.exchange.is_empty());
        let came_by = came_by.map(|death| (death.exchange.clone(), death.routing_key.clone()));
        let (exchange, routing_key) = came_by.unwrap_or_default();
        let moved = MessageRecord {
            content: record.content,
            priority: record.priority.min(settings.priority_max.unwrap_or(255)),
            published_at_ms: self.now_ms,
            ready_at_ms,
            expires_at_ms: expiry(ready_at_ms, settings.message_ttl_ms, record.expire_at_ms),
            exchange,
            routing_key,
            group: record.group,
            ttl_ms: settings.message_ttl_ms,
            expire_at_ms: record.expire_at_ms,
            shared_body: 0,
            deaths,
            dedupe_id: String::new(),
            further_keys: Vec::new(),
        };
        self.admit(target, moved, first_death);
        true
    }

    /// Scheduled ones by due time, then ready ones that wait, then the others as they stand, then leased ones.
    fn walk_position(&self, sequence: u64) -> (u8, Reverse<u32>, u64, u64) {
        let message = &self.messages[&sequence];
        let (priority, ready_at_ms, sequence) = lane_position(sequence, message);
        match message.place {
            Place::Scheduled => (0, Reverse(0), ready_at_ms, sequence),
            Place::Ready if self.eligible(message.queue).contains(&sequence) => (2, priority, ready_at_ms, sequence),
            Place::Ready => (1, priority, ready_at_ms, sequence),
            Place::Leased { .. } => (3, Reverse(0), 0, sequence),
        }
    }

    /// True if a rescheduling by filter has nothing to do with a message.
    fn is_there_already(&self, sequence: u64, revision: Revision) -> bool {
        let Revision::Reschedule(new) = revision else { return false };
        let due_ms = if new.deliver_at_ms == 0 { self.now_ms + new.delay_ms } else { new.deliver_at_ms };
        let message = &self.messages[&sequence];
        match message.place {
            Place::Scheduled => message.ready_at_ms == due_ms,
            Place::Ready => due_ms <= self.now_ms,
            Place::Leased { .. } => false,
        }
    }

    fn revise_one(&mut self, sequence: u64, revision: Revision, revoke: bool) -> RevisionOutcome {
        if matches!(self.messages[&sequence].place, Place::Leased { .. }) && !revoke {
            return RevisionOutcome::Leased;
        }
        match revision {
            Revision::Recall(_) => {
                let queue = self.take_away(sequence, RevisionOutcome::Recalled).queue;
                self.totals(queue).recalled += 1;
            }
            Revision::ExpireNow(_) => self.expire(sequence),
            Revision::Reschedule(new) => self.reschedule(sequence, new),
        }
        RevisionOutcome::Done
    }

    fn reschedule(&mut self, sequence: u64, new: Reschedule) {
        let now_ms = self.now_ms;
        self.give_up_turn(sequence);
        let message = self.message(sequence);
        message.ready_at_ms = match new.deliver_at_ms {
            0 => now_ms + new.delay_ms,
            deliver_at_ms => deliver_at_ms.max(now_ms),
        };
        message.expires_at_ms = expiry(message.ready_at_ms, message.record.ttl_ms, message.record.expire_at_ms);
        message.place = Place::Scheduled;
        if self.is_over(sequence) {
            self.expire(sequence);
        } else if self.messages[&sequence].ready_at_ms <= now_ms {
            match self.messages[&sequence].passes_on {
                true => self.leave_holding_queue(sequence),
                false => self.become_ready(sequence),
            }
        }
    }
}

/// True if a filter chooses the message.
pub fn matches(filter: &Filter, message: &Message) -> bool {
    let any_state = !filter.scheduled && !filter.ready && !filter.leased;
    let state = match message.place {
        Place::Scheduled => filter.scheduled,
        Place::Ready => filter.ready,
        Place::Leased { .. } => filter.leased,
    };
    let headers = &message.record.content.headers;
    (any_state || state)
        && filter.headers.iter().all(|(name, value)| headers.get(name) == Some(value))
        && (filter.due_from_ms == 0 || message.ready_at_ms >= filter.due_from_ms)
        && (filter.due_before_ms == 0 || message.ready_at_ms < filter.due_before_ms)
        && (filter.priority_min..=filter.priority_max.unwrap_or(255)).contains(&message.record.priority)
}
