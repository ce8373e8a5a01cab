//! Generation of passwords and certificates.
//!
//! The certificates do not expire in practice, because nothing renews them. They have the key usages and key
//! identifiers that strict verifiers require, such as Python 3.13 and `openssl verify -x509_strict`.

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};

/// Generates a password with 128 bits of entropy.
pub fn generate_password() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// A certificate and its private key, in PEM format. It does not implement `Debug`, to keep the key out of logs.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// A certificate authority (CA).
pub struct Authority(pub Identity);

impl Authority {
    /// Generates a self-signed CA.
    pub fn generate(common_name: &str) -> Result<Authority, Error> {
        let mut parameters = named(common_name, Vec::new())?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok(Authority(Identity { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() }))
    }

    /// Issues a server and client certificate for `hosts`, which are DNS names or IP addresses.
    pub fn issue_node(&self, common_name: &str, hosts: Vec<String>) -> Result<Identity, Error> {
        self.issue(named(common_name, hosts)?, vec![ServerAuth, ClientAuth])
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
        let issuer = Issuer::from_ca_cert_pem(&self.0.certificate, KeyPair::from_pem(&self.0.key)?)?;
        let key = KeyPair::generate()?;
        Ok(Identity { certificate: parameters.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn named(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    Ok(parameters)
}
