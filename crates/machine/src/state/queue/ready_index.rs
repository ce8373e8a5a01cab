//! The ready messages of a queue, and the order in which they are delivered.
//!
//! Each ready message has one row, ordered by priority and age. It is in [`Table::Ready`] if the message waits for
//! nothing but a consumer, and otherwise in [`Table::Waiting`]. A message that was released in place keeps its row in
//! [`Table::Due`], which then counts as a row of `Ready`. Dispatch does not delete such a row, but advances the head of
//! its lane, the *cursor*. Eviction and browsing merge the tables.
//!
//! Dispatch never searches `Waiting`. Instead, each group that may run has a *turn*, which names its next message. The
//! messages in `Ready` compete with these turns like one more group. Turns are ordered by the age of their messages or,
//! with round-robin delivery, by a *number* that a group draws again after each delivery.

use super::garbage::Garbage;
use super::lane::{Lane, Lanes};
use crate::command::QueueSettings;
use crate::record::{LaneRecord, MemberRecord, QueueRecord, RotationRecord, Ticket, TurnRecord};
use crate::store::{Position, RowKey, Store, StoreRead, StoreResult, Table, Value, key};

/// The treatment of suspects when the next message is selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspects {
    /// No idle consumer can take one.
    Skipped,
    InOrder,
    /// A consumer has been drained for one.
    First,
}

/// The source of the next delivery.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Next {
    /// The first message of this priority in [`Table::Ready`].
    Ungrouped(u8),
    Group(TurnRecord),
}

/// A queue's ready messages and turns.
#[derive(Debug)]
pub(crate) struct ReadyIndex {
    ungrouped: Lanes<Ticket>,
    released: Lanes<Ticket>,
    waiting: Lanes<Ticket>,
    turns: Lanes<TurnRecord>,
    suspect_turns: Lanes<TurnRecord>,
    rotation: RotationRecord,
    is_round_robin: bool,
    /// The number of ready messages.
    count: u64,
    /// The total body size of the ready messages, if the queue tracks it.
    bytes: Option<u64>,
    /// The round-robin number of a message that is being replaced, for its replacement. It is 0 between commands.
    pub inherited_number: u64,
}

impl ReadyIndex {
    pub(super) fn restore(queue_id: u64, row: &QueueRecord, watermark: Position) -> ReadyIndex {
        ReadyIndex {
            ungrouped: Lanes::restore(Table::Ready, queue_id, &row.lanes, Position::MAX),
            released: Lanes::restore(Table::Due, queue_id, &row.lanes, watermark),
            waiting: Lanes::restore(Table::Waiting, queue_id, &row.lanes, Position::MAX),
            turns: Lanes::restore(Table::Turns, queue_id, &row.lanes, Position::MAX),
            suspect_turns: Lanes::restore(Table::SuspectTurns, queue_id, &row.lanes, Position::MAX),
            rotation: row.rotation.as_deref().cloned().unwrap_or_default(),
            is_round_robin: row.settings.round_robin,
            count: row.counts.ready,
            bytes: row.settings.tracks_ready_bytes().then_some(row.ready_bytes),
            inherited_number: 0,
        }
    }

    pub(super) fn lane_records(&self) -> Vec<LaneRecord> {
        let mut records = Vec::new();
        self.ungrouped.save(&mut records);
        self.released.save(&mut records);
        self.waiting.save(&mut records);
        self.turns.save(&mut records);
        self.suspect_turns.save(&mut records);
        records
    }

    pub(super) fn rotation_record(&self) -> Option<Box<RotationRecord>> {
        (self.rotation.deliverable != 0 || self.rotation.last_number != 0).then(|| Box::new(self.rotation.clone()))
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.unwrap_or(0)
    }

    pub(super) fn configure(&mut self, settings: &QueueSettings) {
        self.bytes = settings.tracks_ready_bytes().then_some(self.bytes());
        self.is_round_robin = settings.round_robin;
        if !self.is_round_robin {
            self.rotation.ungrouped.clear();
        }
    }

    /// Returns whether an idle consumer could take a message.
    #[inline]
    pub fn has_deliverable(&self) -> bool {
        self.has_next(Suspects::InOrder)
    }

    #[inline]
    pub fn has_next(&self, suspects: Suspects) -> bool {
        !self.ungrouped.is_empty()
            || self.has_released()
            || !self.turns.is_empty()
            || self.has_suspect() && suspects != Suspects::Skipped
    }

