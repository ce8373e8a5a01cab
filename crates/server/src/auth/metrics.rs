//! Authentication and authorization metrics.

use dwell_metrics::RegistryExt as _;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Registry};

use super::login::hashing_limiter;

/// The authentication and authorization metrics. Cheap to clone.
#[derive(Clone)]
pub struct AccessMetrics {
    /// Authentication attempts, by outcome.
    pub authentications: IntCounterVec,
    /// Audit records, by form.
    pub audit_records: IntCounterVec,
    /// Reloads of the JWKS file, by outcome.
    pub key_reloads: IntCounterVec,
    /// Requests denied because of a missing permission.
    pub denied: IntCounter,
    /// Calls terminated because their login was revoked.
    pub ended: IntCounter,
    /// The number of open console sessions.
    pub sessions: IntGauge,
}

impl AccessMetrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &Registry) -> Result<AccessMetrics, prometheus::Error> {
        let help = "Logins waiting for a password to be hashed, which takes about 20 ms each. At most 1,024 can \
            wait; further logins are rejected.";
        registry.gauge_fn("dwell_password_verifications_waiting", help, || hashing_limiter::waiting() as f64)?;
        Ok(AccessMetrics {
            authentications: registry.counter_by(
                "dwell_authentications_total",
                "Authentication attempts by this node's clients, by outcome: `accepted`, `refused` (invalid \
                 credentials, or too many pending logins) or `not_decided` (no users loaded yet). Counted only if \
                 `authentication` is enabled.",
                "outcome",
                &["accepted", "refused", "not_decided"],
            )?,
            audit_records: registry.counter_by(
                "dwell_audit_records_total",
                "Calls, denials, logins and logouts in the audit log, by form: `full`, or `summarized` (over a rate \
                 limit, and logged without arguments).",
                "form",
                &["full", "summarized"],
            )?,
            key_reloads: registry.counter_by(
                "dwell_token_key_reloads_total",
                "Reloads of a changed JWKS file, by outcome: `done` or `failed` (the previous keys remain in use).",
                "outcome",
                &["done", "failed"],
            )?,
            denied: registry.counter(
                "dwell_permission_denied_total",
                "Requests denied because the user lacks a permission, counted on the node that handled the request.",
            )?,
            ended: registry.counter(
                "dwell_revoked_calls_total",
                "Calls and streams terminated because their user was removed or changed, or because their token or \
                 certificate was no longer valid, or their console session ended.",
            )?,
            sessions: registry.gauge("dwell_api_sessions", "Open sessions of the web console in the whole cluster.")?,
        })
    }
}
