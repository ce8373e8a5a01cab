//! Detects when a connected peer's certificate expires, its CA is no longer trusted, or its node leaves the cluster.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::client_auth::Issuers;
use super::files::{Material, expiry};
use crate::{NodeCertificate, Remote};

/// The maximum interval between certificate checks. Periodic checks are needed because the system clock may change, and
/// because an intermediate certificate may expire before the leaf certificate.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The extra time to wait after a certificate's expiry timestamp. The timestamp is inclusive, so the certificate stays
/// valid until the end of that second.
const LAST_SECOND: Duration = Duration::from_secs(1);
/// The interval between membership checks. A connection is closed when it fails two in a row.
pub(super) const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until a connection to the peer port, or a node's connection to the client port, does not belong to a member.
/// Each call is authorized when it starts, so this serves to end the streams that are already open.
pub(super) fn until_not_member(remote: &Remote) -> impl Future<Output = ()> + use<> {
    let peer = remote.peer_certificate.clone();
    let node = remote.node_certificate.clone();
    // On the client port, a certificate that has never been a member's may be a user's.
    let mut must_be_member = peer.is_some() || node.as_ref().is_some_and(NodeCertificate::matches_known_host);
    async move {
        let mut is_leaving = false;
        loop {
            tokio::time::sleep(MEMBERSHIP_INTERVAL).await;
            let is_member = match (&peer, &node) {
                (Some(peer), _) => peer.is_trusted(),
                (None, Some(node)) => node.matches_known_host(),
                (None, None) => std::future::pending().await,
            };
            match is_member {
                true => (must_be_member, is_leaving) = (true, false),
                false if is_leaving => return,
                false => is_leaving = must_be_member,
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
