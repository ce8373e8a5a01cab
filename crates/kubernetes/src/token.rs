//! Selects the service account token for the Kubernetes API.
//!
//! The kubelet does not refresh the tokens of a terminating pod, and the API server rejects an expired token just as it
//! rejects that of an uninstalled release. The default token lasts a year on most clusters, but an hour on some. The
//! chart therefore mounts a second token that covers the grace period, unless the cluster limits its lifetime.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

/// The path at which the chart mounts the second token.
pub const GRACE_PERIOD_TOKEN: &str = "/etc/dwell/api/token";

/// Returns the path of the token that expires last, or the last path if no token is readable.
pub fn longest_lived(paths: impl IntoIterator<Item = String>) -> Option<String> {
    paths.into_iter().max_by_key(|path| expiry(path))
}

/// Returns the `exp` claim of the JWT in a file, in seconds since the Unix epoch.
fn expiry(path: &str) -> Option<u64> {
    let token = std::fs::read_to_string(path).ok()?;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<serde_json::Value>(&claims).ok()?["exp"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_that_expires_last_is_chosen() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        for expiry in ["9", "10"] {
            let claims = BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{expiry}}}"#));
            std::fs::write(path(expiry), format!("header.{claims}.signature")).unwrap();
        }
        for names in [["9", "10"], ["10", "9"], ["10", "missing"]] {
            assert_eq!(longest_lived(names.map(path)), Some(path("10")));
        }
    }
}
