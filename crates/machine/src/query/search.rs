//! A search of many queues, which rarely needs to hold up the state machine.
//!
//! The search reads message records instead of the indexes of each state. A record is immutable and never moves within
//! its queue, so the search meets each message once, however its state changes. For the same reason, records can be read
//! while log entries are applied. Only those with a matching ID and headers, the *candidates*, are looked up in the
//! state machine.
//!
//! A message that moves to another queue gets a new record. A *catch-up* pass finds it by its version, and is repeated
//! if a message may have moved again before the pass reached it.
//!
//! A message that is replaced lives on in a later arrival, which a bulk operation must not change. If it may have
//! missed a job in that way, the search is incomplete.

mod catch_up;
mod counted;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::ops::Range;

use bytes::Bytes;

use self::counted::{Counted, Mark, parent_of};
use super::machine::Machine;
use super::message_lookup::{MessageView, PAGE_BYTES_MAX};
use crate::command::Filter;
use crate::record::PlaceRecord;
use crate::refusal::Refusal;
use crate::reply::ScanStart;
use crate::state::{Entry, Held, Located, MessageState, Queue, message_records, messages};
use crate::store::{RecordKey, RowKey, StoreRead, StoreResult, Table, Value, decode, key};

/// The length to which the bodies in search results are cut.
const PREVIEW_BYTES: usize = 256;
/// The number of candidates that one step looks up. Confirms wait for a step, so it must be shorter than a commit.
const RESOLVE_CANDIDATES_MAX: usize = 16;
/// The size of the messages after which a step looks up no further candidate.
const RESOLVE_BYTES_MAX: u64 = 128 << 10;
/// The number of newer records that the first pass skips, in addition to one for each message that it has to examine.
const SKIPPED_RECORDS_MIN: u64 = 1000;
/// The number of candidates that can wait for their deferred routing, in about 5 MiB.
const DEFERRED_CANDIDATES_MAX: usize = 100_000;

/// The purpose of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchPurpose {
    /// Counts them, and shows up to this many.
    List(usize),
    /// Changes them. A match that the change moves to another queue is not found again.
    Mutate,
    /// Like `Mutate`, but only failed jobs match.
    Retry,
    /// Removes them. A match that moves to another queue before it is removed is found again.
    Remove,
}

/// The next action that a [`Search`] needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchStep {
    /// Read the first rows in this range of a table, and call [`Search::sift`].
    Read(Table, Range<Bytes>),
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
    /// Whether the message belongs to a group.
    pub has_group: bool,
    /// The message with the start of its body, if it is among the first matches.
    pub view: Option<MessageView>,
}

/// A record with a matching ID and headers.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    at: RecordKey,
    /// The record's version, or 0 if the message has never moved.
    version: u64,
    parent: u64,
    /// Whether this is a later arrival, which matters only if it continues the job of an earlier message.
    is_late: bool,
    /// Whether it has replaced a waiting message.
    is_replacement: bool,
}

