//! Inspection of existing certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

/// The properties that determine whether a certificate must be reissued.
pub struct Summary {
    pub common_name: Option<String>,
    /// The subject alternative names, in the form that [`normalize_host`] returns.
    pub hosts: BTreeSet<String>,
    pub is_signed_by_authority: bool,
    pub expiry: SystemTime,
}

/// Inspects a PEM certificate and checks its signature against a CA certificate. Returns `None` if either is invalid.
pub fn inspect(certificate: &str, authority: &str) -> Option<Summary> {
    let (_, certificate) = parse_x509_pem(certificate.as_bytes()).ok()?;
    let (_, authority) = parse_x509_pem(authority.as_bytes()).ok()?;
    let certificate = certificate.parse_x509().ok()?;
    let authority = authority.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok()?;
    let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect();
    let common_name = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok()).map(str::to_owned);
    let is_signed_by_authority = certificate.verify_signature(Some(authority.public_key())).is_ok();
    Some(Summary { common_name, hosts, is_signed_by_authority, expiry: expiry(&certificate) })
}

fn expiry(certificate: &X509Certificate<'_>) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(certificate.validity().not_after.timestamp().try_into().unwrap_or(0))
}

/// Returns the canonical spelling of a DNS name or IP address.
pub fn normalize_host(host: &str) -> String {
    host.parse::<IpAddr>().map_or_else(|_| host.to_ascii_lowercase(), |address| address.to_string())
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(normalize_host(name)),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
