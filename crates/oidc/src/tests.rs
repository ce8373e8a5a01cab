//! Tests responses that a correct provider never sends. The console's tests use a real provider.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use dwell_server::{Config, ExternalAccount, IdentityProvider as _, SignOnError};
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::attempt::Attempt;
use crate::http_client::RESPONSE_BYTES_MAX;
use crate::provider::Provider;

const SECRET: &str = "browser-secret";
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A client, and a provider that answers each path with a given document.
struct Fixture {
    client: Provider,
    issuer: String,
    documents: Arc<Mutex<Value>>,
}

impl Fixture {
    async fn start() -> Fixture {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let documents = Arc::new(Mutex::new(json!({
            DISCOVERY: {
                "issuer": issuer,
                "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"),
                "userinfo_endpoint": format!("{issuer}/userinfo"),
                "jwks_uri": format!("{issuer}/keys"),
                "response_types_supported": ["code"],
                "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": ["EdDSA", "HS256", "none"],
            },
            "/keys": key_set(1),
        })));
        let served = documents.clone();
        let routes = Router::new().fallback(move |uri: Uri| {
            std::future::ready(([("content-type", "application/json")], served.lock()[uri.path()].to_string()))
        });
        tokio::spawn(axum::serve(listener, routes).into_future());
        let config = Config {
            oidc_issuer: Some(issuer.clone()),
            oidc_client_id: "dwell".into(),
            oidc_redirect_url: Some("https://dwell.example/login/callback".into()),
            ..Config::default()
        };
        Fixture { client: Provider::new(&config).unwrap().unwrap(), issuer, documents }
    }

    /// Returns the header and payload of an ID token that is valid except for `changes`.
    fn unsigned(&self, algorithm: &str, changes: &Value) -> String {
        let mut claims = json!({
            "iss": self.issuer, "aud": "dwell", "sub": "1", "iat": 0, "exp": u32::MAX,
            "nonce": Attempt::new(SECRET).nonce.secret(), "email": "ada@example.com", "groups": ["staff"],
        });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        [json!({"alg": algorithm}), claims].map(|part| BASE64.encode(part.to_string())).join(".")
    }

    async fn log_in(&self, seed: u8, changes: &Value) -> Result<ExternalAccount, SignOnError> {
        let token = self.unsigned("EdDSA", changes);
        self.present(format!("{token}.{}", BASE64.encode(key(seed).sign(token.as_bytes())))).await
    }

    async fn present(&self, token: String) -> Result<ExternalAccount, SignOnError> {
        self.documents.lock()["/token"] = json!({"access_token": "a", "token_type": "Bearer", "id_token": token});
        self.client.verify(SECRET, &callback(SECRET)).await
    }
}

fn callback(secret: &str) -> String {
    format!("code=1&state={}", Attempt::new(secret).state.secret())
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn key_set(seed: u8) -> Value {
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key(seed).public_key())}]})
}

fn is_refused(outcome: Result<ExternalAccount, SignOnError>) -> bool {
    matches!(outcome, Err(SignOnError::Refused(_)))
}

#[tokio::test]
async fn an_id_token_must_be_current_and_meant_for_this_login() {
    let fixture = Fixture::start().await;
    let account = fixture.log_in(1, &json!({"aud": ["dwell", "other"], "azp": "dwell"})).await.unwrap();
    assert_eq!([account.subject, account.name, account.groups.concat()], ["1", "ada@example.com", "staff"]);
    for change in [
        json!({"iss": "https://other.example"}),
        json!({"aud": "other"}),
        json!({"aud": ["dwell", "other"]}),
        json!({"azp": "other"}),
        json!({"exp": 1}),
        json!({"nonce": "other"}),
        json!({"nonce": null}),
        json!({"email_verified": false}),
    ] {
        assert!(is_refused(fixture.log_in(1, &change).await), "{change}");
    }
}

#[tokio::test]
async fn only_a_currently_published_key_can_sign() {
    let fixture = Fixture::start().await;
    let valid = json!({});
    fixture.log_in(1, &valid).await.unwrap();
    assert!(is_refused(fixture.log_in(2, &valid).await));
    fixture.documents.lock()["/keys"] = key_set(2);
    assert!(is_refused(fixture.log_in(1, &valid).await));
    fixture.log_in(2, &valid).await.unwrap();
    assert!(is_refused(fixture.present(fixture.unsigned("none", &valid) + ".").await));
}

#[tokio::test]
async fn a_callback_counts_only_for_the_browser_that_started_the_login() {
    let fixture = Fixture::start().await;
    let url = fixture.client.authorization_url(SECRET).await.unwrap();
    assert!(url.contains("code_challenge_method=S256"), "{url}");
    assert!(!url.contains(SECRET) && !url.contains(Attempt::new(SECRET).verifier.secret()), "{url}");
    fixture.log_in(1, &json!({})).await.unwrap();
    for query in [callback("thief"), "code=1".into(), callback(SECRET) + "&iss=other", callback(SECRET) + "&error=no"] {
        assert!(is_refused(fixture.client.verify(SECRET, &query).await), "{query}");
    }
    assert!(is_refused(fixture.client.verify("thief", &callback("thief")).await), "this provider ignores PKCE");
}

#[tokio::test]
async fn missing_claims_come_from_the_user_info_of_the_same_subject() {
    let fixture = Fixture::start().await;
    let without_groups = json!({"groups": null});
    fixture.documents.lock()["/userinfo"] = json!({"sub": "1", "groups": ["ops"]});
    assert_eq!(fixture.log_in(1, &without_groups).await.unwrap().groups, ["ops"]);
    fixture.documents.lock()["/userinfo"]["sub"] = json!("2");
    assert!(fixture.log_in(1, &without_groups).await.is_err());
}

#[tokio::test]
async fn foreign_insecure_and_oversized_metadata_is_rejected() {
    for (field, value) in [
        ("issuer", "https://other.example"),
        ("authorization_endpoint", "javascript:alert(1)"),
        ("authorization_endpoint", "http://login.example"),
        ("padding", &"x".repeat(RESPONSE_BYTES_MAX)),
    ] {
        let fixture = Fixture::start().await;
        fixture.documents.lock()[DISCOVERY][field] = json!(value);
        assert!(matches!(fixture.client.authorization_url(SECRET).await, Err(SignOnError::Unavailable(_))), "{field}");
    }
}