    /// Returns whether dispatch is behind the watermark.
    #[inline]
    pub fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Returns whether a suspect waits for nothing but an idle consumer.
    #[inline]
    pub fn has_suspect(&self) -> bool {
        !self.suspect_turns.is_empty()
    }

    /// Returns the number of messages that their groups allow to start together.
    pub fn deliverable(&self) -> u64 {
        self.ungrouped.count().saturating_add(self.released.count()).saturating_add(self.rotation.deliverable)
    }

    /// Selects the source of the next delivery.
    #[inline]
    pub(super) fn next(
        &mut self,
        store: &impl StoreRead,
        settings: &QueueSettings,
        suspects: Suspects,
    ) -> StoreResult<Option<Next>> {
        if self.waiting.is_empty() && settings.aging_ms == 0 {
            return Ok(self.ungrouped.highest_priority().max(self.released.highest_priority()).map(Next::Ungrouped));
        }
        // Without aging, only the highest priority can win.
        let lanes_max = if settings.aging_ms == 0 { 1 } else { usize::MAX };
        let mut fronts = Vec::new();
        let of_group = |(_, turn): (Position, TurnRecord)| (turn, Next::Group(turn));
        if suspects != Suspects::Skipped {
            self.suspect_turns
                .firsts(store)
                .take(lanes_max)
                .try_for_each(|it| it.map(|it| fronts.push(of_group(it))))?;
        }
        if suspects != Suspects::First || fronts.is_empty() {
            self.turns.firsts(store).take(lanes_max).try_for_each(|it| it.map(|it| fronts.push(of_group(it))))?;
            for first in self.ungrouped.firsts(store).take(lanes_max).chain(self.released.firsts(store).take(lanes_max))
            {
                let (position, ticket) = first?;
                let number = self.rotation.ungrouped.get(&ticket.priority).copied().unwrap_or(0);
                let turn = TurnRecord { group: 0, next: member(position, &ticket), number };
                fronts.push((turn, Next::Ungrouped(key::priority(ticket.priority))));
            }
        }
        // Turns decide within a priority, and urgency between priorities.
        fronts.sort_by_key(|(turn, _)| (turn.next.priority, turn_position(turn), member_position(&turn.next)));
        fronts.dedup_by_key(|(turn, _)| turn.next.priority);
        Ok(fronts.into_iter().min_by_key(|(turn, _)| delivery_order(settings, &turn.next)).map(|(_, next)| next))
    }

    /// Adds a message that waits for nothing but a consumer.
    #[inline]
    pub fn insert(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        self.count_ungrouped(&ticket);
        self.ungrouped.insert(store, key::priority(ticket.priority), position, ticket);
    }

    /// Like [`Self::insert`], for the message that the watermark has just passed.
    #[inline]
    pub fn insert_released(&mut self, position: Position, ticket: Ticket) {
        self.count_ungrouped(&ticket);
        self.released.adopt(key::priority(ticket.priority), position, ticket);
    }

    #[inline]
    fn count_ungrouped(&mut self, ticket: &Ticket) {
        if self.is_round_robin && !self.rotation.ungrouped.contains_key(&ticket.priority) {
            let number = self.draw_number();
            self.rotation.ungrouped.insert(ticket.priority, number);
        }
        self.increment(ticket);
    }

    /// Removes and returns the message that [`Next::Ungrouped`] refers to.
    #[inline]
    pub fn pop(
        &mut self,
        store: &mut impl Store,
        garbage: &mut Garbage,
        priority: u8,
    ) -> StoreResult<Option<(Position, Ticket)>> {
        let first = match self.released.first(store, priority)? {
            Some((position, _)) if self.ungrouped.first(store, priority)?.is_none_or(|other| position < other.0) => {
                garbage.add_dispatched(priority.into(), position);
                self.released.advance(store, priority)?
            }
            _ => self.ungrouped.pop(store, priority)?,
        };
        Ok(first.inspect(|(_, ticket)| self.decrement(ticket)))
    }

    /// Moves the ungrouped messages of a priority to the back of the round, because one has been delivered.
    #[inline]
    pub fn end_ungrouped_turn(&mut self, priority: u8) {
        if self.is_round_robin {
            self.rotation.ungrouped.remove(&priority.into());
            if self.ungrouped.contains(priority) || self.released.contains(priority) {
                let number = self.draw_number();
                self.rotation.ungrouped.insert(priority.into(), number);
            }
        }
    }

