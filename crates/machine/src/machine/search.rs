//! A search of many queues, which rarely needs to hold up the state machine.
//!
//! The search reads message records instead of the indexes of each state. A record is immutable and never moves within
//! its queue, so the search meets each message once, however its state changes. For the same reason, records can be read
//! while log entries are applied. Only those with a matching ID and headers, the *candidates*, are looked up in the
//! state machine.
//!
//! A message that moves to another queue gets a new record. A *catch-up* pass finds it by its version, and is repeated
//! if a message may have moved again before the pass reached it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::ops::Range;

use bytes::Bytes;

use super::core::Machine;
use super::message_lookup::{MessageView, PAGE_BYTES_MAX};
use crate::command::Filter;
use crate::record::MessageRecord;
use crate::reply::Refusal;
use crate::state::{Located, MessageState, Queue, held, matches_filter, message_records, messages};
use crate::store::{RecordKey, RowKey, StoreRead, StoreResult, Table, Value, key};

/// The length to which the bodies in search results are cut.
const PREVIEW_BYTES: usize = 256;
/// The number of candidates that one step looks up. Confirms wait for a step, so it must be shorter than a commit.
const RESOLVE_CANDIDATES_MAX: usize = 16;
/// The size of the messages after which a step looks up no further candidate.
const RESOLVE_BYTES_MAX: u64 = 128 << 10;
/// The number of matches that are remembered for the catch-up pass, in about 2 MiB.
const VERSIONS_MAX: usize = 100_000;
/// The number of steps for which the catch-up pass waits for messages that are between two queues.
const CATCH_UP_WAITS_MAX: u32 = 1000;
/// The number of catch-up passes after which the search ends, even if it may have missed a message.
const CATCH_UP_PASSES_MAX: u32 = 16;
/// The number of new records up to which a pass is read in one step, so that none can move meanwhile.
const ATOMIC_PASS_RECORDS_MAX: u64 = 128;

/// The purpose of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchPurpose {
    /// Counts them, and shows up to this many.
    List(usize),
    /// Changes them. A match that the change moves to another queue is not found again.
    Mutate,
    /// Removes them. A match that moves to another queue before it is removed is found again.
    Remove,
}

/// The next action that a [`Search`] needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchStep {
    /// Read the first rows in this range of [`Table::Messages`], and call [`Search::sift`].
    Read(Range<Bytes>),
    /// Call [`Search::resolve`].
    Resolve,
    /// Finish changing the earlier matches, and call [`Search::catch_up`].
    CatchUp,
    /// The search has ended. See [`Search::may_be_incomplete`].
    Done,
}

/// A message that a search has found.
#[derive(Debug, Clone, PartialEq)]
pub struct SearchMatch {
    /// The queue's name.
    pub queue: String,
    /// The message's sequence number.
    pub sequence: u64,
    /// The message's state when it was found.
    pub state: MessageState,
    /// The bytes that the message adds to its queue's size.
    pub bytes: u64,
    /// The message with the start of its body, if it is among the first matches.
    pub view: Option<MessageView>,
}

/// A search in progress. Its memory grows only with the number of queues.
#[derive(Debug)]
pub struct Search {
    /// The conditions that a record alone can answer.
    content: Filter,
    /// All other conditions.
    filter: Filter,
    purpose: SearchPurpose,
    /// The IDs of the queues whose messages can match.
    scope: BTreeSet<u64>,
    /// The number of messages that those queues and their holding queues had received at the start of this pass.
    published: BTreeMap<u64, u64>,
    /// The queues from which a message can escape this catch-up pass, with their [`departures`] at its start.
    watched: BTreeMap<u64, Option<u64>>,
    /// The highest sequence number at the start of this pass.
    covered_sequence: u64,
    /// The highest sequence number at the start.
    last_sequence: u64,
    /// The keys that have yet to be read.
    ranges: VecDeque<Range<Bytes>>,
    /// The key and version of each candidate.
    candidates: VecDeque<(RecordKey, u64)>,
    /// The versions of the matches of earlier passes.
    versions: BTreeSet<u64>,
    /// The versions of this pass's matches. They are kept apart, because the copies of a message share its version.
    new_versions: BTreeSet<u64>,
    catch_up_waits: u32,
    catch_up_passes: u32,
    is_done: bool,
    has_moved_match: bool,
    may_be_incomplete: bool,
    listed: usize,
    listed_bytes: usize,
    examined: u64,
    total: u64,
}

