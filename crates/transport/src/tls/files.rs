//! Loads certificates, keys and CAs from PEM files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::ID_CE_SUBJECT_ALT_NAME;

use super::client_auth::{ClientAuth, Verifiers};
use crate::CertificateName;

/// The ALPN protocol ID that gRPC uses.
const PROTOCOL: &[u8] = b"h2";

/// The paths of the PEM files that contain certificates and keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The local certificate chain (leaf first, then intermediates) and its private key. Required for listening.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The CA certificates used to verify peers. If set, a listener requires client certificates by default. If unset,
    /// a listener accepts all clients, and a client trusts the operating system's CAs.
    pub authority: Option<PathBuf>,
}

/// An error from loading TLS files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or unreadable.
    #[error("{}: {source}", file.display())]
    Read {
        /// The path of the file.
        file: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file has invalid contents.
    #[error("{}: {problem}", file.display())]
    Content {
        /// The path of the file.
        file: PathBuf,
        /// A description of the problem.
        problem: String,
    },
}

/// The TLS configuration, which is rebuilt whenever the PEM files are reloaded.
pub(super) struct Material {
    /// The raw file contents, used to detect changes.
    pub contents: Vec<Vec<u8>>,
    /// The server configuration, or `None` if there is no local certificate.
    pub server: Option<Arc<ServerConfig>>,
    pub verifiers: Verifiers,
    pub client: Arc<ClientConfig>,
    pub expires_at_unix: Option<i64>,
}

impl TlsFiles {
    /// Reads all files, in the order of [`Self::paths`].
    pub(super) fn read(&self, client_auth: &ClientAuth) -> Result<Vec<Vec<u8>>, TlsError> {
        let read = |file: &Path| std::fs::read(file).map_err(|source| TlsError::Read { file: file.to_owned(), source });
        self.paths(client_auth).map(read).collect()
    }

    fn paths<'a>(&'a self, client_auth: &'a ClientAuth) -> impl Iterator<Item = &'a Path> {
        let identity = self.identity.iter().flat_map(|(certificate, key)| [certificate.as_path(), key.as_path()]);
        identity.chain(self.authority.as_deref()).chain(client_auth.node_authority.as_deref())
    }

    pub(super) fn build(&self, client_auth: &ClientAuth, contents: Vec<Vec<u8>>) -> Result<Material, TlsError> {
        let provider = Arc::new(super::crypto_provider());
        let mut files = self.paths(client_auth).zip(contents.iter().map(Vec::as_slice));
        let identity = match &self.identity {
            Some(_) => {
                files.next().zip(files.next()).map(|(certificate, key)| Identity::read(certificate, key)).transpose()?
            }
            None => None,
        };
        let mut next_authorities = || files.next().map(|(file, pem)| authorities(file, pem)).transpose();
        let authorities = if self.authority.is_some() { next_authorities()? } else { None };
        let node_authorities = next_authorities()?;
        let verifiers = match &identity {
            Some(identity) => Verifiers::new(&provider, authorities.clone(), node_authorities, client_auth.optional)
                .map_err(|error| content(&identity.certificate_file, error.to_string()))?,
            None => Verifiers::default(),
        };
        let server =
            identity.as_ref().map(|identity| identity.server(&provider, verifiers.handshake.clone())).transpose()?;
        let client = client(&provider, identity.as_ref(), authorities)?;
        let expires_at_unix = identity.as_ref().map(|identity| identity.expires_at_unix);
        Ok(Material { contents, server: server.map(Arc::new), verifiers, client: Arc::new(client), expires_at_unix })
    }
}

/// Returns the subject's common name (RFC 5280, section 4.1.2.6), or `None` if the subject does not have exactly one.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<CertificateName> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject();
    if subject.iter().filter(|attribute| attribute.oid == COMMON_NAME).count() != 1 {
        return None;
    }
    let name = subject.common_name().ok()??.value().into_owned();
    Some(CertificateName { name, until: certificate.tbs_certificate().validity().not_after.to_system_time() })
}

/// Returns a certificate's expiry time.
pub(super) fn expiry(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    Some(Certificate::from_der(certificate).ok()?.tbs_certificate().validity().not_after.to_system_time())
}

/// Returns whether the certificate has subject alternative names, without which it is valid for no host.
pub(super) fn has_alternative_names(certificate: &CertificateDer<'_>) -> bool {
    Certificate::from_der(certificate).is_ok_and(|certificate| {
        let mut extensions = certificate.tbs_certificate().extensions().into_iter().flatten();
        extensions.any(|extension| extension.extn_id == ID_CE_SUBJECT_ALT_NAME)
    })
}

/// The local certificate chain and private key.
struct Identity {
    certificate_file: PathBuf,
    key_file: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    expires_at_unix: i64,
}

impl Identity {
    fn read((certificate_file, pem): (&Path, &[u8]), (key_file, key): (&Path, &[u8])) -> Result<Identity, TlsError> {
        let chain = certificates(certificate_file, pem)?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| content(key_file, format!("no private key: {error}")))?;
        let own = Certificate::from_der(&chain[0])
            .map_err(|error| content(certificate_file, format!("not an X.509 certificate: {error}")))?;
        let expires_at = own.tbs_certificate().validity().not_after.to_unix_duration().as_secs();
        let expires_at_unix = i64::try_from(expires_at).unwrap_or(i64::MAX);
        Ok(Identity {
            certificate_file: certificate_file.to_owned(),
            key_file: key_file.to_owned(),
            chain,
            key,
            expires_at_unix,
        })
    }

    fn server(
        &self,
        provider: &Arc<CryptoProvider>,
        clients: Option<Arc<dyn ClientCertVerifier>>,
    ) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| self.unusable(&error))?;
        let builder = match clients {
            Some(clients) => builder.with_client_cert_verifier(clients),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| self.unusable(&error))?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(config)
    }

    fn unusable(&self, error: &rustls::Error) -> TlsError {
        content(&self.certificate_file, format!("not usable with the key in {}: {error}", self.key_file.display()))
    }
}

fn client(
    provider: &Arc<CryptoProvider>,
    identity: Option<&Identity>,
    authorities: Option<Arc<RootCertStore>>,
) -> Result<ClientConfig, TlsError> {
    let unusable = |error: rustls::Error| match identity {
        Some(identity) => identity.unusable(&error),
        None => content(Path::new("TLS"), error.to_string()),
    };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(authorities.unwrap_or_else(system_authorities));
    let mut config = match identity {
        Some(identity) => {
            builder.with_client_auth_cert(identity.chain.clone(), identity.key.clone_key()).map_err(unusable)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(config)
}

/// Loads the operating system's trusted CAs, skipping any that are unreadable.
fn system_authorities() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

fn authorities(file: &Path, pem: &[u8]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file, pem)? {
        roots.add(certificate).map_err(|error| content(file, format!("invalid CA certificate: {error}")))?;
    }
    Ok(Arc::new(roots))
}

/// Parses the certificates in a PEM file. Fails if there are none.
fn certificates(file: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| content(file, format!("invalid PEM: {error}")))?;
    if found.is_empty() {
        return Err(content(file, "the file contains no certificate".to_owned()));
    }
    Ok(found)
}

fn content(file: &Path, problem: String) -> TlsError {
    TlsError::Content { file: file.to_owned(), problem }
}
