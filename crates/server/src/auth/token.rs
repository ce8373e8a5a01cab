//! Token authentication: verifies JWTs (RFC 7519) against the issuer's key set (JWKS, RFC 7517). The JWKS file is
//! reloaded at runtime, so that the issuer can rotate its keys.
//!
//! A token only identifies a user. Permissions are stored in the replicated state, where they can be inspected and
//! revoked immediately.

mod signatures;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::config::Config;

/// The maximum size of a token. It must fit within the HTTP/2 server's 16 KiB limit on total header size.
const TOKEN_BYTES_MAX: usize = 8 * 1024;
/// The allowed clock skew between the issuer and this node, in seconds.
const LEEWAY_SECONDS: u64 = 30;

/// The settings that determine which tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSettings {
    /// The JWKS file with the issuer's public keys.
    pub keys_file: PathBuf,
    /// The required value of the `iss` claim.
    pub issuer: String,
    /// The value that the `aud` claim must equal or contain.
    pub audience: String,
}

impl TokenSettings {
    /// Reads the settings from `config`. Returns `None` if token authentication is disabled.
    pub fn new(config: &Config) -> Option<TokenSettings> {
        let keys_file = config.jwks_file.clone()?;
        Some(TokenSettings { keys_file, issuer: config.jwt_issuer.clone(), audience: config.jwt_audience.clone() })
    }
}

/// An error from loading the JWKS file.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The file is missing or unreadable.
    #[error("{}: {source}", file.display())]
    Read {
        /// The path of the JWKS file.
        file: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file does not contain a usable key set.
    #[error("{}: {problem}", file.display())]
    Content {
        /// The path of the JWKS file.
        file: PathBuf,
        /// A description of the problem.
        problem: String,
    },
}

/// The reason why a token is rejected.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token exceeds the size limit.
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    Long,
    /// The token matches none of the keys in the key set, or more than one.
    #[error("the token's `kid` does not match any of the issuer's keys")]
    Key,
    /// The token requires an unsupported extension.
    #[error("the token's `crit` header requires an unsupported extension")]
    Critical,
    /// The token is expired or malformed, or has the wrong issuer, audience or signature.
    #[error("the token is not valid: {0}")]
    Invalid(#[from] jsonwebtoken::errors::Error),
}

/// The claims of a valid token.
#[derive(Debug)]
pub struct VerifiedToken {
    /// The user name, from the `sub` claim.
    pub user: String,
    /// The time at which the token expires.
    pub expires_at: SystemTime,
    /// The key that the token was verified with. Removing this key from the key set revokes the token.
    pub key: KeyInUse,
}

/// The key that a token was verified with.
#[derive(Debug, Clone)]
pub struct KeyInUse {
    jwk: Arc<Value>,
    keys: watch::Receiver<Arc<Keys>>,
}

impl KeyInUse {
    /// Returns a digest that identifies the key on every node.
    pub fn digest(&self) -> Vec<u8> {
        digest_of(&self.jwk)
    }

    /// Returns whether the signing key has been removed from the JWKS.
    pub fn is_removed(&self) -> bool {
        self.keys.borrow().keys.iter().all(|key| key.jwk != self.jwk)
    }

    /// Waits until the key is removed from the set.
    pub async fn removed(mut self) {
        if self.keys.wait_for(|keys| keys.keys.iter().all(|key| key.jwk != self.jwk)).await.is_err() {
            std::future::pending().await
        }
    }
}

/// The token verifier.
pub struct Tokens {
    settings: TokenSettings,
    current: watch::Sender<Arc<Keys>>,
}

#[derive(Debug)]
struct Keys {
    /// The raw contents of the file, used to detect changes.
    content: Vec<u8>,
    keys: Vec<Key>,
    /// The IDs of the keys that were skipped because their key type or intended use is not supported.
    ignored: Vec<String>,
}

