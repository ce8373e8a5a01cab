//! The choice of rows that can be sent together, and their results.

use std::collections::{BTreeMap, HashSet};

use crate::row::Row;

/// The maximum number of messages in a publish request.
pub(crate) const REQUEST_ROWS_MAX: usize = 1000;
/// The maximum number of publish requests in a batch.
pub(crate) const PUBLISH_REQUESTS_MAX: usize = 8;
/// The maximum number of recalls and reschedules in a batch. Dwell keeps a producer's last 256 outcomes, and a relay that
/// resumes a batch needs all of them.
const MUTATIONS_MAX: usize = 256 - PUBLISH_REQUESTS_MAX;

/// A producer and the sequence number at which its next batch starts.
#[derive(Debug)]
pub(crate) struct Cursor {
    pub producer_id: String,
    pub next_sequence: u64,
}

/// A journal entry with its rows. The requests depend only on this and the [`Cursor`].
#[derive(Debug)]
pub(crate) struct Batch {
    pub rows: Vec<Row>,
    /// The number of messages per publish request.
    pub request_rows: usize,
    /// Cluster time minus PostgreSQL's time.
    pub clock_offset_ms: i64,
}

impl Batch {
    /// Returns the most sequence numbers that the batch can use.
    pub fn requests_max(&self) -> u64 {
        let publishes = self.rows.iter().filter(|row| row.is_publish()).count();
        let mutations = self.rows.iter().filter(|row| row.is_mutation()).count();
        (mutations + publishes.div_ceil(self.request_rows).min(PUBLISH_REQUESTS_MAX)) as u64
    }
}

/// The results of a batch, by row ID. Rows that are not listed stay in the outbox.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub next_sequence: u64,
    pub applied: Vec<i64>,
    /// The recalls and reschedules that found no waiting message, with their outcomes.
    pub missed: Vec<(i64, String)>,
    /// The rows to set aside, with their errors.
    pub failed: Vec<(i64, String)>,
    /// The destinations that had no room, each with its first waiting row.
    pub full: BTreeMap<String, i64>,
    /// The size of a publish request that was refused, but of which a part may succeed.
    pub refused_rows: Option<usize>,
    /// Whether a publish that committed late has returned missed rows to the outbox.
    pub has_requeued: bool,
}

impl Results {
    /// Returns the number of rows that leave the outbox.
    pub fn removed(&self) -> usize {
        self.applied.len() + self.missed.len() + self.failed.len()
    }

    /// Records that a row waits for room in its destination.
    pub fn defer(&mut self, row: &Row) {
        self.full.entry(row.destination()).or_insert(row.id);
    }
}

/// Returns whether any two publishes share a message ID, a group or a deduplication ID, so that their order matters.
pub(crate) fn are_related(rows: &[&Row]) -> bool {
    let mut seen = HashSet::with_capacity(rows.len());
    let mut keys = rows.iter().flat_map(|row| [(0, &row.message.message_id), (1, &row.group), (2, &row.dedupe_id)]);
    keys.any(|key| !key.1.is_empty() && !seen.insert(key))
}

/// Keeps the rows whose order does not depend on the outcome of another kind of request. For each message ID, these are
/// either the first publishes or the first mutation. A row that is left for later also holds back its group.
pub(crate) fn independent(rows: Vec<Row>) -> Vec<Row> {
    if !rows.iter().any(Row::is_mutation) {
        return rows;
    }
    let [mut published, mut closed, mut closed_groups]: [HashSet<&str>; 3] = Default::default();
    let (mut chosen, mut mutations) = (Vec::new(), 0);
    for row in &rows {
        let (id, group) = (row.message.message_id.as_str(), row.group.as_str());
        if row.is_mutation() {
            let is_chosen = closed.insert(id) && !published.contains(id);
            chosen.push(is_chosen);
            mutations += usize::from(is_chosen);
            if mutations == MUTATIONS_MAX {
                break;
            }
        } else if closed.contains(id) || closed_groups.contains(group) {
            closed.extend((!id.is_empty()).then_some(id));
            closed_groups.extend((!group.is_empty()).then_some(group));
            chosen.push(false);
        } else {
            published.insert(id);
            chosen.push(true);
        }
    }
    rows.into_iter().zip(chosen).filter_map(|(row, is_chosen)| is_chosen.then_some(row)).collect()
}

#[cfg(test)]
mod tests {
    use dwell_client::Message;

    use super::*;
    use crate::row::Action::{self, Publish, Recall};

    fn chosen<'a>(rows: impl IntoIterator<Item = (Action, &'a str, &'a str)>) -> Vec<i64> {
        let rows = rows.into_iter().zip(0..).map(|((action, message_id, group), id)| {
            let message = Message { message_id: message_id.into(), ..Default::default() };
            Row { id, action, message, group: group.into(), ..Default::default() }
        });
        independent(rows.collect()).iter().map(|row| row.id).collect()
    }

    #[test]
    fn a_mutation_shares_a_batch_with_no_other_row_of_its_message() {
        assert_eq!(chosen([(Publish, "a", ""), (Publish, "a", ""), (Recall, "a", ""), (Publish, "a", "")]), [0, 1]);
        assert_eq!(chosen([(Recall, "a", ""), (Recall, "a", ""), (Publish, "a", ""), (Publish, "", "")]), [0, 3]);
    }

    #[test]
    fn a_deferred_publish_holds_back_its_group_and_their_recalls() {
        let rows =
            [(Recall, "a", ""), (Publish, "a", "g"), (Publish, "b", "g"), (Recall, "b", ""), (Publish, "c", "h")];
        assert_eq!(chosen(rows), [0, 4]);
    }

    #[test]
    fn a_batch_fits_into_the_stored_outcomes() {
        let ids: Vec<String> = (0..300).map(|id| id.to_string()).collect();
        assert_eq!(chosen(ids.iter().map(|id| (Recall, id.as_str(), ""))).len(), MUTATIONS_MAX);
    }
}
