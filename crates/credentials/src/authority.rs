//! A certificate authority and the certificates that it issues.
//!
//! By default, the certificates do not expire in practice, because nothing renews them. They have the key usages and
//! key identifiers that strict verifiers require, such as Python 3.13 and `openssl verify -x509_strict`.

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};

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
    /// Generates a self-signed CA.
    pub fn generate(common_name: &str) -> Result<Authority, Error> {
        let mut parameters = named(common_name, Vec::new())?;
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
    pub fn issue_node(&self, common_name: &str, hosts: Vec<String>) -> Result<Identity, Error> {
        self.issue(named(common_name, hosts)?, vec![ServerAuth, ClientAuth])
    }

    /// Issues a certificate like [`Authority::issue_node`] that expires on the last day of `last_year`.
    pub fn issue_node_until(&self, common_name: &str, hosts: Vec<String>, last_year: i32) -> Result<Identity, Error> {
        let mut parameters = named(common_name, hosts)?;
        parameters.not_after = rcgen::date_time_ymd(last_year, 12, 31);
        self.issue(parameters, vec![ServerAuth, ClientAuth])
    }

    /// Issues a client certificate for `user`. It names no host, so it cannot identify a node.
    pub fn issue_client(&self, user: &str) -> Result<Identity, Error> {
        self.issue(named(user, Vec::new())?, vec![ClientAuth])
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

fn named(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    Ok(parameters)
}
