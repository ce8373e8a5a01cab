//! Selects and downloads the base and the log entries that restore one namespace.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use crate::error::{Error, Result};
use crate::history::{self, History};
use crate::objects::Objects;
use crate::records::{Backup, Base, GroupStatus, Position, Segment};
use crate::{chunks, names};

/// The data that restores one namespace. Objects are checked as they are downloaded.
#[derive(Debug, Clone)]
pub struct GroupPlan {
    /// The base to start from.
    pub base: Base,
    /// The result includes everything that was confirmed before this cluster time.
    pub recovery_point_ms: u64,
    /// The index at which [`entries`](Self::entries) ends at the latest.
    pub last_index: u64,
    /// If set, the replay must stop before the first entry that has a later cluster time.
    pub until_ms: Option<u64>,
    objects: Objects,
    scope: String,
    segments: Vec<u64>,
}

impl GroupPlan {
    pub(crate) fn from_backup(objects: &Objects, backup: &Backup, base: &Base) -> GroupPlan {
        GroupPlan {
            base: base.clone(),
            recovery_point_ms: backup.recovery_point_ms,
            last_index: base.position.index,
            until_ms: None,
            objects: objects.clone(),
            scope: names::BACKUPS.to_owned(),
            segments: Vec::new(),
        }
    }

    /// Plans a restore to `until_ms`, or else to the latest moment. Returns `None` if the group was never archived.
    pub(crate) async fn from_archive(
        objects: &Objects,
        group_id: u64,
        status: Option<GroupStatus>,
        until_ms: Option<u64>,
    ) -> Result<Option<GroupPlan>> {
        let history = History::list(objects, group_id).await?;
        let mut next = None;
        for index in history.bases.keys().rev() {
            let archived = history.base(*index).await?;
            if until_ms.is_some_and(|until_ms| until_ms < archived.base.time_ms) {
                next = Some(archived);
                continue;
            }
            let reach = history.reach(&archived, next.as_ref(), status).await?;
            match (until_ms, reach.damage) {
                (Some(until_ms), _) if until_ms <= reach.recovery_point_ms => {}
                (_, Some(damage)) => return Err(damage),
                (Some(_), None) => break,
                (None, None) => {}
            }
            // Replay stops at the first later entry, so it would miss everything after a step back in cluster time.
            if let Some(until_ms) = until_ms
                && let Some(time_ms) = history::rewound_to(objects, group_id, *index).await?
                && time_ms <= until_ms
            {
                return Err(Error::Rewound { namespace: archived.base.namespace, time_ms });
            }
            let segments = history.segments_between(*index, reach.index);
            return Ok(Some(GroupPlan {
                base: archived.base,
                recovery_point_ms: until_ms.unwrap_or(reach.recovery_point_ms),
                last_index: reach.index,
                until_ms,
                objects: objects.clone(),
                scope: names::group(group_id),
                segments,
            }));
        }
        match history.describe(status).await?.zip(until_ms) {
            Some((found, time_ms)) => {
                Err(Error::NotCovered { namespace: found.namespace, time_ms, ranges: found.ranges })
            }
            None if history.segments.is_empty() && status.is_none_or(|status| status.index == 0) => Ok(None),
            None => Err(objects.missing(&names::bases(group_id))),
        }
    }

    /// Downloads the chunks of the base in order, at most eight ahead of the reader.
    pub fn chunks(&self) -> BoxStream<'static, Result<Bytes>> {
        chunks::download(&self.objects, chunks::used_by(&self.scope, &self.base))
    }

    /// Downloads the log entries after the base, at most eight segments ahead of the reader. The stream yields every
    /// entry up to `last_index` exactly once, or ends with an error. It ends early after a segment that passes
    /// `until_ms`, so that later damage does not prevent the restore.
    pub fn entries(&self) -> BoxStream<'static, Result<Vec<Bytes>>> {
        let Base { group_id, position, .. } = self.base;
        let segments = history::download(&self.objects, group_id, self.segments.clone());
        let cursor = Cursor { objects: self.objects.clone(), group_id, position };
        let until_ms = self.until_ms.unwrap_or(u64::MAX);
        stream::try_unfold(
            (segments, cursor, self.last_index),
            move |(mut segments, mut cursor, last_index)| async move {
                while cursor.position.index < last_index {
                    let wanted = last_index - cursor.position.index;
                    let segment = segments.try_next().await?.ok_or_else(|| cursor.missing())?;
                    let end = if segment.time_ms > until_ms { last_index.min(segment.last.index) } else { last_index };
                    let mut entries = cursor.advance(segment)?;
                    entries.truncate(wanted as usize);
                    if !entries.is_empty() {
                        return Ok(Some((entries, (segments, cursor, end))));
                    }
                }
                Ok(None)
            },
        )
        .boxed()
    }
}

/// A position in an archived log, which checks that each segment continues the previous one.
pub(crate) struct Cursor {
    pub objects: Objects,
    pub group_id: u64,
    pub position: Position,
}

impl Cursor {
    /// Moves past a segment, and returns those of its entries that were ahead of the cursor.
    pub fn advance(&mut self, mut segment: Segment) -> Result<Vec<Bytes>> {
        let position = self.position;
        let skipped = position.index.checked_sub(segment.previous.index).ok_or_else(|| self.missing())?;
        if segment.contradicts(position) {
            return Err(self.objects.diverged(&names::segment(self.group_id, segment.previous.index + 1)));
        }
        if segment.last.index <= position.index {
            return Ok(Vec::new());
        }
        self.position = segment.last;
        Ok(segment.entries.split_off(skipped as usize))
    }

    fn missing(&self) -> Error {
        self.objects.missing(&names::segment(self.group_id, self.position.index + 1))
    }
}
