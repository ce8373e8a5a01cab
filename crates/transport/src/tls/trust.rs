//! Detects when a connected peer's certificate expires or when the issuing CA is no longer trusted.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::client_auth::Issuers;
use super::files::{Material, expiry};

/// The maximum interval between certificate checks. Periodic checks are needed because the system clock may change, and
/// because an intermediate certificate may expire before the leaf certificate.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The extra time to wait after a certificate's expiry timestamp. The timestamp is inclusive, so the certificate stays
/// valid until the end of that second.
const LAST_SECOND: Duration = Duration::from_secs(1);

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
