//! Finds out what the archive holds of one Raft group.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future};

use crate::error::{Error, Result};
use crate::objects::{Listed, Objects, intact};
use crate::records::{ArchivedBase, DEFAULT_GROUP, GroupStatus, NodeStatus, Position, Segment};
use crate::{names, segments};

pub(crate) type Statuses = BTreeMap<u64, GroupStatus>;

/// The times to which the archive can restore a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedNamespace {
    /// The ID of the Raft group, which changes if the namespace is deleted and recreated.
    pub group_id: u64,
    /// The name of the namespace.
    pub namespace: String,
    /// Cluster times in milliseconds since the Unix epoch, in log order. There is a gap between any two ranges.
    pub ranges: Vec<RangeInclusive<u64>>,
}

/// Returns the most advanced status of each group. Corrupt reports are ignored: they hold no data, so without them
/// a recovery point is only understated.
///
/// Call this before [`History::list`]. A status that is newer than the listing would make segments appear lost.
pub(crate) async fn statuses(objects: &Objects) -> Result<Statuses> {
    let mut nodes = objects.prefetch(objects.list(names::STATUSES).await?, |objects, listed| async move {
        Ok(intact(objects.read::<NodeStatus>(&listed.name).await)?.unwrap_or_default())
    });
    let mut statuses = Statuses::new();
    while let Some(node) = nodes.try_next().await? {
        for status in node.groups {
            let best = statuses.entry(status.group_id).or_insert(status);
            // The index comes first because cluster time can be set back.
            *best = std::cmp::max_by_key(*best, status, |it| (it.index, it.recovery_point_ms));
        }
    }
    Ok(statuses)
}

/// Returns the ranges of every archived namespace.
pub(crate) async fn namespaces(objects: &Objects) -> Result<Vec<Result<ArchivedNamespace>>> {
    let statuses = statuses(objects).await?;
    let namespaces = objects.prefetch(objects.numbered_folders(names::GROUPS).await?, move |objects, group_id| {
        let status = statuses.get(&group_id).copied();
        async move {
            let history = History::list(&objects, group_id).await?;
            history.require_base(status).await?;
            history.describe(status).await
        }
    });
    Ok(namespaces.try_filter_map(future::ok).collect().await)
}

/// Returns the name of the smallest chunk in the newest base of `default`, which retention does not delete.
pub(crate) async fn sample_chunk(objects: &Objects) -> Result<Option<String>> {
    let Some((_, newest)) = by_index(objects, &names::bases(DEFAULT_GROUP)).await?.pop_last() else { return Ok(None) };
    let archived: ArchivedBase = objects.read(&newest.name).await?;
    let smallest = archived.base.chunks.iter().min_by_key(|chunk| chunk.size_bytes);
    Ok(smallest.map(|chunk| names::chunk(&names::group(DEFAULT_GROUP), &chunk.hash)))
}

