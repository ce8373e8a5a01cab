//! Reads and checks everything that a restore could need.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use prost::Message as _;

use crate::error::{Error, Result};
use crate::group_plan::Cursor;
use crate::history::{self, History};
use crate::objects::{Objects, intact};
use crate::records::{ArchivedBase, Claim, GroupStatus};
use crate::{backups, chunks, names};

/// The backups and objects that passed verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verified {
    /// The IDs of the backups, oldest first.
    pub backups: Vec<String>,
    /// The number of manifests, bases, chunks and segments.
    pub objects: u64,
    /// The uncompressed size of those objects.
    pub bytes: u64,
}

/// The part of a repository that a chunk belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkOwner {
    /// A backup.
    Backup,
    /// A base of the archive.
    Archive,
}

/// A function that returns why an intact chunk cannot be restored, if it cannot.
type ChunkCheck<'a> = &'a (dyn Fn(ChunkOwner, &Bytes) -> Option<String> + Sync);

pub(crate) async fn verify(objects: &Objects, backup_id: Option<&str>, check: ChunkCheck<'_>) -> Result<Verified> {
    let backups = match backup_id {
        Some(id) => vec![backups::read(objects, id).await?],
        None => backups::all(objects).await?,
    };
    let mut verified = Verified::default();
    let mut used = BTreeSet::new();
    for backup in backups {
        verified.count(backup.encoded_len());
        used.extend(backup.bases.iter().flat_map(|base| chunks::used_by(names::BACKUPS, base)));
        verified.backups.push(backup.id);
    }
    verified.check_chunks(objects, ChunkOwner::Backup, used, check).await?;
    if backup_id.is_none() {
        verified.check_archive(objects, check).await?;
    }
    if verified.objects == 0 {
        return Err(Error::Empty { location: objects.location.to_string() });
    }
    Ok(verified)
}

impl Verified {
    fn count(&mut self, size_bytes: usize) {
        self.objects += 1;
        self.bytes += size_bytes as u64;
    }

    async fn check_chunks(
        &mut self,
        objects: &Objects,
        owner: ChunkOwner,
        names: BTreeSet<String>,
        check: ChunkCheck<'_>,
    ) -> Result<()> {
        let mut chunks = chunks::download(objects, names.iter().cloned().collect());
        for name in names {
            let chunk = chunks.try_next().await?.ok_or_else(|| objects.missing(&name))?;
            if let Some(reason) = check(owner, &chunk) {
                return Err(Error::Unusable { object: objects.location.url(&name), reason });
            }
            self.count(chunk.len());
        }
        Ok(())
    }

    async fn check_archive(&mut self, objects: &Objects, check: ChunkCheck<'_>) -> Result<()> {
        for listed in objects.list(names::STATUSES).await? {
            objects.get(&listed.name).await.map_err(|error| error.with_remedy("it holds no data, so delete it"))?;
        }
        let statuses = history::statuses(objects).await?;
        let mut groups = BTreeSet::from_iter(objects.numbered_folders(names::GROUPS).await?);
        groups.extend(statuses.keys());
        let counted = self.objects;
        // Damage in a gap has no remedy, so it is reported last. Otherwise it would hide any other until it expires.
        let mut in_gap: Option<Error> = None;
        for group_id in groups {
            while objects.written(&names::expired(group_id)).await?.is_none() {
                let history = History::list(objects, group_id).await?;
                let outcome = self.check_group(&history, statuses.get(&group_id).copied(), check).await;
                if matches!(outcome, Ok(None)) {
                    break;
                }
                // Start again if the cluster has applied retention meanwhile, which deletes the oldest base.
                let bases = history::by_index(objects, &names::bases(group_id)).await?;
                if bases.keys().next() == history.bases.keys().next() {
                    in_gap = in_gap.or(outcome?);
                    break;
                }
            }
        }
        if self.objects > counted {
            objects.read::<Claim>(names::CLAIM).await?;
        }
        in_gap.map_or(Ok(()), Err)
    }

    /// Checks a group. Returns damage that lies in a gap, and fails with any other.
    async fn check_group(
        &mut self,
        history: &History,
        status: Option<GroupStatus>,
        check: ChunkCheck<'_>,
    ) -> Result<Option<Error>> {
        let objects = &history.objects;
        let group_id = history.group_id;
        let mut used = BTreeSet::new();
        let mut restarts = BTreeMap::new();
        let mut next = None::<ArchivedBase>;
        let mut damaged_gaps = Vec::new();
        let mut in_gap = None;
        let mut positions = BTreeMap::new();
        for index in history.bases.keys().rev() {
            let archived = history.base(*index).await?;
            self.count(archived.encoded_len());
            let reach = history.reach(&archived, next.as_ref(), status).await?;
            if let Some(damage) = reach.damage {
                let Some(restart) = next.as_ref().filter(|next| next.after_gap) else { return Err(damage) };
                damaged_gaps.push(reach.index + 1..=restart.base.position.index);
                in_gap = Some(damage);
            }
            used.extend(chunks::used_by(&names::group(group_id), &archived.base));
            positions.insert(*index, archived.base.position);
            if archived.after_gap {
                restarts.insert(*index, archived.base.position);
            }
            next = Some(archived);
        }
        let Some(oldest) = next else {
            history.require_base(status).await?;
            return Ok(None);
        };
        let position = oldest.base.position;
        let mut cursor = Cursor { objects: objects.clone(), group_id, position };
        let mut first_indexes = history.segments_between(position.index, u64::MAX);
        first_indexes.retain(|index| !damaged_gaps.iter().any(|gap| gap.contains(index)));
        // A segment from before the start of the log may be left over from a deleted archive.
        if let Some(first_index) = first_indexes.first().copied()
            && oldest.after_gap
            && first_index <= position.index
            && intact(history.segment(first_index).await)?.is_none()
        {
            first_indexes.remove(0);
        }
        let mut segments = history::download(objects, group_id, first_indexes);
        while let Some(segment) = segments.try_next().await? {
            self.count(segment.encoded_len());
            if let Some((index, restart)) = restarts.range(..=segment.previous.index).next_back()
                && *index > cursor.position.index
            {
                cursor.position = *restart;
            }
            let mut spanned = positions.range(segment.previous.index + 1..=segment.last.index);
            if let Some((index, _)) = spanned.find(|(_, position)| segment.contradicts(**position)) {
                return Err(objects.diverged(&names::base(group_id, *index)));
            }
            cursor.advance(segment)?;
        }
        self.check_chunks(objects, ChunkOwner::Archive, used, check).await?;
        Ok(in_gap)
    }
}