    /// Removes a message that waits for nothing but a consumer.
    pub fn remove(&mut self, store: &mut impl Store, position: Position, ticket: &Ticket) -> StoreResult<()> {
        let priority = key::priority(ticket.priority);
        let is_released = !self.ungrouped.contains(priority) || self.released.get(store, priority, position)?.is_some();
        if is_released { &mut self.released } else { &mut self.ungrouped }.remove(store, priority, position);
        self.decrement(ticket);
        Ok(())
    }

    /// Returns the ticket of the message that is ready at the [ranked](Position::ranked) `position`.
    pub fn get(&self, store: &impl StoreRead, priority: u32, position: Position) -> StoreResult<Option<Ticket>> {
        self.messages().iter().find_map(|it| it.get(store, key::priority(priority), position).transpose()).transpose()
    }

    pub(super) fn count_rows(&self) -> u64 {
        self.messages().into_iter().map(Lanes::count).sum()
    }

    fn messages(&self) -> [&Lanes<Ticket>; 3] {
        [&self.ungrouped, &self.released, &self.waiting]
    }

    /// Adds a message that is delivered only if a turn names it.
    pub fn insert_waiting(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        self.waiting.insert(store, key::priority(ticket.priority), position.ranked(ticket.rank_offset), ticket);
        self.increment(&ticket);
    }

    /// Removes a message that was added with [`Self::insert_waiting`].
    pub fn remove_waiting(&mut self, store: &mut impl Store, position: Position, ticket: &Ticket) {
        self.waiting.remove(store, key::priority(ticket.priority), position.ranked(ticket.rank_offset));
        self.decrement(ticket);
    }

    /// Returns a round-robin number behind all existing ones.
    pub(in crate::state) fn draw_number(&mut self) -> u64 {
        self.rotation.last_number += 1;
        self.rotation.last_number
    }

    pub(in crate::state) fn replace_turn(
        &mut self,
        store: &mut impl Store,
        old: Option<TurnRecord>,
        new: Option<TurnRecord>,
    ) {
        if let Some(old) = old {
            self.turns_of(&old).remove(store, key::priority(old.next.priority), turn_position(&old));
        }
        if let Some(new) = new {
            self.turns_of(&new).insert(store, key::priority(new.next.priority), turn_position(&new), new);
        }
    }

    fn turns_of(&mut self, turn: &TurnRecord) -> &mut Lanes<TurnRecord> {
        if turn.next.is_suspect { &mut self.suspect_turns } else { &mut self.turns }
    }

    /// Records that the number of a group's deliverable messages has changed.
    pub(in crate::state) fn replace_deliverable(&mut self, old: u64, new: u64) {
        self.rotation.deliverable = self.rotation.deliverable.saturating_sub(old).saturating_add(new);
    }

    pub fn highest_priority(&self) -> Option<u8> {
        self.ungrouped.highest_priority().max(self.released.highest_priority()).max(self.waiting.highest_priority())
    }

    pub fn lowest_priority(&self) -> Option<u8> {
        self.messages().into_iter().filter_map(|it| Some(it.iter().next_back()?.priority)).min()
    }

    /// Returns the oldest message of a priority, whether or not it can be delivered.
    pub fn oldest(&mut self, store: &impl StoreRead, priority: u8) -> StoreResult<Option<(Position, Ticket)>> {
        let firsts = self
            .ungrouped
            .first(store, priority)?
            .into_iter()
            .chain(self.released.first(store, priority)?)
            .chain(self.waiting.first(store, priority)?);
        Ok(firsts.min_by_key(|first| first.0).map(|(position, ticket)| (position.unranked(ticket.rank_offset), ticket)))
    }