impl Search {
    /// Starts a search of one queue, or of all queues. `allows` is given each queue's name and whether it holds messages
    /// in the filter's states, and returns whether to search it.
    pub fn start(
        machine: &Machine,
        queue: Option<&str>,
        mut filter: Filter,
        purpose: SearchPurpose,
        mut allows: impl FnMut(&str, bool) -> bool,
    ) -> Result<Search, Refusal> {
        let (queues, last_sequence) = (&machine.state.queues, machine.state.meta.row().last_sequence);
        let mut ids = match queue {
            Some(name) => vec![queues.resolve(name)?],
            None => queues.names().values().copied().collect(),
        };
        ids.retain(|id| allows(&queues[*id].name, may_match(&filter, &queues[*id])));
        let scope: BTreeSet<u64> = ids.iter().copied().collect();
        if ids.len() < queues.names().len() {
            let upstream = ids.iter().flat_map(|id| machine.state.upstream(*id).holding_queues());
            let others: BTreeSet<u64> = upstream.filter(|id| !scope.contains(id)).collect();
            ids.extend(others);
        }
        let published = queues.select(&ids).map(|it| (it.id, it.totals.published)).collect();
        ids.retain(|id| may_match(&filter, &queues[*id]));
        // Holding queues come last, because rescheduling a held message stores it in its destination.
        ids.sort_by_key(|id| !held::exchange_of(&queues[*id]).is_empty());
        let ranges_of = |&queue: &u64| {
            let by_due_time = RecordKey { queue, due_ms: 1, sequence: 0 }.encode();
            [sequence_range(queue, 0, last_sequence), key_range(&by_due_time, &key::id(queue + 1))]
        };
        let content = Filter {
            message_id_prefix: take(&mut filter.message_id_prefix),
            message_id: take(&mut filter.message_id),
            headers: take(&mut filter.headers),
            absent_headers: take(&mut filter.absent_headers),
            ..Filter::default()
        };
        Ok(Search {
            content,
            filter,
            purpose,
            scope,
            published,
            watched: BTreeMap::new(),
            covered_sequence: last_sequence,
            last_sequence,
            ranges: ids.iter().flat_map(ranges_of).collect(),
            candidates: VecDeque::new(),
            versions: BTreeSet::new(),
            new_versions: BTreeSet::new(),
            catch_up_waits: 0,
            catch_up_passes: 0,
            is_done: false,
            has_moved_match: false,
            may_be_incomplete: false,
            listed: 0,
            listed_bytes: 0,
            examined: 0,
            total: queues.select(&ids).flat_map(by_state).map(|(_, count)| count).sum(),
        })
    }

    /// Returns the number of queues whose messages can match.
    pub fn queues(&self) -> u64 {
        self.scope.len() as u64
    }

    /// Returns the number of messages to examine.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the number of messages examined, which reaches [`Self::total`] even if some leave during the search.
    pub fn examined(&self) -> u64 {
        let finished = self.examined.saturating_sub(self.candidates.len() as u64);
        if self.is_catching_up() { self.total } else { finished.min(self.total) }
    }

    /// Returns whether a matching message may have been missed because it moved between queues.
    pub fn may_be_incomplete(&self) -> bool {
        self.may_be_incomplete
    }

    /// Returns whether a match has moved to another queue since it was returned, and was not returned again.
    pub fn has_moved_match(&self) -> bool {
        self.has_moved_match
    }

    fn is_catching_up(&self) -> bool {
        self.catch_up_passes > 0
    }

    /// Returns the action that advances the search.
    pub fn next_step(&self) -> SearchStep {
        match self.ranges.front() {
            _ if !self.candidates.is_empty() => SearchStep::Resolve,
            Some(range) => SearchStep::Read(range.clone()),
            None if self.is_done => SearchStep::Done,
            None => SearchStep::CatchUp,
        }
    }

