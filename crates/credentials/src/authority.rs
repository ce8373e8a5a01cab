//! A certificate authority and the certificates that it issues.
//!
//! The certificates have the key usages and key identifiers that strict verifiers require, such as Python 3.13 and
//! `openssl verify -x509_strict`.

use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The lifetime of a generated CA.
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(3650);
/// The lifetime of a generated certificate.
pub const CERTIFICATE_LIFETIME: Duration = DAY.saturating_mul(365);
/// The remaining lifetime at which a certificate is due for renewal. A node starts to warn only later.
pub const RENEW_BEFORE: Duration = DAY.saturating_mul(90);
/// How long before its creation a certificate is valid, because the clock of a verifier may be behind.
const BACKDATING: Duration = DAY;

/// A certificate and its private key, in PEM format. It does not implement `Debug`, to keep the key out of logs.
#[derive(Clone)]
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// A certificate authority (CA).
pub struct Authority {
    identity: Identity,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Generates a self-signed CA that is valid for ten years.
    pub fn generate(common_name: &str) -> Result<Authority, Error> {
        let mut parameters = parameters(common_name, Vec::new(), SystemTime::now() + AUTHORITY_LIFETIME)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let identity = Identity { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok(Authority { identity, issuer: Issuer::new(parameters, key) })
    }

    /// Loads a CA from its certificate and private key.
    #[cfg(feature = "load")]
    pub fn load(identity: Identity) -> Result<Authority, Error> {
        let issuer = Issuer::from_ca_cert_pem(&identity.certificate, KeyPair::from_pem(&identity.key)?)?;
        Ok(Authority { identity, issuer })
    }

    /// Returns the CA's own certificate and private key.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Issues a server and client certificate for `hosts`, which are DNS names or IP addresses.
    pub fn issue_node(&self, common_name: &str, hosts: Vec<String>, expiry: SystemTime) -> Result<Identity, Error> {
        self.issue(parameters(common_name, hosts, expiry)?, vec![ServerAuth, ClientAuth])
    }

    /// Issues a client certificate for `user`. It names no host, so it cannot identify a node.
    pub fn issue_client(&self, user: &str, expiry: SystemTime) -> Result<Identity, Error> {
        self.issue(parameters(user, Vec::new(), expiry)?, vec![ClientAuth])
    }

    fn issue(
        &self,
        mut parameters: CertificateParams,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Identity, Error> {
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = usages;
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(Identity { certificate: parameters.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn parameters(common_name: &str, hosts: Vec<String>, expiry: SystemTime) -> Result<CertificateParams, Error> {
    let date = |time: SystemTime| {
        rcgen::date_time_ymd(1970, 1, 1) + time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    };
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.not_before = date(SystemTime::now().min(expiry)) - BACKDATING;
    parameters.not_after = date(expiry);
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    Ok(parameters)
}
