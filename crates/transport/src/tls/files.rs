//! Loads certificates, keys and CAs from PEM files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;

use crate::CertificateName;

/// The ALPN protocol ID that gRPC uses.
const PROTOCOL: &[u8] = b"h2";

/// The paths of the PEM files that contain certificates and keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The local certificate chain (leaf first, then intermediates) and its private key. Required for listening.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The CA certificates used to verify peers. If set, a listener requires client certificates. If unset, a listener
    /// accepts all clients, and a client trusts the operating system's CAs.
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
    /// The verifier for client certificates, or `None` if clients do not have to present a certificate.
    pub clients: Option<Arc<dyn ClientCertVerifier>>,
    pub client: Arc<ClientConfig>,
    pub expires_at_unix: Option<i64>,
}

impl TlsFiles {
    pub(super) fn load(&self) -> Result<Material, TlsError> {
        self.build(self.read()?)
    }

    /// Reads all files, in the order of [`Self::paths`].
    pub(super) fn read(&self) -> Result<Vec<Vec<u8>>, TlsError> {
        let read = |file: &Path| std::fs::read(file).map_err(|source| TlsError::Read { file: file.to_owned(), source });
        self.paths().map(read).collect()
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        let identity = self.identity.iter().flat_map(|(certificate, key)| [certificate.as_path(), key.as_path()]);
        identity.chain(self.authority.as_deref())
    }

    pub(super) fn build(&self, contents: Vec<Vec<u8>>) -> Result<Material, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let mut files = self.paths().zip(contents.iter().map(Vec::as_slice));
        let identity = match &self.identity {
            Some(_) => {
                files.next().zip(files.next()).map(|(certificate, key)| Identity::read(certificate, key)).transpose()?
            }
            None => None,
        };
        let authorities = files.next().map(|(file, content)| authorities(file, content)).transpose()?;
        let clients = match (&identity, &authorities) {
            (Some(identity), Some(authorities)) => Some(identity.clients(&provider, authorities.clone())?),
            _ => None,
        };
        let server = identity.as_ref().map(|identity| identity.server(&provider, clients.clone())).transpose()?;
        let client = client(&provider, identity.as_ref(), authorities)?;
        let expires_at_unix = identity.as_ref().map(|identity| identity.expires_at_unix);
        Ok(Material { contents, server: server.map(Arc::new), clients, client: Arc::new(client), expires_at_unix })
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

/// Returns true if the certificate is valid for at least one of `hosts`, or if `hosts` is empty.
pub(super) fn matches_any_host(certificate: Option<&CertificateDer<'_>>, hosts: &[String]) -> bool {
    let certificate = certificate.and_then(|certificate| ParsedCertificate::try_from(certificate).ok());
    let is_named = |host: &String| {
        let name = ServerName::try_from(host.as_str()).ok();
        certificate.as_ref().zip(name).is_some_and(|(certificate, name)| verify_server_name(certificate, &name).is_ok())
    };
    hosts.is_empty() || hosts.iter().any(is_named)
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

    /// Builds the verifier for client certificates.
    fn clients(
        &self,
        provider: &Arc<CryptoProvider>,
        authorities: Arc<RootCertStore>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider.clone()).build();
        verifier.map_err(|error| content(&self.certificate_file, error.to_string()))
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
