//! A queue's message history: an append-only log of events, bounded by age and size.
//!
//! Events are written far more often than they are read, so there is no row per message. Each log entry appends
//! *pages*, and each full *segment* of pages gets one index row with the fingerprints of its messages. A
//! lookup scans the index and decodes only the pages that match. No events stay in memory between log entries.
//! A page is rewritten only when a client asks to forget a message.

use bytes::Bytes;
use prost::Message as _;

use crate::command::HistorySettings;
use crate::record::{HistoryEvent, HistoryIndexRecord, HistoryPageRecord, HistoryRecord};
use crate::state::clock::Clock;
use crate::state::timers::Timers;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, Timer, TimerKind, WriteExt, corrupt, key};

/// The bounds on the events in a full page. A small history has smaller pages, because it is trimmed page by page.
const PAGE_EVENTS_MIN: u64 = 64;
const PAGE_EVENTS_MAX: u64 = 256;
const PAGES_PER_SEGMENT: u64 = 64;
/// The size of a page's key, times and framing.
const PAGE_OVERHEAD_BYTES: usize = 48;
/// The typical size of an encoded event.
const EVENT_BYTES: usize = 32;
/// The maximum number of pages that one timer deletes.
const TRIM_PAGES_MAX: usize = 64;
/// Pages outlive their retention by up to this fraction of it, so that one timer can delete many of them.
const RETENTION_PARTS: u64 = 16;
/// A stack trace takes at most this fraction of the size limit, so that one failure cannot displace all other events.
const STACK_TRACE_PARTS: u64 = 16;

/// The message history of one queue.
#[derive(Debug)]
pub(crate) struct History {
    queue_id: u64,
    row: HistoryRecord,
    /// The events of the current log entry.
    pending: Vec<HistoryEvent>,
}

impl History {
    pub(super) fn restore(queue_id: u64, row: HistoryRecord) -> History {
        History { queue_id, row, pending: Vec::new() }
    }

    pub fn row(&self) -> &HistoryRecord {
        &self.row
    }

    pub(super) fn push(&mut self, event: HistoryEvent) {
        self.pending.push(event);
    }

    /// Returns whether old events are missing although the history is far from its size limit.
    pub fn is_limited_by_age(&self, settings: HistorySettings) -> bool {
        !settings.disabled && !self.row.is_complete && self.row.bytes < settings.effective_bytes_max() / 2
    }

    /// Records that events up to `now_ms` may be missing.
    pub fn mark_incomplete(&mut self, now_ms: u64) {
        self.row.since_ms = self.row.since_ms.max(now_ms);
        self.row.is_complete = false;
    }

