//! Divides a request among partitions, and decides what their answers mean together.

use std::collections::BTreeMap;

use dwell_proto::v1::{Failure, Lease};
use tonic::Status;

use crate::error::{incomplete, is_stored, is_uncertain};
use crate::key::partition_of_sequence;

/// Groups items by partition, in their order.
pub fn by_partition<T>(items: impl IntoIterator<Item = (usize, T)>) -> BTreeMap<usize, Vec<T>> {
    let mut parts = BTreeMap::<_, Vec<_>>::new();
    for (partition, item) in items {
        parts.entry(partition).or_default().push(item);
    }
    parts
}

pub fn leases_by_partition(leases: Vec<Lease>, count: usize) -> BTreeMap<usize, Vec<Lease>> {
    by_partition(leases.into_iter().map(|lease| (partition_of_sequence(lease.sequence, count), lease)))
}

/// Returns the error of a divided request, unless each part has succeeded or has a stored refusal.
///
/// Clients take a definite error to mean that nothing happened, and send the messages again under another number. One is
/// therefore returned only if every part was refused alike.
pub fn check_parts<T>(parts: &[Result<T, Status>]) -> Result<(), Status> {
    let errors: Vec<&Status> = parts.iter().filter_map(|part| part.as_ref().err()).collect();
    let Some(&first) = errors.first() else { return Ok(()) };

    let is_alike = |other: &&Status| match (is_stored(first), is_stored(other)) {
        (true, true) => true,
        (false, false) => !is_uncertain(other) && Failure::from(*other).reason == Failure::from(first).reason,
        _ => false,
    };
    if errors.len() == parts.len() && (parts.len() == 1 || errors.iter().all(is_alike)) {
        return Err(first.clone());
    }
    errors.into_iter().find(|error| !is_stored(error)).map_or(Ok(()), |error| Err(incomplete(error)))
}

#[cfg(test)]
mod tests {
    use dwell_proto::SEQUENCE_USED;
    use dwell_proto::v1::ErrorReason::{self, *};

    use super::*;

    #[test]
    fn a_request_that_may_be_partly_stored_never_fails_definitely() {
        let refused = |reason: ErrorReason| Err(reason.status(""));
        let stored = |reason| Err(Failure::new(reason, "").with(SEQUENCE_USED, "true").into());
        let check = |parts: [Result<(), Status>; 2]| check_parts(&parts).map_err(|it| Failure::from(&it).reason());

        assert_eq!(check([Ok(()), stored(QueueNotFound)]), Ok(()));
        assert_eq!(check([stored(QueueNotFound), stored(CalendarNotFound)]), Err(QueueNotFound));
        assert_eq!(check([refused(Overloaded), refused(Overloaded)]), Err(Overloaded));
        assert_eq!(check([Ok(()), refused(LimitReached)]), Err(Unavailable));
        assert_eq!(check([refused(Overloaded), refused(PermissionDenied)]), Err(Unavailable));
        assert_eq!(check([stored(QueueNotFound), refused(Overloaded)]), Err(Unavailable));
        // `NO_LEADER` tells a client that nothing was sent.
        assert_eq!(check([Ok(()), refused(NoLeader)]), Err(Unavailable));
    }
}