#[derive(Debug)]
struct Key {
    /// The key as it appears in the JWKS file.
    jwk: Arc<Value>,
    id: Option<String>,
    key: DecodingKey,
    /// The algorithms allowed for this key. A token that specifies any other algorithm is rejected, to prevent
    /// algorithm confusion attacks.
    algorithms: Vec<Algorithm>,
}

/// The claims read from a token. The timestamps, which may include fractional seconds, are checked by `Validation`.
#[derive(Deserialize)]
struct Claims {
    sub: String,
    /// The `iss` claim. It is declared here to require a single string, because `Validation` would also accept a list
    /// that contains the issuer.
    #[serde(rename = "iss")]
    _issuer: String,
    exp: f64,
}

#[derive(Deserialize)]
struct Set {
    keys: Vec<Value>,
}

impl Tokens {
    /// Loads the keys from the JWKS file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error includes its path.
    pub fn open(settings: TokenSettings) -> Result<Tokens, KeysError> {
        signatures::install_ring_provider();
        let keys = Keys::parse(&settings.keys_file, read(&settings.keys_file)?)?;
        keys.log_ignored();
        Ok(Tokens { settings, current: watch::Sender::new(Arc::new(keys)) })
    }

    /// Reloads the JWKS file and returns whether it has changed. On error, the previous keys remain in use.
    pub fn reload(&self) -> Result<bool, KeysError> {
        let content = read(&self.settings.keys_file)?;
        if content == self.current.borrow().content {
            return Ok(false);
        }
        let keys = Keys::parse(&self.settings.keys_file, content)?;
        keys.log_ignored();
        self.current.send_replace(Arc::new(keys));
        Ok(true)
    }

    /// Returns the digests of the current keys.
    pub fn digests(&self) -> Vec<Vec<u8>> {
        self.current.borrow().keys.iter().map(|key| digest_of(&key.jwk)).collect()
    }

    /// Returns the key with this digest, unless it has been removed.
    pub fn key(&self, digest: &[u8]) -> Option<KeyInUse> {
        let jwk = self.current.borrow().keys.iter().find(|key| digest_of(&key.jwk) == digest)?.jwk.clone();
        Some(KeyInUse { jwk, keys: self.current.subscribe() })
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
    pub fn verify(&self, token: &str) -> Result<VerifiedToken, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Long);
        }
        let header = decode_header(token)?;
        // RFC 7515 (section 4.1.11) requires rejecting a token that lists an unsupported critical extension. Dwell does
        // not support any extensions.
        if header.crit.is_some() {
            return Err(TokenError::Critical);
        }
        let keys = self.current.borrow().clone();
        let key = keys.find(header.kid.as_deref(), header.alg).ok_or(TokenError::Key)?;
        let mut validation = Validation::new(header.alg);
        validation.algorithms.clone_from(&key.algorithms);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        validation.validate_nbf = true;
        validation.leeway = LEEWAY_SECONDS;
        let claims = decode::<Claims>(token, &key.key, &validation)?.claims;
        let expires_at =
            UNIX_EPOCH + Duration::from_secs_f64(claims.exp.clamp(0.0, u32::MAX.into()) + LEEWAY_SECONDS as f64);
        // Recheck the expiry with sub-second precision, because `jsonwebtoken` compares only whole seconds. Without
        // this check, a token whose expiry had just aborted an RPC could still be accepted for the retry.
        if expires_at <= SystemTime::now() {
            return Err(TokenError::Invalid(ErrorKind::ExpiredSignature.into()));
        }
        let key = KeyInUse { jwk: key.jwk.clone(), keys: self.current.subscribe() };
        Ok(VerifiedToken { user: claims.sub, expires_at, key })
    }
}