/// Returns whether the archive has neither a claim nor a base. Anything else is useless on its own, and is what nodes
/// write to an emptied location until they notice.
pub(crate) async fn is_vacant(objects: &Objects) -> Result<bool> {
    if objects.written(names::CLAIM).await?.is_some() {
        return Ok(false);
    }
    for group_id in objects.numbered_folders(names::GROUPS).await? {
        if !by_index(objects, &names::bases(group_id)).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Lists a folder of objects that are named after log indexes.
pub(crate) async fn by_index(objects: &Objects, folder: &str) -> Result<BTreeMap<u64, Listed>> {
    objects.list(folder).await.map(indexed)
}

fn indexed(listing: Vec<Listed>) -> BTreeMap<u64, Listed> {
    listing.into_iter().filter_map(|it| Some((it.file_name().parse().ok()?, it))).collect()
}

/// Returns the earliest time to which cluster time was set back after the entry at `index`, if it was.
pub(crate) async fn rewound_to(objects: &Objects, group_id: u64, index: u64) -> Result<Option<u64>> {
    let mut times_ms = Vec::new();
    for listed in by_index(objects, &names::rewinds(group_id)).await?.split_off(&(index + 1)).into_values() {
        times_ms.push(objects.read::<u64>(&listed.name).await?);
    }
    Ok(times_ms.into_iter().min())
}

async fn read_segment(objects: Objects, group_id: u64, first_index: u64) -> Result<Segment> {
    let name = names::segment(group_id, first_index);
    let segment = segments::read(&objects, group_id, &name).await?;
    if !segment.is_complete() || segment.previous.index + 1 != first_index {
        return Err(objects.corrupt(&name, "its entries do not match its indexes"));
    }
    Ok(segment)
}

pub(crate) fn download(
    objects: &Objects,
    group_id: u64,
    first_indexes: Vec<u64>,
) -> BoxStream<'static, Result<Segment>> {
    objects.prefetch(first_indexes, move |objects, first_index| read_segment(objects, group_id, first_index))
}

/// How far the log after a base reaches. Only its end has been examined.
pub(crate) struct Reach {
    pub index: u64,
    pub recovery_point_ms: u64,
    /// Set if the log reached further, but its end is lost or corrupt.
    pub damage: Option<Error>,
}

/// A listing of one group's bases and segments.
pub(crate) struct History {
    pub objects: Objects,
    pub group_id: u64,
    /// The bases, by the index of their last entry.
    pub bases: BTreeMap<u64, Listed>,
    /// The segments, by the index of their first entry.
    pub segments: BTreeMap<u64, Listed>,
}

impl History {
    pub async fn list(objects: &Objects, group_id: u64) -> Result<History> {
        // The base that ends a gap is written before the segments that follow it, so it is listed after them.
        let segments = by_index(objects, &names::log(group_id)).await?;
        let bases = by_index(objects, &names::bases(group_id)).await?;
        Ok(History { objects: objects.clone(), group_id, bases, segments })
    }

    /// Like [`Self::list`], but may omit the segments before the last two bases. A week of segments takes hundreds of
    /// requests to list, which is too long for a failover.
    pub async fn list_end(objects: &Objects, group_id: u64) -> Result<History> {
        let start = by_index(objects, &names::bases(group_id)).await?.into_keys().nth_back(1);
        if let Some(start) = start {
            let segments =
                indexed(objects.list_after(&names::log(group_id), Some(names::segment(group_id, start))).await?);
            if !segments.is_empty() {
                let bases = by_index(objects, &names::bases(group_id)).await?;
                return Ok(History { objects: objects.clone(), group_id, bases, segments });
            }
        }
        History::list(objects, group_id).await
    }

    /// Fails if the group has no base, because it has lost them or its first upload has not finished. A deleted namespace
    /// may never get one, and loses them when it expires.
    pub async fn require_base(&self, status: Option<GroupStatus>) -> Result<()> {
        let History { objects, group_id, .. } = self;
        if !self.bases.is_empty() || objects.written(&names::expired(*group_id)).await?.is_some() {
            return Ok(());
        }
        if !self.segments.is_empty() || status.is_some_and(|status| status.index > 0) {
            return Err(objects.missing(&names::bases(*group_id)));
        }
        match objects.written(&names::deleted(*group_id)).await? {
            Some(_) => Ok(()),
            None => Err(Error::Unfinished { folder: objects.location.url(&names::group(*group_id)) }),
        }
    }

    pub async fn base(&self, index: u64) -> Result<ArchivedBase> {
        self.objects.read(&names::base(self.group_id, index)).await
    }

    pub async fn segment(&self, first_index: u64) -> Result<Segment> {
        read_segment(self.objects.clone(), self.group_id, first_index).await
    }

    /// Returns whether the log has another history at the index of `position`.
    pub async fn contradicts(&self, position: Position) -> Result<bool> {
        let Some((first_index, _)) = self.segments.range(..=position.index).next_back() else { return Ok(false) };
        Ok(intact(self.segment(*first_index).await)?.is_some_and(|segment| segment.contradicts(position)))
    }

    /// Returns the first indexes of the segments that may have entries after the index `after`, up to `last`.
    pub fn segments_between(&self, after: u64, last: u64) -> Vec<u64> {
        if last <= after {
            return Vec::new();
        }
        let start = self.segments.range(..=after + 1).next_back().map_or(0, |(first, _)| *first);
        self.segments.range(start..=last).map(|(first, _)| *first).collect()
    }

    /// Returns how far the log leads from `start` towards the `next` base or, if there is none, the current `status`.
    pub async fn reach(
        &self,
        start: &ArchivedBase,
        next: Option<&ArchivedBase>,
        status: Option<GroupStatus>,
    ) -> Result<Reach> {
        let base = &start.base;
        let limit = next.map_or(u64::MAX, |next| next.base.position.index);
        let mut reach = Reach { index: base.position.index, recovery_point_ms: base.time_ms, damage: None };
        for first_index in self.segments_between(base.position.index, limit).into_iter().rev() {
            match self.segment(first_index).await {
                Ok(segment) if segment.last.index <= base.position.index => break,
                Ok(segment) => {
                    reach.index = reach.index.max(segment.last.index);
                    if segment.time_ms != 0 {
                        reach.recovery_point_ms = segment.time_ms;
                        break;
                    }
                }
                // The log restarts at this base, so it does not depend on the segment.
                Err(Error::Corrupt { .. }) if start.after_gap && first_index <= base.position.index => break,
                // Earlier times can still be restored.
                Err(error @ Error::Corrupt { .. }) => reach.damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        if let Some(next) = next.filter(|_| reach.index >= limit) {
            return Ok(Reach { index: limit, recovery_point_ms: next.base.time_ms, ..reach });
        }
        match next.map_or(status, |next| next.before_gap) {
            Some(status) if status.index > reach.index => {
                reach.damage.get_or_insert(self.objects.missing(&names::segment(self.group_id, reach.index + 1)));
            }
            Some(status) => reach.recovery_point_ms = reach.recovery_point_ms.max(status.recovery_point_ms),
            None => {}
        }
        Ok(reach)
    }

    /// Returns the times that can be restored, or `None` if the group has no base.
    pub async fn describe(&self, status: Option<GroupStatus>) -> Result<Option<ArchivedNamespace>> {
        let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
        let mut next = None;
        for index in self.bases.keys().rev() {
            let archived = self.base(*index).await?;
            let start = archived.base.time_ms;
            let end = self.reach(&archived, next.as_ref(), status).await?.recovery_point_ms.max(start);
            match ranges.last_mut() {
                Some(later) if *later.start() == end => *later = start..=*later.end(),
                _ => ranges.push(start..=end),
            }
            next = Some(archived);
        }
        ranges.reverse();
        Ok(next.map(|oldest| ArchivedNamespace { group_id: self.group_id, namespace: oldest.base.namespace, ranges }))
    }
}
