//! Divides rows into requests.
//!
//! Publishes share a request. Recalls and reschedules share a call, but each is a request with its own sequence number.
//! The two kinds alternate in stages, and each row joins the first stage in which it overtakes no row with its message
//! ID or group.

use std::collections::{HashMap, HashSet};

use crate::row::Row;

/// The maximum number of messages in a publish request.
pub(crate) const REQUEST_ROWS_MAX: usize = 1000;
/// The maximum number of requests in a batch. Dwell keeps a producer's last 256 outcomes, and a relay that resumes a
/// batch needs all of them.
const REQUESTS_MAX: usize = 256;

/// Recalls and reschedules, and the publishes that are sent after them.
#[derive(Default)]
pub(crate) struct Stage<'a> {
    pub mutations: Vec<&'a Row>,
    pub publishes: Vec<&'a Row>,
}

/// The requests of one batch.
#[derive(Default)]
pub(crate) struct Requests<'a> {
    pub stages: Vec<Stage<'a>>,
    pub count: usize,
    /// The number of leading rows that are covered.
    pub rows: usize,
}

impl<'a> Requests<'a> {
    /// Arranges as many leading rows as fit into a batch, with up to `request_rows` messages per publish request.
    pub fn new(rows: impl IntoIterator<Item = &'a Row>, request_rows: usize) -> Requests<'a> {
        let mut requests = Requests::default();
        // The stage of the last row with each message ID, and whether that is a publish.
        let mut by_id: HashMap<&str, (usize, bool)> = HashMap::new();
        let mut by_group: HashMap<&str, usize> = HashMap::new();
        for row in rows {
            let id = row.message.message_id.as_str();
            let group = row.group.as_str();
            let (previous, follows_publish) = by_id.get(id).copied().unwrap_or_default();
            if row.is_mutation() {
                let index = previous + usize::from(follows_publish);
                requests.stage(index).mutations.push(row);
                requests.count += 1;
                by_id.insert(id, (index, false));
            } else {
                let index = previous.max(by_group.get(group).copied().unwrap_or_default());
                let starts_request = requests.stage(index).publishes.len().is_multiple_of(request_rows);
                requests.stage(index).publishes.push(row);
                requests.count += usize::from(starts_request);
                by_id.extend((!id.is_empty()).then_some((id, (index, true))));
                by_group.extend((!group.is_empty()).then_some((group, index)));
            }
            requests.rows += 1;
            if requests.count == REQUESTS_MAX {
                break;
            }
        }
        requests
    }

    fn stage(&mut self, index: usize) -> &mut Stage<'a> {
        if index == self.stages.len() {
            self.stages.push(Stage::default());
        }
        &mut self.stages[index]
    }
}

/// Returns whether any two publishes share a message ID, a group or a deduplication ID, so that their order matters.
pub(crate) fn are_related(rows: &[&Row]) -> bool {
    let mut seen = HashSet::with_capacity(rows.len());
    let mut keys = rows.iter().flat_map(|row| [(0, &row.message.message_id), (1, &row.group), (2, &row.dedupe_id)]);
    keys.any(|key| !key.1.is_empty() && !seen.insert(key))
}

#[cfg(test)]
mod tests {
    use dwell_client::Message;

    use super::*;
    use crate::row::Action::{self, Publish, Recall};

    /// Returns the indexes of the rows of one batch in the order in which they are sent, and the number of requests.
    fn sent<'a>(rows: impl IntoIterator<Item = (Action, &'a str, &'a str)>) -> (Vec<i64>, usize) {
        let rows = Vec::from_iter(rows.into_iter().zip(0..).map(|((action, message_id, group), id)| {
            let message = Message { message_id: message_id.into(), ..Default::default() };
            Row { id, action, message, group: group.into(), ..Default::default() }
        }));
        let requests = Requests::new(&rows, REQUEST_ROWS_MAX);
        let order = requests.stages.iter().flat_map(|stage| stage.mutations.iter().chain(&stage.publishes));
        (order.map(|row| row.id).collect(), requests.count)
    }

    #[test]
    fn rows_of_one_message_share_a_batch_and_keep_their_order() {
        let rows = [(Publish, "a", ""), (Recall, "a", ""), (Recall, "a", ""), (Publish, "a", ""), (Publish, "", "")];
        assert_eq!(sent(rows), (vec![0, 4, 1, 2, 3], 4));
    }

    #[test]
    fn a_publish_in_a_later_stage_holds_back_its_group_and_their_recalls() {
        let first = [(Publish, "a", ""), (Recall, "a", ""), (Publish, "a", "g")];
        let then = [(Publish, "b", "g"), (Recall, "b", ""), (Publish, "c", "h")];
        assert_eq!(sent(first.into_iter().chain(then)).0, [0, 5, 1, 2, 3, 4]);
    }

    #[test]
    fn a_batch_fits_into_the_stored_outcomes() {
        let ids: Vec<String> = (0..300).map(|id| id.to_string()).collect();
        let (rows, requests) = sent(ids.iter().flat_map(|id| [(Publish, &id[..], ""), (Recall, &id[..], "")]));
        assert_eq!((rows.len(), requests), (510, REQUESTS_MAX));
    }
}
