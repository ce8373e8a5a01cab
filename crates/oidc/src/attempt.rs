//! The one-time values of a login.

use dwell_server::SignOnError;
use openidconnect::url::form_urlencoded;
use openidconnect::{AuthorizationCode, CsrfToken, Nonce, PkceCodeVerifier};
use sha2::{Digest as _, Sha256};

/// The values that bind the provider's response to the browser that started the login.
///
/// All are hashes of that browser's secret. No node has to store them, and someone who has seen the URLs of a login
/// cannot finish it, even if the provider ignores PKCE.
pub struct Attempt {
    pub state: CsrfToken,
    pub nonce: Nonce,
    pub verifier: PkceCodeVerifier,
}

impl Attempt {
    pub fn new(secret: &str) -> Attempt {
        let derive = |purpose: &str| hex::encode(Sha256::digest(format!("{purpose}:{secret}")));
        Attempt {
            state: CsrfToken::new(derive("state")),
            nonce: Nonce::new(derive("nonce")),
            verifier: PkceCodeVerifier::new(derive("verifier")),
        }
    }

    /// Returns the code in the query string of a callback, if the callback answers this attempt.
    pub fn code(&self, query: &str, issuer: &str) -> Result<AuthorizationCode, SignOnError> {
        let get = |name: &str| form_urlencoded::parse(query.as_bytes()).find(|it| it.0 == name).map(|it| it.1);
        let reason = if get("state").as_deref() != Some(self.state.secret().as_str()) {
            "the response belongs to another login; log in again".to_owned()
        } else if get("iss").is_some_and(|named| named != issuer) {
            "the response comes from another identity provider".to_owned()
        } else if let Some(error) = get("error_description").or_else(|| get("error")) {
            format!("the identity provider refused the login: {:.200}", error.replace(char::is_control, " "))
        } else if let Some(code) = get("code") {
            return Ok(AuthorizationCode::new(code.into_owned()));
        } else {
            "the response has no authorization code".to_owned()
        };
        Err(SignOnError::Refused(reason))
    }
}
