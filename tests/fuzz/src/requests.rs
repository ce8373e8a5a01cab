//! Fuzzes client requests. If a request is rejected, the error must name the invalid field. An accepted request must
//! produce a log entry that can be written and applied.

use std::sync::LazyLock;

use bytes::Bytes;
use dwell_server::fuzz::{Convert, ELEMENT_BYTES, MACHINE_BYTES, Refused, follow, requests};
use dwell_test_support::decoding::{Bound, decode_within};

use crate::target::Target;

static REQUESTS: LazyLock<Vec<(Bytes, Convert)>> = LazyLock::new(requests);

/// Returns the fuzz target for client requests. The first input byte selects the request type.
pub fn target() -> Target {
    let sample = |(kind, (request, convert)): (usize, &(Bytes, Convert))| {
        // Trigger one-time initialization now, so that it does not count toward a request's memory bound.
        drop(convert(request.clone()));
        [&[kind as u8], &request[..]].concat().into()
    };
    Target { samples: REQUESTS.iter().enumerate().map(sample).collect(), protobuf_offset: Some(1), read }
}

fn read(input: &[u8]) {
    let Some((kind, request)) = input.split_first() else { return };
    let convert = REQUESTS[usize::from(*kind) % REQUESTS.len()].1;
    let request = Bytes::copy_from_slice(request);
    let bound = Bound { constant: MACHINE_BYTES, ..Bound::elements(ELEMENT_BYTES) };
    match decode_within(request.len(), bound, || convert(request.clone())).unwrap() {
        Ok(Some(command)) => follow(command),
        Ok(None) | Err(Refused::Undecodable) => {}
        Err(Refused::Invalid(invalid)) => assert!(!invalid.field.is_empty() && !invalid.problem.is_empty()),
    }
}
