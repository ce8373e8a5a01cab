//! Writes and prunes the archive.

use std::collections::BTreeMap;
use std::slice;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;

use crate::chunks::{ChunkWriter, Pruned, Uses, used_by};
use crate::envelope::random;
use crate::error::{Error, Result};
use crate::history::{self, History};
use crate::objects::{Objects, intact, optional};
use crate::records::{ArchivedBase, Base, Claim, DEFAULT_GROUP, GroupStatus, NodeStatus, Position, StoredClaim};
use crate::segments::{self, PendingSegment};
use crate::{names, staging};

/// The end of a group's archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The entry that the next segment must follow.
    pub position: Position,
    /// The first index of the last segment, if that is corrupt and follows `position`. The log can then continue only
    /// after a gap, from a base at this index or later.
    pub corrupt_index: Option<u64>,
    /// The cluster time at `position`.
    pub time_ms: u64,
    /// Whether cluster time was set back after the newest base.
    pub is_rewound: bool,
    /// The position of the newest base.
    pub base: Position,
    /// The uncompressed size of the newest base.
    pub base_bytes: u64,
    /// The cluster time at the newest base.
    pub base_time_ms: u64,
    /// The stored size of the segments after the newest base.
    pub log_bytes: u64,
    /// The number of segments after the newest base.
    pub segments: u64,
}

/// An archive that this cluster has claimed. Any number of its nodes may write to it at once.
#[derive(Debug, Clone)]
pub struct Archive {
    objects: Objects,
    claim: StoredClaim,
}

impl Archive {
    pub(crate) async fn claim(objects: &Objects, claim: Claim) -> Result<Archive> {
        let Claim { cluster_id, token } = claim;
        let claimed_by = |cluster_id| Error::Claimed { location: objects.location.to_string(), cluster_id };
        // An archive that has lost its claim must not pass to another cluster.
        if history::is_vacant(objects).await? && history::statuses(objects).await?.is_empty() {
            // The writer of a deleted archive appends segments until it notices. They are valid for as long as the
            // repository keeps its ID, so they could be restored as the log of any other cluster that archived here.
            let first = objects.create(&names::owner(&objects.envelope.repository_id), claim).await?;
            if first != claim {
                return Err(claimed_by(first.cluster_id));
            }
            let archive_id = u64::from_be_bytes(random::<8>()?);
            objects.create(names::CLAIM, StoredClaim { cluster_id, token, archive_id }).await?;
        }
        let owner: StoredClaim = objects.read(names::CLAIM).await?;
        if (owner.cluster_id, owner.token) != (cluster_id, token) {
            return Err(claimed_by(owner.cluster_id));
        }
        objects.check_create_only(names::CLAIM, owner).await?;
        Ok(Archive { objects: objects.clone(), claim: owner })
    }

    /// Returns the archive's ID, which changes if the location is emptied and claimed again.
    pub fn id(&self) -> u64 {
        self.claim.archive_id
    }

    async fn check_claim(&self) -> Result<()> {
        if self.objects.read::<StoredClaim>(names::CLAIM).await? != self.claim {
            return Err(Error::Replaced { location: self.objects.location.to_string() });
        }
        Ok(())
    }

    /// Returns the end of a group's archive, or `None` if it has no base. This takes several requests.
    pub async fn head(&self, group_id: u64) -> Result<Option<Head>> {
        let history = History::list_end(&self.objects, group_id).await?;
        let Some((&base_index, _)) = history.bases.last_key_value() else { return Ok(None) };
        let newest = history.base(base_index).await?;
        let base = &newest.base;
        let mut end = None;
        let mut time_ms = 0;
        let mut corrupt_index = None;
        for &first_index in history.segments.keys().rev() {
            match history.segment(first_index).await {
                Ok(segment) => {
                    end = Some(segment.last);
                    time_ms = segment.time_ms;
                    break;
                }
                Err(Error::Corrupt { .. }) => corrupt_index = corrupt_index.or(Some(first_index)),
                Err(error) => return Err(error),
            }
        }
        for (rank, &index) in history.bases.keys().enumerate() {
            if end.is_none_or(|end| end.index < index) {
                let ahead = history.base(index).await?;
                // Any other base has only overtaken the upload of the log, which must not skip entries.
                if ahead.after_gap || rank == 0 {
                    end = Some(ahead.base.position);
                    time_ms = ahead.base.time_ms;
                }
            }
        }
        if time_ms == 0 {
            time_ms = history.reach(&newest, None, None).await?.recovery_point_ms;
        }
        let position = end.unwrap_or(base.position);
        let segments = history.segments_between(base_index, position.index);
        let listed_bytes: u64 = segments.iter().map(|first_index| history.segments[first_index].size_bytes).sum();
        Ok(Some(Head {
            position,
            corrupt_index: corrupt_index.filter(|index| *index > position.index),
            time_ms,
            is_rewound: history::rewound_to(&self.objects, group_id, base_index).await?.is_some(),
            base: base.position,
            base_bytes: base.size_bytes(),
            base_time_ms: base.time_ms,
            log_bytes: listed_bytes + segments::detached_bytes_after(&self.objects, group_id, base_index).await?,
            segments: segments.len() as u64,
        }))
    }