    /// Takes the candidates from the rows of a [`SearchStep::Read`]. `last` is the last key that the read has covered,
    /// or `None` if it has reached the end of the range.
    pub fn sift(&mut self, rows: Vec<(RowKey, Value)>, last: Option<RowKey>) -> StoreResult<()> {
        if let (Some(range), Some(last)) = (self.ranges.pop_front(), last) {
            self.ranges.push_front(key::successor(&last)..range.end);
        }
        for (row_key, value) in rows {
            let at = RecordKey::parse(&row_key)?;
            if at.sequence > self.last_sequence && !self.is_catching_up() {
                continue;
            }
            self.examined += 1;
            let record = message_records::decode_shared(value)?;
            if self.content.matches_content(&record.content) && (!self.is_catching_up() || self.was_missed(&record)) {
                self.candidates.push_back((at, record.version_or(at.sequence)));
            }
        }
        Ok(())
    }

    /// Returns whether a new record belongs to a message that had left its earlier queue before the search got there.
    /// If that is unknown, marks the search as incomplete.
    fn was_missed(&mut self, record: &MessageRecord) -> bool {
        if !(1..=self.last_sequence).contains(&record.version) {
            return false;
        }
        match self.purpose {
            SearchPurpose::Remove => true,
            // A mutation does not route held messages, so it cannot have changed a routed message before.
            SearchPurpose::Mutate if !record.is_tracked => true,
            _ if self.versions.contains(&record.version) => {
                self.has_moved_match = true;
                false
            }
            _ => {
                let remembers_all = self.versions.len() < VERSIONS_MAX;
                self.may_be_incomplete |= !remembers_all;
                remembers_all
            }
        }
    }

    /// Starts a pass over the records that were added during the previous one, or ends the search.
    pub fn catch_up(&mut self, machine: &Machine, store: &impl StoreRead) -> StoreResult<()> {
        let (queues, last_sequence) = (&machine.state.queues, machine.state.meta.row().last_sequence);
        if queues.any_deferred() {
            if self.catch_up_waits < CATCH_UP_WAITS_MAX {
                self.catch_up_waits += 1;
                return Ok(());
            }
            self.may_be_incomplete = true;
        }
        let is_settled =
            self.is_catching_up() && self.watched.iter().all(|(id, before)| departures(machine, *id) == *before);
        if is_settled || self.catch_up_passes == CATCH_UP_PASSES_MAX {
            self.may_be_incomplete |= !is_settled;
            self.is_done = true;
            return Ok(());
        }
        self.catch_up_passes += 1;
        self.versions.append(&mut self.new_versions);
        let (mut grown, mut added) = (Vec::new(), 0);
        for (&id, published) in &mut self.published {
            let Some(queue) = queues.live(id) else { continue };
            if queue.totals.published > *published && may_match(&self.filter, queue) {
                self.ranges.push_back(sequence_range(id, self.covered_sequence + 1, last_sequence));
                grown.push(id);
                added += queue.totals.published - *published;
            }
            *published = queue.totals.published;
        }
        self.covered_sequence = last_sequence;
        if added <= ATOMIC_PASS_RECORDS_MAX && self.read_pass(store)? {
            grown = self.candidates.iter().map(|(at, _)| at.queue).collect();
        }
        self.watched = grown.into_iter().map(|id| (id, departures(machine, id))).collect();
        Ok(())
    }

    /// Reads as many bytes of the pass as one step may. Returns whether it has reached the end.
    fn read_pass(&mut self, store: &impl StoreRead) -> StoreResult<bool> {
        let mut bytes_read = 0;
        while bytes_read < RESOLVE_BYTES_MAX {
            let Some(range) = self.ranges.front() else { return Ok(true) };
            let rows = store.scan(Table::Messages, &range.start, &range.end, 1)?;
            bytes_read += rows.last().map_or(0, |(_, value)| value.size() as u64);
            let last = rows.last().map(|(row_key, _)| row_key.clone());
            self.sift(rows, last)?;
        }
        Ok(false)
    }

    /// Looks up the next few candidates, and returns those that still exist and meet all conditions.
    pub fn resolve(&mut self, machine: &Machine, store: &impl StoreRead) -> StoreResult<Vec<SearchMatch>> {
        let (mut matches, mut bytes_read) = (Vec::new(), 0);
        for _ in 0..RESOLVE_CANDIDATES_MAX {
            let Some((at, version)) = self.candidates.pop_front() else { break };
            let Some(queue) = machine.state.queues.live(at.queue) else { continue };
            let Some(found) = messages::locate(store, queue, at.sequence)? else { continue };
            bytes_read += found.ticket.read_bytes();
            let copies = self.matching_copies(machine, store, queue, found, &mut bytes_read)?;
            if !copies.is_empty()
                && !self.versions.contains(&version)
                && self.versions.len() + self.new_versions.len() < VERSIONS_MAX
            {
                self.new_versions.insert(version);
            }
            matches.extend(copies);
            if bytes_read >= RESOLVE_BYTES_MAX {
                break;
            }
        }
        Ok(matches)
    }

