//! The secret of a console session, and the interface to the cluster's sessions.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_transport::Remote;
use http::HeaderValue;
use sha2::{Digest as _, Sha256};
use tonic::Status;

/// The value of a session's cookie, which only the browser stores. It has no `Debug`, so that it cannot be logged.
#[derive(Clone)]
pub struct SessionSecret(pub(crate) String);

impl SessionSecret {
    /// Returns a new secret with 256 random bits.
    pub fn generate() -> SessionSecret {
        SessionSecret(BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
    }

    /// Returns the session's ID, which reveals neither the secret nor the CSRF token.
    pub fn id(&self) -> String {
        self.derive("id:")
    }

    /// Returns the token that requests must send in a header if they change anything.
    pub(crate) fn csrf_token(&self) -> String {
        self.derive("csrf:")
    }

    pub(crate) fn has_csrf_token(&self, token: &[u8]) -> bool {
        // The time taken to compare digests reveals nothing about the token.
        Sha256::digest(token) == Sha256::digest(self.csrf_token())
    }

    fn derive(&self, purpose: &str) -> String {
        let digest = Sha256::new().chain_update(purpose).chain_update(&self.0).finalize();
        hex::encode(&digest[..16])
    }
}

/// The evidence of a user's identity at a login.
pub enum Proof {
    /// A password or token, as the value of an `Authorization` header.
    Credentials(HeaderValue),
    /// An identity provider's confirmation, which the caller has verified.
    SingleSignOn {
        /// The name of an existing user.
        user: String,
    },
}

/// The cluster's console sessions.
#[tonic::async_trait]
pub trait SessionStore: Send + Sync {
    /// Returns the ID of the cluster in which the sessions are valid.
    fn cluster_id(&self) -> u64;

    /// Opens a session.
    ///
    /// # Errors
    /// Fails with `UNAUTHENTICATED` if the proof is invalid.
    async fn open(&self, client: &Remote, proof: Proof) -> Result<SessionSecret, Status>;

    /// Returns whether a session is open.
    async fn is_open(&self, id: &str) -> bool;

    /// Records activity in an open session, which restarts its idle timeout.
    fn touch(&self, id: &str);

    /// Records that a request had a session's cookie, but not its CSRF token.
    fn audit_csrf_refusal(&self, client: &Remote, id: &str);

    /// Ends a session, if it exists.
    ///
    /// # Errors
    /// Fails with `UNAVAILABLE` if the session may still be open on other nodes.
    async fn end(&self, client: &Remote, id: &str) -> Result<(), Status>;
}
