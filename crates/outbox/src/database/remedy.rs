//! Advice for the failures in which the relay is stricter than libpq.

use std::error::Error as _;

use tokio_postgres::error::SqlState;
use tokio_rustls::rustls::{CertificateError, Error};

use super::server::Server;
use super::verifier::Verifier;

/// Returns advice for a failed connection without TLS.
pub(super) fn without_tls(error: &tokio_postgres::Error, server: &Server) -> Option<&'static str> {
    let is_rejected = error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
    (is_rejected && !server.is_socket()).then_some("if the server requires TLS, set `sslmode=verify-full`")
}

/// Returns advice for a failed connection with TLS.
pub(super) fn with_tls(error: &tokio_postgres::Error, verifier: &Verifier) -> Option<&'static str> {
    match verifier.verdict() {
        Some(Err(Error::InvalidCertificate(problem))) => for_certificate(problem),
        // Before the certificate, the only failure other than of I/O is that the server declines TLS.
        None if error.source().is_some_and(|source| !source.is::<std::io::Error>()) => {
            Some("to connect without TLS, set `sslmode=disable`")
        }
        _ => None,
    }
}

fn for_certificate(problem: &CertificateError) -> Option<&'static str> {
    match problem {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Some(
            "name the server's CA with --database-ca or `sslrootcert`, because every `sslmode` with TLS verifies it",
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Some(
            "use a host that is a subject alternative name of the certificate, or `sslmode=verify-ca` with a CA file",
        ),
        CertificateError::Other(_) => Some(
            "the server needs a version 3 certificate that is not itself a CA, with its issuer in --database-ca or \
             `sslrootcert`",
        ),
        _ => None,
    }
}