impl Keys {
    fn parse(file: &Path, content: Vec<u8>) -> Result<Keys, KeysError> {
        let wrong = |problem: String| KeysError::Content { file: file.to_owned(), problem };
        let set: Set = serde_json::from_slice(&content).map_err(|error| wrong(format!("invalid JWKS: {error}")))?;
        let mut keys = Vec::new();
        let mut ignored = Vec::new();
        for jwk in &set.keys {
            match Key::parse(jwk).map_err(|problem| wrong(format!("key {}: {problem}", name_of(jwk))))? {
                Some(key) => keys.push(key),
                None => ignored.push(name_of(jwk).to_owned()),
            }
        }
        if keys.is_empty() {
            return Err(wrong("the file contains no key that can verify tokens".to_owned()));
        }
        Ok(Keys { content, keys, ignored })
    }

    /// Logs the keys that were skipped as unsupported. An issuer may publish such keys for other services.
    fn log_ignored(&self) {
        if !self.ignored.is_empty() {
            let keys = self.ignored.join(", ");
            tracing::warn!(keys, "ignoring JWKS keys with an unsupported type or use");
        }
    }

    /// Returns the key with the given ID and algorithm. If `id` is `None`, the lookup succeeds only if exactly one key
    /// supports the algorithm.
    fn find(&self, id: Option<&str>, algorithm: Algorithm) -> Option<&Key> {
        let mut fitting = self.keys.iter().filter(|key| key.algorithms.contains(&algorithm));
        match id {
            Some(id) => fitting.find(|key| key.id.as_deref() == Some(id)),
            None => fitting.next().filter(|_| fitting.next().is_none()),
        }
    }
}

impl Key {
    /// Parses a JWK. Returns `None` if the key's type or `use` is unsupported, because such keys should be ignored (RFC
    /// 7517, section 5).
    fn parse(jwk: &Value) -> Result<Option<Key>, String> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let fitting = match (text("kty"), text("crv")) {
            // A symmetric key would allow every verifier to forge tokens.
            (Some("oct"), _) => return Err("expected a public key, found a shared secret".to_owned()),
            _ if jwk.get("d").is_some() => return Err("expected a public key, found a private key".to_owned()),
            (Some("RSA"), _) => {
                use Algorithm::{PS256, PS384, PS512, RS256, RS384, RS512};
                vec![RS256, RS384, RS512, PS256, PS384, PS512]
            }
            (Some("EC"), Some("P-256")) => vec![Algorithm::ES256],
            (Some("EC"), Some("P-384")) => vec![Algorithm::ES384],
            (Some("OKP"), Some("Ed25519")) => vec![Algorithm::EdDSA],
            _ => return Ok(None),
        };
        let is_own = |algorithm: &Algorithm| {
            text("alg").is_none_or(|own| own.parse::<Algorithm>().is_ok_and(|own| own == *algorithm))
        };
        let algorithms: Vec<Algorithm> = fitting.into_iter().filter(is_own).collect();
        if algorithms.is_empty() || text("use").is_some_and(|its_use| its_use != "sig") {
            return Ok(None);
        }
        let parsed = Jwk::deserialize(jwk).map_err(|error| error.to_string())?;
        let key = DecodingKey::from_jwk(&parsed).map_err(|error| error.to_string())?;
        Ok(Some(Key { jwk: Arc::new(jwk.clone()), id: parsed.common.key_id, key, algorithms }))
    }
}

/// Hashes the members that define a public key (RFC 7638), so that the file's formatting does not matter.
fn digest_of(jwk: &Value) -> Vec<u8> {
    Sha256::digest(["kty", "crv", "n", "e", "x", "y"].map(|name| jwk[name].to_string()).join(",")).to_vec()
}

/// Returns the key's ID for use in errors and logs.
fn name_of(jwk: &Value) -> &str {
    jwk.get("kid").and_then(Value::as_str).unwrap_or("without `kid`")
}

fn read(file: &Path) -> Result<Vec<u8>, KeysError> {
    std::fs::read(file).map_err(|source| KeysError::Read { file: file.to_owned(), source })
}

#[cfg(test)]
mod tests;
