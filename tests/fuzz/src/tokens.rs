//! Fuzzes bearer token verification. A token may be accepted only if it is currently valid, is signed by the issuer,
//! and has the expected audience.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_server::fuzz::{TokenSettings, Tokens};
use rcgen::{KeyPair, SigningKey as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::target::Target;

const ISSUER: &str = "https://login.example";
const AUDIENCE: &str = "dwell";
/// The allowance for clock skew and for the time that verification takes.
const LEEWAY_SECONDS: f64 = 90.0;

/// The published example key from RFC 8037 (appendix A). It is not a secret.
const PUBLIC_KEY: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
const PRIVATE_KEY: &str = "nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A";
/// The PKCS #8 prefix of the private key (RFC 8410, section 7).
const PRIVATE_KEY_FRAME: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

static KEY: LazyLock<KeyPair> = LazyLock::new(|| {
    let key = BASE64_URL_SAFE_NO_PAD.decode(PRIVATE_KEY).unwrap();
    KeyPair::try_from([&PRIVATE_KEY_FRAME[..], &key].concat()).unwrap()
});

static TOKENS: LazyLock<Tokens> = LazyLock::new(|| {
    // The second key is from RFC 7515 (appendix A.3). A token signed with the first key must never pass verification
    // with the second key.
    let keys = json!({ "keys": [
        { "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": PUBLIC_KEY },
        { "kty": "EC", "crv": "P-256", "kid": "2",
          "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0" },
    ] });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, keys.to_string()).unwrap();
    let keys_file = file.path().to_owned();
    Tokens::open(TokenSettings { keys_file, issuer: ISSUER.to_owned(), audience: AUDIENCE.to_owned() }).unwrap()
});

/// Returns the fuzz target for bearer tokens. If the input contains a newline, it is split into a JWT header and
/// claims, which are then signed. Otherwise, the input is used directly as the token.
pub fn target() -> Target {
    let claims = json!({ "iss": ISSUER, "aud": [AUDIENCE], "sub": "ada", "exp": 4_000_000_000_u64, "nbf": 1.5 });
    let parts = format!("{}\n{claims}", json!({ "alg": "EdDSA", "kid": "1", "typ": "JWT" }));
    let (header, rest) = parts.split_once('\n').unwrap();
    let token = signed(header.as_bytes(), rest.as_bytes());
    assert_eq!(TOKENS.verify(&token).unwrap().user, "ada");
    Target { samples: vec![parts.into(), token.into()], protobuf_offset: None, read }
}

fn read(input: &[u8]) {
    let token = match input.iter().position(|byte| *byte == b'\n') {
        Some(end) => signed(&input[..end], &input[end + 1..]),
        None => String::from_utf8_lossy(input).into_owned(),
    };
    let Ok(proven) = TOKENS.verify(&token) else { return };
    let (message, signature) = token.rsplit_once('.').unwrap();
    assert_eq!(signature, signature_of(message), "accepted a token that the issuer did not sign");
    let (header, claims) = message.split_once('.').unwrap();
    let header: Header = decoded(header);
    let claims: Claims = decoded(claims);
    let Header { alg, kid, crit } = &header;
    assert!(alg == "EdDSA" && (kid.is_null() || kid == "1") && crit.is_null(), "{header:?}");
    let Claims { iss, aud, sub, exp, nbf } = &claims;
    let is_for_us = aud == AUDIENCE || aud.as_array().is_some_and(|all| all.contains(&AUDIENCE.into()));
    assert!(iss == ISSUER && is_for_us && sub == proven.user.as_str(), "{claims:?}");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    assert!(exp.as_f64().unwrap() > now - LEEWAY_SECONDS, "{claims:?}");
    assert!(nbf.is_null() || nbf.as_f64().unwrap() < now + LEEWAY_SECONDS, "{claims:?}");
}

/// The relevant header fields, as raw JSON values.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Header {
    alg: Value,
    kid: Value,
    crit: Value,
}

/// The relevant claims, as raw JSON values. Other claims are skipped because they may contain JSON that a [`Value`]
/// cannot represent, such as a very large number.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Claims {
    iss: Value,
    aud: Value,
    sub: Value,
    exp: Value,
    nbf: Value,
}

fn signed(header: &[u8], claims: &[u8]) -> String {
    let message = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{message}.{}", signature_of(&message))
}

fn signature_of(message: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(KEY.sign(message.as_bytes()).unwrap())
}

fn decoded<T: DeserializeOwned>(part: &str) -> T {
    let part = BASE64_URL_SAFE_NO_PAD.decode(part).unwrap();
    // Convert lossily, because fields that the server ignores may contain invalid UTF-8.
    serde_json::from_str(&String::from_utf8_lossy(&part)).unwrap()
}
