//! For how long somebody's certificate is good: a connection that stands would outlive it, and its authority, otherwise.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use super::Material;
use super::files::end_of;

/// Clocks are set, and a certificate between it and its authority may end sooner than itself.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Certificates count in seconds, and are good in their last one.
const LAST_SECOND: Duration = Duration::from_secs(1);

/// Resolves when this certificate has ended, or other files are in use that do not trust it. `chain` begins with it, and those follow
/// that are between it and its authority.
pub(super) async fn lost(chain: Vec<CertificateDer<'static>>, mut current: watch::Receiver<Arc<Material>>) {
    let [own, between @ ..] = chain.as_slice() else { return std::future::pending().await };
    let end = end_of(own);
    loop {
        let left = end.map_or(LOOK_INTERVAL_MAX, |end| end.duration_since(SystemTime::now()).unwrap_or_default());
        tokio::select! {
            Ok(()) = current.changed() => {}
            () = tokio::time::sleep(left.min(LOOK_INTERVAL_MAX) + LAST_SECOND) => {}
        }
        let clients = current.borrow_and_update().clients.clone();
        if clients.is_some_and(|clients| clients.verify_client_cert(own, between, UnixTime::now()).is_err()) {
            return;
        }
    }
}
