//! Verifies client certificates against the clients' CAs and the nodes' CAs.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{VerifierBuilderError, WebPkiClientVerifier};

/// A listener's options for client certificates.
#[derive(Debug, Clone, Default)]
pub struct ClientAuth {
    /// Whether to accept clients without a certificate even if the listener has a CA for clients. A certificate that is
    /// offered must still be valid.
    pub optional: bool,
    /// The PEM file with the CA certificates of the cluster's nodes. If set, the listener always requests a client
    /// certificate. These CAs are not trusted to name users.
    pub node_authority: Option<PathBuf>,
}

/// The sets of CAs against which a certificate is valid.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Issuers {
    pub clients: bool,
    pub nodes: bool,
}

impl Issuers {
    /// Returns true if `self` includes every set of CAs that `other` includes.
    pub fn includes(self, other: Issuers) -> bool {
        (self.clients || !other.clients) && (self.nodes || !other.nodes)
    }
}

/// A certificate verifier, or `None` if there are no CAs to verify against.
type Verifier = Option<Arc<dyn ClientCertVerifier>>;

/// A listener's verifiers for client certificates.
#[derive(Default)]
pub(super) struct Verifiers {
    /// The verifier for the handshake, which trusts both sets of CAs.
    pub handshake: Verifier,
    /// Whether every client must present a certificate.
    pub is_required: bool,
    clients: Verifier,
    nodes: Verifier,
}

impl Verifiers {
    pub fn new(
        provider: &Arc<CryptoProvider>,
        clients: Option<Arc<RootCertStore>>,
        nodes: Option<Arc<RootCertStore>>,
        optional: bool,
    ) -> Result<Verifiers, VerifierBuilderError> {
        let is_required = clients.is_some() && !optional;
        let build = |roots: Arc<RootCertStore>| {
            let builder = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
            if is_required { builder.build() } else { builder.allow_unauthenticated().build() }
        };
        let roots: Vec<_> = clients.iter().chain(&nodes).flat_map(|store| store.roots.iter().cloned()).collect();
        let both = (!roots.is_empty()).then(|| Arc::new(RootCertStore { roots }));
        let [handshake, clients, nodes] = [both, clients, nodes].map(|roots| roots.map(build).transpose());
        Ok(Verifiers { handshake: handshake?, is_required, clients: clients?, nodes: nodes? })
    }

    /// Verifies `chain`, a leaf certificate followed by its intermediates, against each set of CAs.
    pub fn issuers(&self, chain: &[CertificateDer<'_>]) -> Issuers {
        let [leaf, intermediates @ ..] = chain else { return Issuers::default() };
        let now = UnixTime::now();
        let accepts = |verifier: &Verifier| {
            verifier.as_ref().is_some_and(|verifier| verifier.verify_client_cert(leaf, intermediates, now).is_ok())
        };
        Issuers { clients: accepts(&self.clients), nodes: accepts(&self.nodes) }
    }
}