    /// Writes the events of the current log entry, and deletes old pages to make room for them.
    pub fn flush(
        &mut self,
        store: &mut impl Store,
        timers: &mut Timers,
        clock: &Clock,
        settings: HistorySettings,
    ) -> StoreResult<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        // If the limit was lowered, the timer deletes the excess in batches.
        let bytes_max = settings.effective_bytes_max().max(self.row.bytes);
        let page_events = (bytes_max / PAGES_PER_SEGMENT / EVENT_BYTES as u64).clamp(PAGE_EVENTS_MIN, PAGE_EVENTS_MAX);
        let trace_bytes_max = (settings.effective_bytes_max() / STACK_TRACE_PARTS) as usize;
        let mut events = std::mem::take(&mut self.pending);
        for event in &mut events {
            event.stack_trace.truncate(event.stack_trace.floor_char_boundary(trace_bytes_max));
        }
        let mut rest = events.as_slice();
        while let Some(page) = rest.split_off(..page_len(rest, page_events as usize * EVENT_BYTES)) {
            self.append(store, &encode_page(page, clock))?;
        }
        while self.row.bytes > bytes_max
            && let Some(page) = self.oldest(store)?
        {
            self.delete_oldest(store, &page);
        }
        if self.row.timer_ms == 0 {
            self.row.timer_ms = timers.wake_within(store, clock, self.timer(), settings.effective_retention_ms())?;
        }
        Ok(())
    }

    /// Deletes a batch of pages that exceed the age or size limit, and sets the timer for the next batch. Returns the
    /// number of pages deleted.
    pub fn trim(
        &mut self,
        store: &mut impl Store,
        timers: &mut Timers,
        clock: &Clock,
        settings: HistorySettings,
    ) -> StoreResult<usize> {
        Timers::cancel_window(store, self.timer())?;
        self.row.timer_ms = 0;
        let retention_ms = settings.effective_retention_ms();
        let mut deleted = 0;
        while let Some(page) = self.oldest(store)? {
            let left_ms = page.elapsed_ms.saturating_add(retention_ms).saturating_sub(clock.elapsed_ms());
            let is_kept = left_ms > 0 && self.row.bytes <= settings.effective_bytes_max();
            if is_kept || deleted == TRIM_PAGES_MAX {
                let wait_ms = if is_kept { left_ms.max(retention_ms / RETENTION_PARTS) } else { 0 };
                self.row.timer_ms = timers.wake_within(store, clock, self.timer(), wait_ms)?;
                break;
            }
            self.delete_oldest(store, &page);
            deleted += 1;
        }
        Ok(deleted)
    }

    /// Returns the events of a stored page, oldest first.
    pub fn events(&self, store: &impl StoreRead, page: u64) -> StoreResult<Vec<HistoryEvent>> {
        decode_events(self.read(store, page)?)
    }

    /// Searches the segment that contains the page before `before`, for sequence numbers or message ID hashes whose low
    /// 32 bits pass `is_wanted`. Adds the events of the pages that may match to `found`, newest first, and the size of
    /// the rows to `bytes_read`. Returns the first page of the segment.
    pub fn search_segment(
        &self,
        store: &impl StoreRead,
        is_wanted: impl Fn(u32) -> bool,
        before: u64,
        found: &mut Vec<HistoryEvent>,
        bytes_read: &mut u64,
    ) -> StoreResult<u64> {
        let (start, candidates) = self.candidates(store, is_wanted, before, bytes_read)?;
        for number in candidates {
            let page = self.read(store, number)?;
            *bytes_read += page.events.len() as u64;
            found.extend(decode_events(page)?.into_iter().rev());
        }
        Ok(start)
    }

    /// Like [`Self::search_segment`], but deletes the events of those pages for which `keeps` returns `false`. The pages
    /// keep their fingerprints, so the index stays valid.
    pub fn retain_in_segment(
        &mut self,
        store: &mut impl Store,
        is_wanted: impl Fn(u32) -> bool,
        before: u64,
        mut keeps: impl FnMut(&HistoryEvent) -> bool,
        bytes_read: &mut u64,
    ) -> StoreResult<u64> {
        let (start, candidates) = self.candidates(store, is_wanted, before, bytes_read)?;
        for number in candidates {
            let page = self.read(store, number)?;
            *bytes_read += page.events.len() as u64;
            let mut kept = Vec::new();
            for event in decode_events(page.clone())?.into_iter().filter(&mut keeps) {
                encode_event(&HistoryEvent { at_ms: 0, ..event }, &mut kept);
            }
            if kept.len() < page.events.len() {
                self.row.bytes -= (page.events.len() - kept.len()) as u64;
                let page = HistoryPageRecord { events: kept.into(), ..page };
                let key = key::message(self.queue_id, number);
                // A row of a write-once table must be deleted before it is written again.
                store.delete(Table::History, &key);
                store.put_record(Table::History, &key, &page);
            }
        }
        Ok(start)
    }

    /// Returns the first page of the segment that contains the page before `before`, and those of its pages before
    /// `before` that have a wanted fingerprint, newest first.
    fn candidates(
        &self,
        store: &impl StoreRead,
        is_wanted: impl Fn(u32) -> bool,
        before: u64,
        bytes_read: &mut u64,
    ) -> StoreResult<(u64, Vec<u64>)> {
        let segment = (before - 1) / PAGES_PER_SEGMENT;
        let pages = self.pages_of(segment);
        let index = match store.get_record(Table::HistoryIndex, &key::message(self.queue_id, segment))? {
            Some(index) => index,
            None => self.build_index(store, segment)?,
        };
        *bytes_read += index.encoded_len() as u64;
        let matching = pages.clone().rev().zip(index.pages.iter().rev()).filter(|(number, fingerprints)| {
            *number < before && fingerprints.as_chunks::<4>().0.iter().any(|it| is_wanted(u32::from_le_bytes(*it)))
        });
        Ok((pages.start, matching.map(|(number, _)| number).collect()))
    }

    fn append(&mut self, store: &mut impl Store, page: &HistoryPageRecord) -> StoreResult<()> {
        let segment = self.row.next_page / PAGES_PER_SEGMENT;
        store.put_record(Table::History, &key::message(self.queue_id, self.row.next_page), page);
        self.row.next_page += 1;
        self.row.bytes += stored_bytes(page);
        if self.row.next_page.is_multiple_of(PAGES_PER_SEGMENT) {
            let index = self.build_index(store, segment)?;
            store.put_record(Table::HistoryIndex, &key::message(self.queue_id, segment), &index);
        }
        Ok(())
    }

    fn delete_oldest(&mut self, store: &mut impl Store, page: &HistoryPageRecord) {
        let segment = self.row.first_page / PAGES_PER_SEGMENT;
        store.delete(Table::History, &key::message(self.queue_id, self.row.first_page));
        self.row.first_page += 1;
        self.row.bytes -= stored_bytes(page);
        if self.row.first_page.is_multiple_of(PAGES_PER_SEGMENT) {
            store.delete(Table::HistoryIndex, &key::message(self.queue_id, segment));
        }
        self.mark_incomplete(page.at_ms);
    }

    /// Returns the numbers of a segment's stored pages.
    fn pages_of(&self, segment: u64) -> std::ops::Range<u64> {
        let first = segment * PAGES_PER_SEGMENT;
        first.max(self.row.first_page)..first.saturating_add(PAGES_PER_SEGMENT).min(self.row.next_page)
    }

    fn build_index(&self, store: &impl StoreRead, segment: u64) -> StoreResult<HistoryIndexRecord> {
        let pages = self.pages_of(segment).map(|number| Ok(self.read(store, number)?.fingerprints));
        Ok(HistoryIndexRecord { pages: pages.collect::<StoreResult<_>>()? })
    }

    fn oldest(&self, store: &impl StoreRead) -> StoreResult<Option<HistoryPageRecord>> {
        (self.row.first_page < self.row.next_page).then(|| self.read(store, self.row.first_page)).transpose()
    }

    fn read(&self, store: &impl StoreRead, number: u64) -> StoreResult<HistoryPageRecord> {
        let missing = || corrupt(Table::History, format!("page {number} of queue {} is missing", self.queue_id));
        store.get_record(Table::History, &key::message(self.queue_id, number))?.ok_or_else(missing)
    }

    fn timer(&self) -> Timer {
        Timer { at_ms: self.row.timer_ms, kind: TimerKind::History, queue: self.queue_id, sequence: 0 }
    }
}

