mod rsa;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures::FutureExt as _;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    Ed25519KeyPair, KeyPair as _,
};
use serde_json::json;
use tempfile::TempDir;

use super::*;

const ISSUER: &str = "https://login.example";
const AUDIENCE: &str = "dwell";

/// One of the issuer's signing keys.
struct Signer {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Signer {
    fn new(id: &'static str) -> Signer {
        Signer { id, pair: key_pair(&ECDSA_P256_SHA256_FIXED_SIGNING) }
    }

    /// Returns the public key as a JWK. `ring` encodes the key as an uncompressed point: a 0x04 byte followed by the x
    /// and y coordinates.
    fn public(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        json!({ "kty": "EC", "crv": "P-256", "alg": "ES256", "kid": self.id, "x": text(x), "y": text(y) })
    }

    fn sign(&self, kid: Option<&str>, claims: &Value) -> String {
        let mut header = json!({ "alg": "ES256" });
        if let Some(kid) = kid {
            header["kid"] = json!(kid);
        }
        self.sign_with(&header, claims)
    }

    fn sign_with(&self, header: &Value, claims: &Value) -> String {
        token(header, claims, |message| sign(&self.pair, message))
    }
}

fn key_pair(algorithm: &'static EcdsaSigningAlgorithm) -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, pair.as_ref(), &random).unwrap()
}

fn sign(pair: &EcdsaKeyPair, message: &[u8]) -> Vec<u8> {
    pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec()
}

fn text(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn token(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let message = format!("{}.{}", text(header.to_string().as_bytes()), text(claims.to_string().as_bytes()));
    let signature = text(&sign(message.as_bytes()));
    format!("{message}.{signature}")
}

fn write(directory: &TempDir, keys: &[Value]) -> PathBuf {
    let file = directory.path().join("jwks.json");
    std::fs::write(&file, json!({ "keys": keys }).to_string()).unwrap();
    file
}

fn open(directory: &TempDir, keys: &[Value]) -> Result<Tokens, KeysError> {
    let keys_file = write(directory, keys);
    Tokens::open(TokenSettings { keys_file, issuer: ISSUER.into(), audience: AUDIENCE.into() })
}

fn seconds_from_now(seconds: i64) -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64 + seconds
}

fn claims() -> Value {
    json!({ "sub": "ada", "iss": ISSUER, "aud": [AUDIENCE, "others"], "exp": seconds_from_now(300) })
}

#[test]
fn a_valid_token_identifies_its_user() {
    let directory = TempDir::new().unwrap();
    let signer = Signer::new("1");
    let tokens = open(&directory, &[signer.public()]).unwrap();
    for kid in [Some("1"), None] {
        let proven = tokens.verify(&signer.sign(kid, &claims())).unwrap();
        assert_eq!(proven.user, "ada");
        let valid_for = proven.expires_at.duration_since(SystemTime::now()).unwrap().as_secs();
        assert!((300..=330).contains(&valid_for), "{valid_for}");
    }
    // Load balancers add extra header fields like these.
    let header = json!({ "alg": "ES256", "kid": "1", "client": "shop", "exp": seconds_from_now(300) });
    assert!(tokens.verify(&signer.sign_with(&header, &claims())).is_ok(), "unknown header fields are ignored");
}

#[test]
fn tokens_with_invalid_claims_are_rejected() {
    let directory = TempDir::new().unwrap();
    let signer = Signer::new("1");
    let tokens = open(&directory, &[signer.public()]).unwrap();
    let with = |claim: &str, value: Value| {
        let mut claims = claims();
        claims[claim] = value;
        claims
    };
    let wrong = [
        with("iss", json!("https://another.example")),
        with("iss", json!([ISSUER, "https://another.example"])),
        with("aud", json!("others")),
        with("exp", json!(seconds_from_now(-31))),
        with("nbf", json!(seconds_from_now(60))),
        with("nbf", json!(seconds_from_now(-60).to_string())),
        with("nbf", Value::Null),
        with("exp", json!(seconds_from_now(300).to_string())),
        json!({ "sub": "ada", "iss": ISSUER, "aud": AUDIENCE }),
        json!({ "sub": "ada", "iss": ISSUER, "exp": seconds_from_now(300) }),
        json!({ "iss": ISSUER, "aud": AUDIENCE, "exp": seconds_from_now(300) }),
    ];
    for claims in wrong {
        assert!(tokens.verify(&signer.sign(Some("1"), &claims)).is_err(), "{claims}");
    }
    assert!(tokens.verify(&signer.sign(Some("1"), &with("exp", json!(seconds_from_now(-5))))).is_ok(), "leeway");
    let fraction = with("exp", json!(seconds_from_now(300) as f64 + 0.5));
    assert!(tokens.verify(&signer.sign(Some("1"), &fraction)).is_ok(), "timestamps may be fractional");
    assert!(matches!(tokens.verify(&signer.sign(Some("2"), &claims())), Err(TokenError::Key)));
    assert!(tokens.verify(&Signer::new("1").sign(Some("1"), &claims())).is_err(), "signed with the wrong key");
    assert!(matches!(tokens.verify(&"x".repeat(TOKEN_BYTES_MAX + 1)), Err(TokenError::Long)));
}

#[test]
fn forged_tokens_are_rejected() {
    let directory = TempDir::new().unwrap();
    let signer = Signer::new("1");
    let tokens = open(&directory, &[signer.public()]).unwrap();
    let unsigned = token(&json!({ "alg": "none", "kid": "1" }), &claims(), |_| Vec::new());
    assert!(tokens.verify(&unsigned).is_err());
    // Try an algorithm confusion attack, which uses the public key as an HMAC secret.
    let secret = hmac::Key::new(hmac::HMAC_SHA256, signer.pair.public_key().as_ref());
    let sign = |message: &[u8]| hmac::sign(&secret, message).as_ref().to_vec();
    assert!(tokens.verify(&token(&json!({ "alg": "HS256", "kid": "1" }), &claims(), sign)).is_err());
    let genuine = signer.sign(Some("1"), &claims());
    let mut parts: Vec<&str> = genuine.split('.').collect();
    let root = json!({ "sub": "root", "iss": ISSUER, "aud": AUDIENCE, "exp": seconds_from_now(300) });
    let root = text(root.to_string().as_bytes());
    parts[1] = &root;
    assert!(tokens.verify(&parts.join(".")).is_err());
}

#[test]
fn keys_are_rotated_by_rewriting_the_file() {
    let directory = TempDir::new().unwrap();
    let old = Signer::new("old");
    let new = Signer::new("new");
    let tokens = open(&directory, &[old.public()]).unwrap();
    assert!(!tokens.reload().unwrap());
    write(&directory, &[old.public(), new.public()]);
    assert!(tokens.reload().unwrap());
    assert!(tokens.verify(&old.sign(Some("old"), &claims())).is_ok());
    assert!(tokens.verify(&new.sign(Some("new"), &claims())).is_ok());
    assert!(matches!(tokens.verify(&new.sign(None, &claims())), Err(TokenError::Key)), "the key is ambiguous");

    write(&directory, &[json!({ "kty": "oct", "kid": "s", "k": "c2VjcmV0" })]);
    let error = tokens.reload().unwrap_err().to_string();
    assert!(error.ends_with("key s: expected a public key, found a shared secret"), "{error}");
    assert!(tokens.verify(&new.sign(Some("new"), &claims())).is_ok(), "the old keys stay in use");
    write(&directory, &[new.public()]);
    assert!(tokens.reload().unwrap());
    assert!(tokens.verify(&old.sign(Some("old"), &claims())).is_err());
    assert!(open(&directory, &[]).is_err());
}

#[test]
fn a_token_is_revoked_only_when_its_key_is_removed() {
    let directory = TempDir::new().unwrap();
    let own = Signer::new("own");
    let other = Signer::new("other");
    let namesake = Signer::new("own");
    let tokens = open(&directory, &[own.public(), other.public()]).unwrap();
    let mut removed = Box::pin(tokens.verify(&own.sign(Some("own"), &claims())).unwrap().key.removed());
    for (keys, is_taken_out) in [([own.public()], false), ([namesake.public()], true)] {
        write(&directory, &keys);
        assert!(tokens.reload().unwrap());
        assert_eq!((&mut removed).now_or_never().is_some(), is_taken_out);
    }
}

#[test]
fn unrelated_keys_are_ignored_and_secret_keys_rejected() {
    let directory = TempDir::new().unwrap();
    let signer = Signer::new("1");
    let with = |field: &str, value: &str| {
        let mut key = signer.public();
        key["kid"] = json!("other");
        key[field] = json!(value);
        key
    };
    let others = [
        with("use", "enc"),
        with("alg", "ECDH-ES"),
        with("crv", "P-521"),
        with("crv", "secp256k1"),
        with("kty", "AKP"),
    ];
    for other in others {
        let tokens = open(&directory, &[other.clone(), signer.public()]).unwrap();
        assert!(tokens.verify(&signer.sign(Some("1"), &claims())).is_ok(), "{other}");
        assert!(tokens.verify(&signer.sign(None, &claims())).is_ok(), "{other} should be ignored");
        assert!(matches!(tokens.verify(&signer.sign(Some("other"), &claims())), Err(TokenError::Key)), "{other}");
        assert!(open(&directory, std::slice::from_ref(&other)).is_err(), "{other}");
    }
    assert!(open(&directory, &[with("use", "sig"), signer.public()]).is_ok());
    let private = open(&directory, &[signer.public(), with("d", "c2VjcmV0")]).err().unwrap().to_string();
    assert!(private.ends_with("key other: expected a public key, found a private key"), "{private}");
    assert!(open(&directory, &[with("x", "!"), signer.public()]).is_err(), "corrupt");
}

#[test]
fn critical_token_extensions_are_rejected() {
    let directory = TempDir::new().unwrap();
    let signer = Signer::new("1");
    let tokens = open(&directory, &[signer.public()]).unwrap();
    let signed = |header: Value| signer.sign_with(&header, &claims());
    assert!(tokens.verify(&signed(json!({ "alg": "ES256", "kid": "1" }))).is_ok());
    let critical = signed(json!({ "alg": "ES256", "kid": "1", "crit": ["exp"] }));
    assert!(matches!(tokens.verify(&critical), Err(TokenError::Critical)));
}

#[test]
fn every_supported_algorithm_verifies_signatures() {
    let directory = TempDir::new().unwrap();
    let p256 = key_pair(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let p384 = key_pair(&ECDSA_P384_SHA384_FIXED_SIGNING);
    let ed25519 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    let ed25519 = Ed25519KeyPair::from_pkcs8(ed25519.as_ref()).unwrap();
    let point = |kid: &str, curve: &str, pair: &EcdsaKeyPair| {
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        json!({ "kty": "EC", "crv": curve, "kid": kid, "x": text(x), "y": text(y) })
    };
    let keys = [
        json!({ "kty": "RSA", "kid": "rsa", "n": rsa::MODULUS, "e": "AQAB" }),
        point("p256", "P-256", &p256),
        point("p384", "P-384", &p384),
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": "ed25519", "x": text(ed25519.public_key().as_ref()) }),
    ];
    let tokens = open(&directory, &keys).unwrap();
    let header = |algorithm: &str, kid: &str| json!({ "alg": algorithm, "kid": kid });
    let others = [
        ("ES256", token(&header("ES256", "p256"), &claims(), |message| sign(&p256, message))),
        ("ES384", token(&header("ES384", "p384"), &claims(), |message| sign(&p384, message))),
        ("EdDSA", token(&header("EdDSA", "ed25519"), &claims(), |message| ed25519.sign(message).as_ref().to_vec())),
    ];
    for (algorithm, token) in rsa::tokens().chain(others) {
        let proven = tokens.verify(&token).unwrap_or_else(|error| panic!("{algorithm}: {error}"));
        assert_eq!(proven.user, "ada");
        let (rest, signature) = token.rsplit_once('.').unwrap();
        let mut altered = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        altered[10] ^= 1;
        assert!(tokens.verify(&format!("{rest}.{}", text(&altered))).is_err(), "{algorithm}");
    }

    let mut narrow = keys[0].clone();
    narrow["alg"] = json!("PS256");
    let tokens = open(&directory, &[narrow]).unwrap();
    for (algorithm, token) in rsa::tokens() {
        match tokens.verify(&token) {
            Ok(_) => assert_eq!(algorithm, "PS256"),
            Err(error) => assert!(algorithm != "PS256" && matches!(error, TokenError::Key), "{algorithm}: {error}"),
        }
    }
}
