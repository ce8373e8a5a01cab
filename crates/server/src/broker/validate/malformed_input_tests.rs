//! Property tests for randomly corrupted requests. Validation must either reject the request with an error that names a
//! field, or produce a command that can be applied.

use dwell_test_support::decoding::{Bound, cases, catch_panic, decode_within, tampered};
use proptest::prelude::*;
use proptest::sample::select;

use super::requests::{ELEMENT_BYTES, MACHINE_BYTES, Refused, follow, requests};
use super::*;

/// Initializes lazy statics, such as the protobuf schema index, so that their allocations do not count toward a test
/// case's memory limit.
fn init_statics() {
    static MADE: std::sync::Once = std::sync::Once::new();
    MADE.call_once(|| requests().into_iter().for_each(|(request, convert)| drop(convert(request))));
}

#[test]
fn unmodified_requests_are_accepted() {
    for (position, (request, convert)) in requests().into_iter().enumerate() {
        assert!(convert(request).is_ok(), "request {position}");
    }
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn a_tampered_request_is_refused_or_becomes_a_command_that_can_be_applied(
        (bytes, convert) in select(requests()).prop_flat_map(|(bytes, convert)| (tampered(Just(bytes), 0), Just(convert))),
    ) {
        init_statics();
        let bound = Bound { constant: MACHINE_BYTES, ..Bound::elements(ELEMENT_BYTES) };
        let command = match decode_within(bytes.len(), bound, || convert(bytes.clone()))? {
            Ok(command) => command,
            Err(Refused::Undecodable) => None,
            Err(Refused::Invalid(Invalid { field, problem })) => {
                prop_assert!(!field.is_empty() && !problem.is_empty());
                None
            }
        };
        let Some(command) = command else { return Ok(()) };
        catch_panic(|| follow(command))?;
    }
}
