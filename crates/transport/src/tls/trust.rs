//! Detects when a connected peer's certificate expires or when the issuing CA is no longer trusted.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use super::files::{Material, expiry};

/// The maximum interval between certificate checks. Periodic checks are needed because the system clock may change, and
/// because an intermediate certificate may expire before the leaf certificate.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The extra time to wait after a certificate's expiry timestamp. The timestamp is inclusive, so the certificate stays
/// valid until the end of that second.
const LAST_SECOND: Duration = Duration::from_secs(1);

/// Waits until the peer's certificate becomes untrusted, either because it expires or because the CA file is reloaded.
/// `chain` is the leaf certificate followed by its intermediates.
pub(super) async fn until_untrusted(chain: Vec<CertificateDer<'static>>, mut current: watch::Receiver<Arc<Material>>) {
    let [own, between @ ..] = chain.as_slice() else { return std::future::pending().await };
    let end = expiry(own);
    loop {
        let left = end.map_or(CHECK_INTERVAL_MAX, |end| end.duration_since(SystemTime::now()).unwrap_or_default());
        tokio::select! {
            Ok(()) = current.changed() => {}
            () = tokio::time::sleep(left.min(CHECK_INTERVAL_MAX) + LAST_SECOND) => {}
        }
        let clients = current.borrow_and_update().clients.clone();
        if clients.is_some_and(|clients| clients.verify_client_cert(own, between, UnixTime::now()).is_err()) {
            return;
        }
    }
}
