//! Detects when a connected peer's certificate expires, its CA is no longer trusted, or its node leaves the cluster.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::client_auth::Issuers;
use super::files::{Material, expiry};
use crate::node_certificate::{KnownHosts, matches_any_host};

/// The maximum interval between certificate checks. Periodic checks are needed because the system clock may change, and
/// because an intermediate certificate may expire before the leaf certificate.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The extra time to wait after a certificate's expiry timestamp. The timestamp is inclusive, so the certificate stays
/// valid until the end of that second.
const LAST_SECOND: Duration = Duration::from_secs(1);
/// The interval between membership checks, and the time that a removed node gets to learn of its removal.
pub(super) const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until a certificate that has matched one of `hosts` matches none. One that has never matched is left alone,
/// because a joining node replays old memberships, which may not include the leader that sends them.
pub(super) fn until_removed(leaf: CertificateDer<'static>, hosts: KnownHosts) -> impl Future<Output = ()> {
    let is_member = move || matches_any_host(&leaf, &hosts());
    let (mut was_member, mut is_leaving) = (is_member(), false);
    async move {
        loop {
            tokio::time::sleep(MEMBERSHIP_INTERVAL).await;
            match is_member() {
                true => (was_member, is_leaving) = (true, false),
                false if is_leaving => return,
                false => is_leaving = was_member,
            }
        }
    }
}

/// Waits until the peer's certificate becomes untrusted, either because it expires or because the CA file is reloaded.
/// `chain` is the leaf certificate followed by its intermediates. It must remain valid against all of its original
/// `issuers`, because each of them gave the connection an identity.
pub(super) async fn until_untrusted(
    chain: Vec<CertificateDer<'static>>,
    issuers: Issuers,
    mut current: watch::Receiver<Arc<Material>>,
) {
    let Some(own) = chain.first() else { return std::future::pending().await };
    let end = expiry(own);
    loop {
        let left = end.map_or(CHECK_INTERVAL_MAX, |end| end.duration_since(SystemTime::now()).unwrap_or_default());
        tokio::select! {
            Ok(()) = current.changed() => {}
            () = tokio::time::sleep(left.min(CHECK_INTERVAL_MAX) + LAST_SECOND) => {}
        }
        let material = current.borrow_and_update().clone();
        if !material.verifiers.issuers(&chain).includes(issuers) {
            return;
        }
    }
}