/// A search in progress. Apart from fixed limits, its memory grows only with the number of queues.
#[derive(Debug)]
pub struct Search {
    /// The conditions that a record alone can answer.
    content: Filter,
    /// All other conditions.
    filter: Filter,
    purpose: SearchPurpose,
    /// The IDs of the queues whose messages can match.
    scope: BTreeSet<u64>,
    spans_queues: bool,
    /// The highest queue ID at the start of this pass.
    last_queue: u64,
    /// The number of messages that those queues and their holding queues had received at the start of this pass.
    published: BTreeMap<u64, u64>,
    /// The queues from which a message can escape this catch-up pass, with their [`Self::exits`] at its start.
    watched: BTreeMap<u64, Option<u64>>,
    /// The highest sequence number at the start of this pass.
    covered_sequence: u64,
    /// The highest sequence number at the start.
    last_sequence: u64,
    /// The keys that have yet to be read.
    ranges: VecDeque<Range<Bytes>>,
    /// The unread keys in [`Table::Places`], if the first of `ranges` is read through that table.
    places: Option<Range<Bytes>>,
    /// The number of records that the first pass has skipped, because they are newer than the search.
    skipped: u64,
    /// The unread keys in [`Table::Places`] of this catch-up pass, which lead to the delayed replacements.
    new_places: VecDeque<Range<Bytes>>,
    candidates: VecDeque<Candidate>,
    /// The candidates whose routing was deferred. They are looked up again, because they may be retained.
    deferred: Vec<Candidate>,
    counted: Counted,
    /// The start of the bulk operation that the search completes, if any.
    limit: Option<ScanStart>,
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
        let queues = &machine.state.queues;
        let last_sequence = machine.state.meta.row().last_sequence;
        let mut ids = match queue {
            Some(name) => vec![queues.resolve(name)?],
            None => queues.names().values().copied().collect(),
        };
        ids.retain(|id| allows(&queues[*id].name, may_match(&filter, purpose, &queues[*id])));
        let scope = BTreeSet::from_iter(ids.iter().copied());
        if ids.len() < queues.names().len() {
            let upstream = ids.iter().flat_map(|id| machine.state.contents(*id).all_holding_queues());
            let others: BTreeSet<u64> = upstream.filter(|id| !scope.contains(id)).collect();
            ids.extend(others);
        }
        let published = queues.select(&ids).map(|it| (it.id, it.totals.published)).collect();
        ids.retain(|id| match scope.contains(id) {
            true => may_match(&filter, purpose, &queues[*id]),
            false => includes(&filter, MessageState::Scheduled) && may_match(&Filter::default(), purpose, &queues[*id]),
        });
        let ranges_of = |&queue: &u64| [sequence_range(queue, 0, last_sequence), due_range(queue)];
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
            spans_queues: queue.is_none(),
            last_queue: machine.state.meta.row().last_queue,
            published,
            watched: BTreeMap::new(),
            covered_sequence: last_sequence,
            last_sequence,
            ranges: ids.iter().flat_map(ranges_of).collect(),
            places: None,
            skipped: 0,
            new_places: VecDeque::new(),
            candidates: VecDeque::new(),
            deferred: Vec::new(),
            counted: Counted::default(),
            limit: None,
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

    /// Ignores the messages that have arrived since the start of a bulk operation, so that the search finds those which
    /// its scan has missed. Call this before the first step.
    pub fn limit_to(&mut self, start: ScanStart) {
        self.limit = Some(start);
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

    /// Returns whether a matching message may have been missed because it moved between queues or was replaced.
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
        match self.next_read() {
            _ if !self.candidates.is_empty() => SearchStep::Resolve,
            Some((table, range)) => SearchStep::Read(table, range.clone()),
            None if self.is_done => SearchStep::Done,
            None => SearchStep::CatchUp,
        }
    }

    fn next_read(&self) -> Option<(Table, &Range<Bytes>)> {
        match (self.ranges.front(), &self.places) {
            (Some(_), Some(places)) => Some((Table::Places, places)),
            (Some(range), None) => Some((Table::Messages, range)),
            (None, _) => self.new_places.front().map(|places| (Table::Places, places)),
        }
    }

    /// Returns whether the search must notice that a match has been replaced.
    fn watches_replacements(&self) -> bool {
        matches!(self.purpose, SearchPurpose::Mutate | SearchPurpose::Remove)
    }

    /// Takes the candidates from the rows of a [`SearchStep::Read`]. `last` is the last key that the read has covered,
    /// or `None` if it has reached the end of the range.
    pub fn sift(
        &mut self,
        store: &impl StoreRead,
        rows: Vec<(RowKey, Value)>,
        last: Option<RowKey>,
    ) -> StoreResult<()> {
        let Some(range) = self.ranges.pop_front() else { return self.sift_new_places(store, rows, last) };
        if let Some(places) = self.places.take() {
            self.sift_places(store, rows, &range)?;
            if let Some(last) = last {
                self.places = Some(key::successor(&last)..places.end);
                self.ranges.push_front(range);
            }
            return Ok(());
        }
        let mut growing_queue = None;
        for (row_key, value) in rows {
            let at = RecordKey::parse(&row_key)?;
            if at.sequence > self.last_sequence && !self.is_catching_up() {
                self.skipped += 1;
                growing_queue = Some(at.queue);
            } else {
                self.examine(at, value)?;
            }
        }
        if let Some(last) = last {
            self.ranges.push_front(key::successor(&last)..range.end);
            // Publishers can extend a range of due times faster than it is read. Finding the rest by sequence number
            // costs a lookup for each record, but has a fixed end.
            if self.skipped > self.total + SKIPPED_RECORDS_MIN {
                self.places = growing_queue.map(|queue| sequence_range(queue, 0, self.last_sequence));
            }
        }
        Ok(())
    }

