//! Bounds the memory used by entries that wait to be applied.
//!
//! openraft reads all the entries of an apply call before it makes the call, and reads the next call's entries
//! meanwhile. It limits their number to about 1,024 each, but not their size, so a replica with a backlog could hold
//! gigabytes. openraft is therefore given large entries without their proposals, which the state machine loads a chunk
//! at a time.

use std::collections::VecDeque;
use std::io;

use futures::{Stream, TryStreamExt as _, stream};
use openraft::EntryPayload;
use openraft::storage::EntryResponder;

use super::{CHUNK_BYTES_MAX, LogStore};
use crate::types::{Entry, Proposal, TypeConfig};

/// The size of the largest proposal that stays in its entry.
const RETAINED_BYTES_MAX: usize = 4096;

/// Replaces a large proposal with [`Proposal::deferred`].
pub(super) fn defer_if_large(entry: Entry) -> Entry {
    match &entry.payload {
        EntryPayload::Normal(proposal) if proposal.batch().len() > RETAINED_BYTES_MAX => {
            Entry { log_id: entry.log_id, payload: EntryPayload::Normal(Proposal::deferred()) }
        }
        _ => entry,
    }
}

/// Returns `entries` with their deferred proposals loaded from `log`. The stream fails at an entry that `log` lacks.
pub(crate) fn load_deferred<S>(
    log: Option<LogStore>,
    entries: S,
) -> impl Stream<Item = io::Result<EntryResponder<TypeConfig>>>
where
    S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
{
    let loader = Loader { log, read_ahead: VecDeque::new() };

    stream::try_unfold((loader, entries), |(mut loader, mut entries)| async move {
        let Some((entry, responder)) = entries.try_next().await? else { return Ok(None) };
        let (following, _) = entries.size_hint();
        let entry = loader.load(entry, following as u64).await?;

        Ok(Some(((entry, responder), (loader, entries))))
    })
}

struct Loader {
    log: Option<LogStore>,
    /// The entries that were read together with the last loaded one.
    read_ahead: VecDeque<Entry>,
}

impl Loader {
    /// Returns `entry` with its proposal. A read from the log includes up to `following` later entries.
    async fn load(&mut self, entry: Entry, following: u64) -> io::Result<Entry> {
        let mut stored = self.read_ahead.pop_front();
        if !matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.is_deferred()) {
            return Ok(entry);
        }

        if stored.is_none()
            && let Some(log) = &self.log
        {
            let index = entry.log_id.index;
            self.read_ahead = log.read(index..index + 1 + following, CHUNK_BYTES_MAX).await?.into();
            stored = self.read_ahead.pop_front();
        }

        stored
            .filter(|stored| stored.log_id == entry.log_id)
            .ok_or_else(|| io::Error::other(format!("the committed entry {} is missing from the log", entry.log_id)))
    }
}