    /// Returns the oldest message of any priority, whether or not it can be delivered. `reads` is the remaining budget
    /// of store reads. If it runs out, lanes are skipped.
    pub fn peek_oldest(&self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<Option<(Position, Ticket)>> {
        let mut oldest = None;
        for lane in self.ungrouped.iter().chain(self.released.iter()) {
            oldest = lane.peek(store, reads)?.into_iter().chain(oldest).min_by_key(|first| first.0);
        }
        for lane in self.waiting.iter() {
            let first = lane.peek(store, reads)?.map(|(at, ticket)| (at.unranked(ticket.rank_offset), ticket));
            oldest = first.into_iter().chain(oldest).min_by_key(|first| first.0);
        }
        Ok(oldest)
    }

    /// Returns up to `limit` messages of at most `priority_max`, lowest priority and oldest first.
    pub fn lowest(&self, store: &impl StoreRead, priority_max: u8, limit: usize) -> StoreResult<Vec<Ticket>> {
        let mut messages = Vec::new();
        for lanes in self.messages() {
            let end = messages.len() + limit;
            for lane in lanes.iter().rev().take_while(|lane| lane.priority <= priority_max) {
                messages.extend(lane.scan(store, end - messages.len())?);
                if messages.len() == end {
                    break;
                }
            }
        }
        messages.sort_by_key(|(position, ticket)| (ticket.priority, *position));
        Ok(messages.into_iter().take(limit).map(|(_, ticket)| ticket).collect())
    }

    /// Reads the rows of up to `limit` messages from the key `from` on, highest priority and oldest first.
    pub fn scan(&self, store: &impl StoreRead, from: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
        let mut rows = Vec::new();
        for lanes in self.messages() {
            rows.extend(lanes.scan(store, from, limit)?);
        }
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        rows.truncate(limit);
        Ok(rows)
    }

    /// Like [`Self::scan`], for the members of groups and the successors.
    pub fn scan_waiting(&self, store: &impl StoreRead, from: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
        self.waiting.scan(store, from, limit)
    }

    /// Fills the lanes' caches while `reads`, the remaining budget of store reads, lasts.
    pub fn fill_caches(&mut self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<()> {
        self.ungrouped.fill_caches(store, reads)?;
        self.released.fill_caches(store, reads)?;
        self.turns.fill_caches(store, reads)?;
        self.suspect_turns.fill_caches(store, reads)?;
        self.waiting.fill_caches(store, reads)
    }

    /// Returns the time at which the oldest deliverable message became ready. `reads` is the remaining budget of store
    /// reads. If the budget runs out, the result is only a lower bound. With round-robin delivery, only the group whose
    /// turn is next counts.
    pub fn ready_since_ms(&self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<Option<u64>> {
        let mut times = Vec::new();
        for lane in self.ungrouped.iter().chain(self.released.iter()) {
            times.push(lane.peek(store, reads)?.map_or(lane.lower_bound(), |first| first.0).due_at_ms);
        }
        let bound_ms = self.waiting.iter().map(Lane::lower_bound).min().map(|bound| bound.due_at_ms);
        for lane in self.turns.iter().chain(self.suspect_turns.iter()) {
            times.extend(lane.peek(store, reads)?.map(|(_, turn)| turn.next.due_at_ms).or(bound_ms));
        }
        Ok(times.into_iter().min())
    }

    /// Adds a message to the count and total size of the ready messages.
    #[inline]
    fn increment(&mut self, ticket: &Ticket) {
        self.count += 1;
        self.bytes = self.bytes.map(|bytes| bytes.saturating_add(ticket.bytes));
    }

    /// Subtracts a message from the count and total size of the ready messages.
    ///
    /// Messages that became ready before byte tracking was enabled were never added to the total. If there are any such
    /// messages, the total is an underestimate until the index becomes empty.
    #[inline]
    fn decrement(&mut self, ticket: &Ticket) {
        self.count -= 1;
        self.bytes = self.bytes.map(|bytes| bytes.saturating_sub(ticket.bytes));
    }
}

pub(in crate::state) fn member(position: Position, ticket: &Ticket) -> MemberRecord {
    let Position { due_at_ms, sequence: rank } = position.ranked(ticket.rank_offset);
    MemberRecord { priority: ticket.priority, due_at_ms, rank, is_suspect: ticket.alone }
}

/// Returns the position in a message's index keys.
pub(in crate::state) fn member_position(member: &MemberRecord) -> Position {
    Position { due_at_ms: member.due_at_ms, sequence: member.rank }
}

/// Returns a key that sorts messages by priority, aging and age.
pub(in crate::state) fn delivery_order(settings: &QueueSettings, member: &MemberRecord) -> (i128, Position) {
    (settings.urgency(member.priority, member.due_at_ms), member_position(member))
}

/// Returns the position in a turn's key. Numbered turns follow all others, so switching to round-robin starves nobody.
fn turn_position(turn: &TurnRecord) -> Position {
    match turn.number {
        0 => member_position(&turn.next),
        number => Position { due_at_ms: u64::MAX, sequence: number },
    }
}
