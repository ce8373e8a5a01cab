//! Recognizes the certificates of cluster nodes by their host names.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;

/// A callback that returns the hosts of the cluster's nodes.
pub type KnownHosts = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// A client certificate from the nodes' CA. That CA may also issue certificates to other clients, so the certificate
/// identifies a node only if [`NodeCertificate::matches_known_host`] returns true.
#[derive(Clone)]
pub struct NodeCertificate {
    pub(crate) certificate: Arc<CertificateDer<'static>>,
    pub(crate) hosts: KnownHosts,
    /// The certificate's expiry time.
    pub until: SystemTime,
}

impl NodeCertificate {
    /// Returns true if the certificate is valid for the host of a node. The result follows changes to the cluster's
    /// membership, and is false while no host is known.
    pub fn matches_known_host(&self) -> bool {
        matches_any_host(&self.certificate, &(self.hosts)())
    }
}

impl Debug for NodeCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NodeCertificate").field("until", &self.until).finish_non_exhaustive()
    }
}

/// The certificate of a connection to the peer port. See [`crate::Remote::is_unknown_peer`].
#[derive(Clone)]
pub struct PeerCertificate {
    pub(crate) certificate: Arc<CertificateDer<'static>>,
    pub(crate) hosts: KnownHosts,
}

impl PeerCertificate {
    /// Returns true if the certificate is valid for a known host.
    pub(crate) fn is_trusted(&self) -> bool {
        matches_any_host(&self.certificate, &(self.hosts)())
    }
}

impl Debug for PeerCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PeerCertificate").finish_non_exhaustive()
    }
}

/// Returns true if the certificate is valid for at least one of `hosts`.
fn matches_any_host(certificate: &CertificateDer<'_>, hosts: &[String]) -> bool {
    let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return false };
    hosts
        .iter()
        .filter_map(|host| ServerName::try_from(host.as_str()).ok())
        .any(|name| verify_server_name(&certificate, &name).is_ok())
}