    fn sift_new_places(
        &mut self,
        store: &impl StoreRead,
        rows: Vec<(RowKey, Value)>,
        last: Option<RowKey>,
    ) -> StoreResult<()> {
        let Some(places) = self.new_places.pop_front() else { return Ok(()) };
        self.sift_places(store, rows, &due_range(RecordKey::parse(&places.end)?.queue))?;
        if let Some(last) = last {
            self.new_places.push_front(key::successor(&last)..places.end);
        }
        Ok(())
    }

    /// Examines the records in `unread` to which rows of [`Table::Places`] refer.
    fn sift_places(
        &mut self,
        store: &impl StoreRead,
        rows: Vec<(RowKey, Value)>,
        unread: &Range<Bytes>,
    ) -> StoreResult<()> {
        for (row_key, value) in rows {
            let due_ms = decode::<PlaceRecord>(Table::Places, value)?.key_due_ms;
            let at = RecordKey { due_ms, ..RecordKey::parse(&row_key)? };
            let record_key = at.encode();
            if record_key[..] >= unread.start[..]
                && let Some(record) = store.get(Table::Messages, &record_key)?
            {
                self.examine(at, record)?;
            }
        }
        Ok(())
    }

    #[inline]
    fn examine(&mut self, at: RecordKey, value: Value) -> StoreResult<()> {
        self.examined += 1;
        let record = message_records::decode_shared(value)?;
        if !self.content.matches_content(&record.content) {
            return Ok(());
        }
        let is_late = record.version_or(at.sequence) > self.limit.map_or(self.last_sequence, |it| it.last_sequence);
        let is_candidate = if is_late {
            self.watches_replacements() && record.conflict_action.is_some() && !self.may_be_incomplete
        } else {
            self.limit.is_none_or(|start| start.includes(at.sequence, &record))
                && (!self.is_catching_up() || self.was_missed(at, &record))
        };
        if is_candidate {
            self.candidates.push_back(Candidate {
                at,
                version: record.version,
                parent: parent_of(&record),
                is_late,
                is_replacement: record.first_published_at_ms != 0,
            });
        }
        Ok(())
    }

    /// Looks up the next few candidates, and returns those that still exist and meet all conditions.
    pub fn resolve(&mut self, machine: &Machine, store: &impl StoreRead) -> StoreResult<Vec<SearchMatch>> {
        let mut matches = Vec::new();
        let mut bytes_read = 0;
        for _ in 0..RESOLVE_CANDIDATES_MAX {
            let Some(candidate) = self.candidates.pop_front() else { break };
            let Some(queue) = machine.state.queues.live(candidate.at.queue) else { continue };
            let Some(found) = messages::locate(store, queue, candidate.at.sequence)? else {
                if queue.has_deferred() && self.scope.contains(&queue.id) {
                    self.defer(candidate);
                }
                // It may have matched, and may have been replaced in turn.
                self.may_be_incomplete |= candidate.is_late && candidate.is_replacement;
                continue;
            };
            bytes_read += found.ticket.read_bytes();
            if !candidate.is_late {
                matches.extend(self.matching_copies(machine, store, candidate, found, &mut bytes_read)?);
            } else if candidate.is_replacement || found.ticket.received_earlier {
                self.may_be_incomplete |=
                    !self.matching_entries(machine, store, queue, found, &mut bytes_read)?.is_empty();
            }
            if bytes_read >= RESOLVE_BYTES_MAX {
                break;
            }
        }
        Ok(matches)
    }

    fn defer(&mut self, candidate: Candidate) {
        if self.deferred.len() < DEFERRED_CANDIDATES_MAX {
            self.deferred.push(candidate);
        } else {
            self.may_be_incomplete = true;
        }
    }

