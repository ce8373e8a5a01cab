//! The error for a command that this build cannot run.

/// A command whose Cargo feature is disabled.
#[derive(Debug, thiserror::Error)]
#[error("`dwell {command}` needs the `{feature}` feature, which this build lacks; build with `make full`")]
pub struct MissingFeature {
    pub command: &'static str,
    pub feature: &'static str,
}
