//! The v0.1.0 names of renamed settings. Remove them in the release after 0.2.0.

use figment::value::{Dict, Map};
use figment::{Metadata, Profile, Provider};

/// The renamed settings, as `(deprecated key, current key)` pairs.
pub(super) const RENAMED: [(&str, &str); 2] =
    [("amqp_login_by_certificate", "amqp_certificate_auth"), ("stop_timeout_ms", "shutdown_timeout_ms")];

/// Maps a deprecated setting name to its current name. Returns any other name unchanged.
pub fn resolve(key: &str) -> &str {
    RENAMED.iter().find(|(deprecated, _)| *deprecated == key).map_or(key, |(_, current)| current)
}

/// A wrapper that renames the deprecated keys in a configuration source and logs a warning for each. If a setting
/// appears under both its old and new names, the new name takes precedence.
pub struct WithAliases<P>(pub P);

impl<P: Provider> Provider for WithAliases<P> {
    fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        let mut profiles = self.0.data()?;
        for values in profiles.values_mut() {
            for (deprecated, current) in RENAMED {
                if let Some(value) = values.remove(deprecated) {
                    let source = self.metadata().name;
                    tracing::warn!(%source, "the setting `{deprecated}` is deprecated: rename it to `{current}`");
                    values.entry(current.to_owned()).or_insert(value);
                }
            }
        }
        Ok(profiles)
    }
}