    /// Returns a message once for each queue in which it matches.
    fn matching_copies(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        candidate: Candidate,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Vec<SearchMatch>> {
        let source = &machine.state.queues[candidate.at.queue];
        let sequence = found.position.sequence;
        let bytes = found.ticket.size();
        let has_group = found.ticket.group != 0;
        let version = if candidate.version == 0 { sequence } else { candidate.version };
        let mut copies = Vec::new();
        for (queue, entry) in self.matching_entries(machine, store, source, found, bytes_read)? {
            let state = entry.state();
            let mark = match entry {
                _ if candidate.version == 0 => Mark::All,
                Entry::Own(_) => Mark::Stored { queue: queue.id, sequence },
                Entry::Held(_) => Mark::Routed { queue: queue.id, parent: candidate.parent },
            };
            self.counted.insert(version, mark);
            let view = self.preview(|| machine.entry_view(store, queue, entry, true))?;
            copies.push(SearchMatch { queue: queue.name.clone(), sequence, state, bytes, has_group, view });
        }
        Ok(copies)
    }

    /// Returns the searched queues in which a message of `source` meets the conditions that its record does not answer.
    fn matching_entries<'a>(
        &self,
        machine: &'a Machine,
        store: &impl StoreRead,
        source: &'a Queue,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Vec<(&'a Queue, Entry)>> {
        let mut entries = Vec::new();
        for (queue, entry) in self.shown_in(machine, store, source, found, bytes_read)? {
            if includes(&self.filter, entry.state()) && entry.matches(store, queue, &self.filter, bytes_read)? {
                entries.push((queue, entry));
            }
        }
        Ok(entries)
    }

    /// Returns the searched queues in which a message of `source` is counted.
    ///
    /// A held message is listed in its destinations if all of them are searched. It is changed in its holding queue
    /// wherever possible, because that affects all destinations.
    fn shown_in<'a>(
        &self,
        machine: &'a Machine,
        store: &impl StoreRead,
        source: &'a Queue,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Vec<(&'a Queue, Entry)>> {
        let is_in_scope = self.scope.contains(&source.id);
        if self.purpose == SearchPurpose::Retry {
            // The job may have been retried by the operation that this search completes.
            let has_failed_again = |start: ScanStart| found.state.is_parked() && found.position.due_at_ms > start.at_ms;
            let matches = is_in_scope && found.can_retry() && !self.limit.is_some_and(has_failed_again);
            return Ok(Vec::from_iter(matches.then_some((source, Entry::Own(found)))));
        }
        let lists_destinations =
            matches!(self.purpose, SearchPurpose::List(_)) && found.state == MessageState::Scheduled;
        if (lists_destinations || !is_in_scope)
            && let Some(held) = Held::read(store, &machine.state.topology, source, &found, bytes_read)?
        {
            let searched = held.destinations.iter().filter(|id| **id != source.id && self.scope.contains(id));
            let queues: Vec<&Queue> = searched.filter_map(|id| machine.state.queues.live(*id)).collect();
            if !is_in_scope || !queues.is_empty() && queues.len() == held.destinations.len() {
                return Ok(queues.into_iter().map(|queue| (queue, Entry::Held(Box::new(held.clone())))).collect());
            }
        }
        Ok(Vec::from_iter(is_in_scope.then_some((source, Entry::Own(found)))))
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

fn key_range(from: &[u8], to: &[u8]) -> Range<Bytes> {
    Bytes::copy_from_slice(from)..Bytes::copy_from_slice(to)
}

/// Returns the keys of the records from `first` to `last` that are stored in publish order.
fn sequence_range(queue: u64, first: u64, last: u64) -> Range<Bytes> {
    key_range(&key::message(queue, first), &key::message(queue, last + 1))
}

/// Returns the keys of the records that are stored by due time.
fn due_range(queue: u64) -> Range<Bytes> {
    key_range(&RecordKey { queue, due_ms: 1, sequence: 0 }.encode(), &key::id(queue + 1))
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

/// Returns whether a queue holds any message in the filter's states that serves the purpose.
fn may_match(filter: &Filter, purpose: SearchPurpose, queue: &Queue) -> bool {
    let has_state = by_state(queue).into_iter().any(|(state, count)| count > 0 && includes(filter, state));
    let may_retain = queue.has_deferred() && includes(filter, MessageState::Retained);
    may_retain || has_state && (purpose != SearchPurpose::Retry || queue.has_failed_jobs())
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