/// Returns how many of `events` fit in a page of about `bytes_max` bytes, but at least 1.
fn page_len(events: &[HistoryEvent], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fitting = events.iter().take_while(|event| {
        bytes += estimated_bytes(event);
        bytes <= bytes_max
    });
    fitting.count().max(1)
}

fn estimated_bytes(event: &HistoryEvent) -> usize {
    EVENT_BYTES + event.failure_bytes() + event.user.len() + event.message_id.len()
}

fn fingerprint(value: u64) -> [u8; 4] {
    (value as u32).to_le_bytes()
}

/// Returns the space that a page uses. Its fingerprints count twice, because the index repeats them.
fn stored_bytes(page: &HistoryPageRecord) -> u64 {
    (PAGE_OVERHEAD_BYTES + page.events.len() + 2 * page.fingerprints.len()) as u64
}

fn encode_page(events: &[HistoryEvent], clock: &Clock) -> HistoryPageRecord {
    let mut fingerprints = Vec::with_capacity(2 * events.len());
    let mut encoded = Vec::with_capacity(events.iter().map(estimated_bytes).sum());
    let mut previous = 0;
    for event in events {
        if std::mem::replace(&mut previous, event.sequence) != event.sequence {
            fingerprints.extend([event.sequence, event.message_id_hash].map(fingerprint));
        }
        encode_event(event, &mut encoded);
    }
    let fingerprints = Bytes::from(fingerprints.into_flattened());
    let events = Bytes::from(encoded);
    HistoryPageRecord { at_ms: clock.now_ms(), elapsed_ms: clock.elapsed_ms(), fingerprints, events }
}

#[inline]
fn encode_event(event: &HistoryEvent, encoded: &mut Vec<u8>) {
    prost::encoding::encode_varint(event.encoded_len() as u64, encoded);
    event.encode_raw(encoded);
}

fn decode_events(mut page: HistoryPageRecord) -> StoreResult<Vec<HistoryEvent>> {
    let mut events = Vec::new();
    while !page.events.is_empty() {
        let event = HistoryEvent::decode_length_delimited(&mut page.events);
        events.push(HistoryEvent { at_ms: page.at_ms, ..event.map_err(|error| corrupt(Table::History, error))? });
    }
    Ok(events)
}
