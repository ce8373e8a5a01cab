//! Credentials for clusters that require authentication.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_client::{Client, Error};
use rcgen::{PublicKeyData as _, SigningKey as _};
use serde_json::json;

use crate::environment::{READY_TIMEOUT, now_ms};

/// Waits until the client can authenticate. The initial user is created only after a leader is elected.
pub async fn known(client: &Client) {
    let wait = async {
        while let Err(error) = client.list_queues("").await {
            assert!(matches!(error, Error::Unauthenticated(_)), "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(READY_TIMEOUT, wait).await.unwrap();
}

/// A JWT issuer that signs tokens and provides its public key as a JWKS.
pub struct Issuer(rcgen::KeyPair);

impl Issuer {
    /// The `iss` claim of issued tokens.
    pub const NAME: &str = "https://login.example";
    /// The `aud` claim of issued tokens.
    pub const AUDIENCE: &str = "dwell";

    /// Creates an issuer with a new key pair.
    pub fn generate() -> Issuer {
        Issuer(rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap())
    }

    /// Returns the public key as a JWKS document.
    pub fn jwks(&self) -> String {
        let key = BASE64_URL_SAFE_NO_PAD.encode(self.0.der_bytes());
        json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": key }] }).to_string()
    }

    /// Returns a token for `user` that expires in `expires_in_s` seconds.
    pub fn token(&self, user: &str, expires_in_s: i64) -> String {
        let expires_at = now_ms() as i64 / 1000 + expires_in_s;
        let claims = json!({ "sub": user, "iss": Issuer::NAME, "aud": Issuer::AUDIENCE, "exp": expires_at });
        let part = |value: serde_json::Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
        let message = format!("{}.{}", part(json!({ "alg": "EdDSA", "kid": "1" })), part(claims));
        let signature = self.0.sign(message.as_bytes()).unwrap();
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}
