//! The v0.1.0 paths of renamed RPCs. Remove them in the release after 0.2.0.

use dwell_api::Operation as _;
use dwell_proto::v1;
use http::Uri;

/// The renamed RPCs, as (deprecated path, current path) pairs.
const RENAMED: [(&str, &str); 5] = [
    ("/dwell.v1.Cluster/MakeSnapshot", v1::CreateSnapshotRequest::PATH),
    ("/dwell.v1.Time/SetMachineTime", v1::SetClusterTimeRequest::PATH),
    ("/dwell.v1.Users/SetProofs", v1::SetAuthMethodsRequest::PATH),
    ("/dwell.v1.Zones/GetZones", v1::GetTimeZonesRequest::PATH),
    ("/dwell.v1.Zones/LoadZones", v1::LoadTimeZonesRequest::PATH),
];

/// Replaces a deprecated RPC path with its current equivalent. Call this before any code that inspects the path.
pub fn resolve(uri: &mut Uri) {
    if let Some((_, current)) = RENAMED.iter().find(|(deprecated, _)| *deprecated == uri.path()) {
        *uri = Uri::from_static(current);
    }
}

/// Replaces a current RPC path with its deprecated equivalent, which both v0.1.0 and current nodes accept.
pub fn downgrade(uri: &mut Uri) {
    if let Some((deprecated, _)) = RENAMED.iter().find(|(_, current)| *current == uri.path()) {
        *uri = Uri::from_static(deprecated);
    }
}
