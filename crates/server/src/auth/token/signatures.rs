//! Verifies token signatures with `ring`, which rustls already depends on. The built-in backends of `jsonwebtoken`
//! would add a second cryptography library.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// A crypto provider that supports only signature verification, because nodes never sign tokens.
static RING_PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::Provider("signing is not supported".to_owned()).into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verification::new(*algorithm, key)?)),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs `ring` as the process-wide crypto provider for `jsonwebtoken`. Call this before verifying a token. It is
/// safe to call more than once.
pub fn install_ring_provider() {
    // Ignore the result. The call fails only if a provider is already installed, and this is the only place that
    // installs one.
    let _ = RING_PROVIDER.install_default();
}

struct Verification {
    algorithm: Algorithm,
    method: Method,
    key: DecodingKey,
}

enum Method {
    /// An RSA signature. The key consists of a modulus and an exponent.
    Rsa(&'static RsaParameters),
    /// An elliptic curve signature. The key is a point on the curve.
    Curve(&'static dyn VerificationAlgorithm),
}

impl Verification {
    /// Creates a verifier for an algorithm and key.
    ///
    /// # Errors
    /// Fails if the algorithm uses a shared secret, or if the key belongs to a different algorithm family.
    fn new(algorithm: Algorithm, key: &DecodingKey) -> Result<Verification> {
        let method = match algorithm {
            Algorithm::RS256 => Method::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => Method::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => Method::Rsa(&RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => Method::Rsa(&RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => Method::Rsa(&RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => Method::Rsa(&RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => Method::Curve(&ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => Method::Curve(&ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => Method::Curve(&ED25519),
            // Reject shared-secret algorithms. This also rejects any algorithm that the library adds in the future.
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        if key.family() != algorithm.family() {
            return Err(ErrorKind::InvalidKeyFormat.into());
        }
        Ok(Verification { algorithm, method, key: key.clone() })
    }
}

impl Verifier<Vec<u8>> for Verification {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        let verified = match (&self.method, self.key.kind()) {
            (Method::Rsa(parameters), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            (Method::Curve(algorithm), DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(*algorithm, point).verify(message, signature)
            }
            _ => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}

impl JwtVerifier for Verification {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