    /// Appends consecutive segments, uploading up to eight at a time. The first takes one request, and the others two.
    ///
    /// Yields each segment's receipt, in order, once it is in the log. Yields `None` if another writer was first and
    /// ended its segment elsewhere; continue from the new [head](Self::head) then. Nothing is appended after `None` or
    /// an error, and dropping the stream leaves the log intact.
    ///
    /// # Errors
    /// Yields [`Error::Diverged`] if another writer's segment contradicts one of these.
    ///
    /// # Panics
    /// Panics if a segment is empty, or if its entries or hashes do not match its indexes.
    pub fn append_all<'a, P: Send + 'a, T: Send + 'a, E: From<Error> + Send + 'a>(
        &'a self,
        group_id: u64,
        pending: BoxStream<'a, std::result::Result<PendingSegment<P, T>, E>>,
    ) -> BoxStream<'a, std::result::Result<Option<T>, E>> {
        segments::append(&self.objects, group_id, pending)
    }

    /// Records that cluster time stepped back to `time_ms` with the entry at `index`. Call this before appending that
    /// entry. Times from `time_ms` onward can then be restored only from a base that includes it.
    pub async fn mark_rewind(&self, group_id: u64, index: u64, time_ms: u64) -> Result<()> {
        self.objects.create(&names::rewind(group_id, index), time_ms).await.map(drop)
    }

    /// Starts the upload of a base. Waits while the group's chunks are being pruned.
    pub async fn begin_base(&self, group_id: u64) -> Result<ChunkWriter> {
        self.check_claim().await?;
        ChunkWriter::begin(&self.objects, names::group(group_id), self.used_chunks(group_id)).await
    }

    /// Completes the upload of a base. With `after_gap`, the log restarts at the base's position, and no segment may be
    /// appended there until this call has succeeded.
    ///
    /// # Errors
    /// Fails with [`Error::Diverged`] if the archive has another history at that position.
    pub async fn commit_base(&self, writer: ChunkWriter, base: Base, after_gap: bool) -> Result<()> {
        let group_id = base.group_id;
        let position = base.position;
        let status = if after_gap { self.statuses().await?.remove(&group_id) } else { None };
        let lock = writer.finish(&names::group(group_id), slice::from_ref(&base)).await?;
        // A base would keep an emptied location from being claimed again.
        self.check_claim().await?;
        let name = names::base(group_id, position.index);
        if History::list_end(&self.objects, group_id).await?.contradicts(position).await? {
            return Err(self.objects.diverged(&name));
        }
        let before_gap = status.filter(|status| status.index < position.index);
        let stored = self.objects.create(&name, ArchivedBase { base, after_gap, before_gap }).await?;
        if stored.base.position != position {
            return Err(self.objects.diverged(&name));
        }
        if after_gap && !stored.after_gap {
            self.objects.put(&name, ArchivedBase { after_gap, before_gap, ..stored }.encode_to_vec().into()).await?;
        }
        lock.release().await;
        Ok(())
    }

    /// Starts a group's log at `base`, which has no chunks and the time at which the namespace was created.
    ///
    /// Returns `false`, and writes nothing, if the namespace is older than the archive. Its log may then hold messages
    /// that were deleted before archiving began.
    pub async fn commit_creation(&self, base: Base) -> Result<bool> {
        let oldest = history::by_index(&self.objects, &names::bases(DEFAULT_GROUP)).await?.pop_first();
        let Some((_, oldest)) = oldest else { return Ok(false) };
        let oldest = intact(self.objects.read::<ArchivedBase>(&oldest.name).await)?;
        if oldest.is_none_or(|oldest| oldest.base.time_ms > base.time_ms) {
            return Ok(false);
        }
        let writer = self.begin_base(base.group_id).await?;
        self.commit_base(writer, base, true).await?;
        Ok(true)
    }

    /// Replaces a node's report of how far groups are archived.
    ///
    /// # Errors
    /// Fails if the archive has been deleted or replaced since it was claimed.
    pub async fn write_status(&self, node_id: u64, groups: Vec<GroupStatus>) -> Result<()> {
        self.check_claim().await?;
        self.objects.put(&names::status(node_id), NodeStatus { groups }.encode_to_vec().into()).await
    }

    /// Returns the most advanced status that any node reports, by group ID.
    ///
    /// # Errors
    /// Fails if the archive has been deleted or replaced since it was claimed.
    pub async fn statuses(&self) -> Result<BTreeMap<u64, GroupStatus>> {
        self.check_claim().await?;
        // A deletion that was still running when the archive was claimed leaves it unreadable.
        self.objects.written(names::DESCRIPTOR).await?.ok_or_else(|| self.objects.missing(names::DESCRIPTOR))?;
        history::statuses(&self.objects).await
    }

    /// Returns the IDs of the archived groups.
    pub async fn groups(&self) -> Result<Vec<u64>> {
        let folders = self.objects.numbered_folders(names::GROUPS).await?;
        let groups = self.objects.prefetch(folders, |objects, group_id| async move {
            Ok((!objects.is_empty(&names::group(group_id)).await?).then_some(group_id))
        });
        Ok(groups.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Deletes what is not needed to restore a group to a time within `retention` of the newest status.
    pub async fn prune(&self, group_id: u64, retention: Duration) -> Result<Pruned> {
        let cutoff = self.cutoff(retention).await?;
        let history = History::list(&self.objects, group_id).await?;
        let mut pruned = Pruned::default();
        if let Some((&kept, _)) = history.bases.iter().rfind(|(_, base)| Some(base.written) <= cutoff) {
            // An unreadable base cannot replace the older ones.
            let after_gap = history.base(kept).await?.after_gap;
            let bases: Vec<_> = history.bases.range(..kept).map(|(_, base)| base.clone()).collect();
            let mut segments: Vec<_> = history.segments.range(..=kept).map(|(_, segment)| segment.clone()).collect();
            if let Some((first_index, _)) = history.segments.range(..=kept).next_back()
                && intact(history.segment(*first_index).await)?.map_or(!after_gap, |it| it.last.index > kept)
            {
                segments.pop();
            }
            pruned.delete(&self.objects, &bases).await?;
            pruned.delete(&self.objects, &segments).await?;
            let detached = segments::detached_through(&self.objects, group_id, kept).await?;
            pruned.delete(&self.objects, &detached).await?;
        }
        self.sweep(group_id, &mut pruned).await?;
        Ok(pruned)
    }

    /// Deletes the chunks that none of a group's bases uses, unless a base is being uploaded.
    ///
    /// [`Self::prune`] includes this step, but may coincide with every upload. Call this after each one too.
    pub async fn sweep(&self, group_id: u64, pruned: &mut Pruned) -> Result<()> {
        pruned.sweep(&self.objects, &names::group(group_id), || self.used_chunks(group_id)).await
    }

    /// Prunes the group of a deleted namespace, and deletes all of it once `retention` has passed since the first call.
    pub async fn prune_deleted(&self, group_id: u64, retention: Duration) -> Result<Pruned> {
        let objects = &self.objects;
        let marker = names::deleted(group_id);
        let mut pruned = Pruned::default();
        let listed = objects.list(&names::group(group_id)).await?;
        if listed.is_empty() {
            return Ok(pruned);
        }
        let (markers, data): (Vec<_>, Vec<_>) = listed.into_iter().partition(|object| object.name == marker);
        let cutoff = self.cutoff(retention).await?;
        match markers.first() {
            None => objects.put(&marker, Bytes::new()).await?,
            Some(marker) if Some(marker.written) > cutoff => {}
            Some(_) => {
                objects.put(&names::expired(group_id), Bytes::new()).await?;
                staging::discard(&objects.location, &names::group(group_id), Duration::ZERO).await?;
                // In this order, an interruption neither leaves an incomplete base nor restarts the retention period.
                let folder = names::bases(group_id);
                let (bases, rest): (Vec<_>, Vec<_>) = data.into_iter().partition(|it| it.name.starts_with(&folder));
                for listed in [bases, rest, markers] {
                    pruned.delete(objects, &listed).await?;
                }
                return Ok(pruned);
            }
        }
        self.prune(group_id, retention).await
    }

    /// Returns the start of the retention period. It uses the store's clock, so that neither a node's clock nor a
    /// change of cluster time can expire the archive.
    async fn cutoff(&self, retention: Duration) -> Result<Option<SystemTime>> {
        // Nothing expires in an archive that has replaced this one.
        self.check_claim().await?;
        let now = self.objects.list(names::STATUSES).await?.iter().map(|status| status.written).max();
        Ok(now.and_then(|now| now.checked_sub(retention)))
    }

    async fn used_chunks(&self, group_id: u64) -> Result<Uses> {
        let mut used = Uses::new();
        for listed in history::by_index(&self.objects, &names::bases(group_id)).await?.values() {
            if let Some(archived) = optional(self.objects.read::<ArchivedBase>(&listed.name).await)? {
                used.extend(
                    used_by(&names::group(group_id), &archived.base).into_iter().map(|name| (name, listed.written)),
                );
            }
        }
        Ok(used)
    }
}