    /// Returns a message if it matches. For a held message, returns the matching copies that its queues will receive.
    fn matching_copies(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        queue: &Queue,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Vec<SearchMatch>> {
        let (sequence, state, bytes) = (found.position.sequence, found.state, found.ticket.size());
        let found_in = |queue: &Queue, view| SearchMatch { queue: queue.name.clone(), sequence, state, bytes, view };
        let (mut copies, is_in_scope) = (Vec::new(), self.scope.contains(&queue.id));
        if !includes(&self.filter, state) {
            return Ok(copies);
        }
        if found.ticket.routes_due
            && state == MessageState::Scheduled
            && let Some((held, targets)) =
                machine.state.upstream(queue.id).targets(store, queue.id, found.clone(), bytes_read)?
            && !targets.is_empty()
            && (!is_in_scope || targets.iter().all(|id| *id != queue.id && self.scope.contains(id)))
        {
            for target in targets.into_iter().filter_map(|id| machine.state.queues.live(id)) {
                if self.scope.contains(&target.id) && held.matches(target, &self.filter) {
                    copies
                        .push(found_in(target, self.preview(|| machine.held_view(store, target, held.clone(), true))?));
                }
            }
        } else if is_in_scope && matches_filter(store, queue, &self.filter, &found, bytes_read)? {
            copies.push(found_in(queue, self.preview(|| machine.message_view(store, queue, found, true))?));
        }
        Ok(copies)
    }

    /// Reads and shortens a message, unless enough have been listed.
    fn preview(&mut self, read: impl FnOnce() -> StoreResult<Option<MessageView>>) -> StoreResult<Option<MessageView>> {
        let has_room = matches!(self.purpose, SearchPurpose::List(limit) if self.listed < limit);
        if !has_room || self.listed_bytes > PAGE_BYTES_MAX {
            return Ok(None);
        }
        let Some(mut view) = read()? else { return Ok(None) };
        // Copy the bytes, because a slice would keep the whole record in memory.
        let content = &mut view.record.content;
        content.body = Bytes::copy_from_slice(&content.body[..content.body.len().min(PREVIEW_BYTES)]);
        view.record.deaths.iter_mut().for_each(|death| death.stack_trace = String::new());
        self.listed += 1;
        self.listed_bytes += view.record.size();
        Ok(Some(view))
    }
}

/// Returns the number of messages that have moved from a queue to others, or `None` if it has been deleted.
fn departures(machine: &Machine, queue: u64) -> Option<u64> {
    machine.state.queues.live(queue).map(|it| it.totals.dead_lettered + it.totals.redriven + it.totals.routed)
}

fn key_range(from: &[u8], to: &[u8]) -> Range<Bytes> {
    Bytes::copy_from_slice(from)..Bytes::copy_from_slice(to)
}

/// Returns the keys of the records from `first` to `last` that are stored in publish order.
fn sequence_range(queue: u64, first: u64, last: u64) -> Range<Bytes> {
    key_range(&key::message(queue, first), &key::message(queue, last + 1))
}

fn by_state(queue: &Queue) -> [(MessageState, u64); 5] {
    let counts = queue.counts();
    [
        (MessageState::Scheduled, counts.scheduled),
        (MessageState::Ready, counts.ready),
        (MessageState::Leased, counts.leased),
        (MessageState::Retained, counts.retained),
        (MessageState::Failed, counts.failed),
    ]
}

/// Returns whether a queue holds any message in the filter's states.
fn may_match(filter: &Filter, queue: &Queue) -> bool {
    by_state(queue).into_iter().any(|(state, count)| count > 0 && includes(filter, state))
}

fn includes(filter: &Filter, state: MessageState) -> bool {
    !filter.names_a_state()
        || match state {
            MessageState::Scheduled => filter.scheduled,
            MessageState::Ready => filter.ready,
            MessageState::Leased => filter.leased,
            MessageState::Retained => filter.retained,
            MessageState::Failed => filter.failed,
        }
}
