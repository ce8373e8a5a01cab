//! The TLS settings: which servers need it, whom to trust, and the client certificate.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, ClientConfig, InconsistentKeys, RootCertStore, SupportedProtocolVersion};

use super::parameters::Parameters;
use super::server::Server;
use super::verifier::Verifier;
use crate::connect_error::ConnectError;

const AUTHORITY: &str = "the database's CA (--database-ca or `sslrootcert`)";
const CERTIFICATE: &str = "the client certificate (`sslcert`)";
const KEY: &str = "the client certificate's key (`sslkey`)";

static ONLY_TLS_1_3: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The servers that are reached with TLS. A Unix socket never is.
#[derive(Clone, Copy)]
enum Scope {
    None,
    Remote,
    All,
}

/// The TLS settings. Unlike libpq, the relay never falls back to plain text, and always verifies the certificate.
pub(super) struct Tls {
    scope: Scope,
    /// The file that replaces the system trust store.
    authority: Option<PathBuf>,
    checks_name: bool,
    /// The files of the client certificate and its key.
    identity: Option<(PathBuf, PathBuf)>,
    versions: &'static [&'static SupportedProtocolVersion],
    sends_name: bool,
}

impl Tls {
    /// Reads the settings. `authority` takes precedence over `sslrootcert`.
    pub fn new(parameters: &Parameters, authority: Option<PathBuf>) -> Result<Tls, ConnectError> {
        let is_implied = authority.is_some()
            || parameters.text("sslrootcert").is_some()
            || parameters.text("sslcert").is_some()
            || parameters.text("channel_binding") == Some("require")
            || parameters.text("sslnegotiation") == Some("direct");
        let default = if is_implied { Scope::All } else { Scope::Remote };
        let modes = [
            ("disable", Scope::None),
            ("allow", default),
            ("prefer", default),
            ("require", Scope::All),
            ("verify-ca", Scope::All),
            ("verify-full", Scope::All),
        ];
        let scope =
            parameters.choice("sslmode", &modes, "disable, allow, prefer, require, verify-ca or verify-full")?;

        let named = parameters.file("sslrootcert", ".postgresql/root.crt").filter(|path| path != Path::new("system"));
        let authority = authority.or(named);
        // Anyone can get a certificate for some name from a public CA.
        let checks_name = authority.is_none() || parameters.text("sslmode") != Some("verify-ca");

        let certificate = parameters.file("sslcert", ".postgresql/postgresql.crt");
        let identity = match (certificate, parameters.file("sslkey", ".postgresql/postgresql.key")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (Some(_), None) => return Err(parameters.invalid("sslkey", "set, because there is a client certificate")),
            (None, _) => None,
        };

        let all = rustls::DEFAULT_VERSIONS;
        let minimums = [("TLSv1", all), ("TLSv1.1", all), ("TLSv1.2", all), ("TLSv1.3", ONLY_TLS_1_3)];
        let versions = parameters.choice("ssl_min_protocol_version", &minimums, "TLSv1.2 or TLSv1.3")?;
        Ok(Tls {
            scope: scope.unwrap_or(default),
            authority,
            checks_name,
            identity,
            versions: versions.unwrap_or(all),
            sends_name: parameters.number("sslsni")? != Some(0),
        })
    }

    pub fn is_used_for(&self, server: &Server) -> bool {
        match self.scope {
            Scope::None => false,
            Scope::Remote => !server.is_socket() && !server.is_loopback(),
            Scope::All => !server.is_socket(),
        }
    }

    /// Returns the connector for one connection, and its verifier. Reads the files on each call, so that a rotation
    /// needs no restart.
    pub fn connector(&self) -> Result<(MakeRustlsConnect, Arc<Verifier>), ConnectError> {
        let provider = Arc::new(dwell_transport::crypto_provider());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.authority {
            Some(path) => read_certificates(AUTHORITY, path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let verifier = Arc::new(Verifier::new(roots, self.checks_name, provider.signature_verification_algorithms));
        let builder = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(self.versions)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier.clone());
        let mut config = match &self.identity {
            Some((certificate, key)) => {
                let identity = read_identity(certificate, key, &provider)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        config.enable_sni = self.sends_name;
        Ok((MakeRustlsConnect::new(config), verifier))
    }
}

fn read_certificates(purpose: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    match CertificateDer::pem_file_iter(path).and_then(|items| items.collect::<Result<Vec<_>, _>>()) {
        Ok(found) if !found.is_empty() => Ok(found),
        Err(pem::Error::Io(error)) => Err(unusable(purpose, path, error)),
        _ => Err(unusable(purpose, path, "it has no valid PEM certificate")),
    }
}

fn read_identity(certificate: &Path, key: &Path, provider: &CryptoProvider) -> Result<CertifiedKey, ConnectError> {
    let chain = read_certificates(CERTIFICATE, certificate)?;
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| match error {
        pem::Error::Io(error) => unusable(KEY, key, error),
        // The parser's other errors can quote the file.
        _ => unusable(KEY, key, "it has no unencrypted PEM key; convert it with `openssl pkey`"),
    })?;
    let signer = provider.key_provider.load_private_key(private).map_err(|error| unusable(KEY, key, error))?;
    let identity = CertifiedKey::new(chain, signer);
    match identity.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(unusable(KEY, key, "it does not belong to the certificate"))
        }
        // rustls cannot parse the version 1 certificates that `openssl x509 -req` issues, but PostgreSQL accepts them.
        _ => Ok(identity),
    }
}

fn unusable(purpose: &'static str, path: &Path, reason: impl Display) -> ConnectError {
    ConnectError::File { purpose, path: path.into(), reason: reason.to_string() }
}
