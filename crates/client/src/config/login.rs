//! Credentials: passwords and tokens.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::types::error::Error;

/// The interval at which the token file is reread. The token is cached between reads.
const TOKEN_READ_INTERVAL: Duration = Duration::from_secs(5);

/// A client's login credentials. They are not needed if the client authenticates with a TLS certificate.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// A user name and password. They are sent with every call, so use TLS on untrusted networks.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: String,
    },
    /// The path of a file that contains a token (JWT). The file is reread every few seconds to pick up rotated tokens,
    /// such as Kubernetes service account tokens.
    TokenFile(PathBuf),
    /// A token that the application renews.
    Token(Token),
}

/// A token (JWT) that can be replaced while in use. Clones share the same value.
#[derive(Clone)]
pub struct Token(Arc<Mutex<MetadataValue<Ascii>>>);

impl Token {
    /// Creates a token.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if `token` contains characters that are not valid in gRPC metadata.
    pub fn new(token: &str) -> Result<Token, Error> {
        Ok(Token(Arc::new(Mutex::new(bearer(token)?))))
    }

    /// Replaces the token for new calls and streams. Calls and streams that are already in progress keep the old token.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Token::new`].
    pub fn renew(&self, token: &str) -> Result<(), Error> {
        *self.0.lock() = bearer(token)?;
        Ok(())
    }
}

impl PartialEq for Token {
    fn eq(&self, other: &Token) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Token {}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Token")
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit secrets, because options may be logged.
        match self {
            Login::Password { user, .. } => {
                formatter.debug_struct("Password").field("user", user).finish_non_exhaustive()
            }
            Login::TokenFile(file) => formatter.debug_tuple("TokenFile").field(file).finish(),
            Login::Token(token) => token.fmt(formatter),
        }
    }
}

/// The source of the `authorization` header, if the client has credentials. Clones are cheap and share a token.
#[derive(Debug, Clone, Default)]
pub(crate) struct Authorization(Option<Credential>);

#[derive(Debug, Clone)]
enum Credential {
    Password(MetadataValue<Ascii>),
    TokenFile { file: Arc<Path>, token: Arc<Mutex<Option<ReadToken>>> },
    Token(Token),
}

#[derive(Debug)]
struct ReadToken {
    value: MetadataValue<Ascii>,
    read_at: Instant,
}

impl Authorization {
    /// Validates the credentials and prepares the header.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the credentials are not valid gRPC metadata or the token file cannot be
    /// read.
    pub(crate) fn new(login: Option<&Login>) -> Result<Authorization, Error> {
        let credential = match login {
            None => return Ok(Authorization(None)),
            Some(Login::Password { user, password }) => {
                let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
                Credential::Password(secret(basic)?)
            }
            Some(Login::TokenFile(file)) => {
                Credential::TokenFile { file: file.as_path().into(), token: Arc::default() }
            }
            Some(Login::Token(token)) => Credential::Token(token.clone()),
        };
        credential.value()?;
        Ok(Authorization(Some(credential)))
    }
}

impl Credential {
    fn value(&self) -> Result<MetadataValue<Ascii>, Error> {
        let (file, token) = match self {
            Credential::Password(value) => return Ok(value.clone()),
            Credential::Token(token) => return Ok(token.0.lock().clone()),
            Credential::TokenFile { file, token } => (file, token),
        };
        let mut token = token.lock();
        if let Some(token) = token.as_ref().filter(|token| token.read_at.elapsed() < TOKEN_READ_INTERVAL) {
            return Ok(token.value.clone());
        }
        let text = std::fs::read_to_string(file);
        let text = text.map_err(|error| {
            Error::InvalidArgument(format!("cannot read token file {}: {error}", file.display()).into())
        })?;
        let value = bearer(&text)?;
        *token = Some(ReadToken { value: value.clone(), read_at: Instant::now() });
        Ok(value)
    }
}

fn bearer(token: &str) -> Result<MetadataValue<Ascii>, Error> {
    secret(format!("Bearer {}", token.trim()))
}

fn secret(text: String) -> Result<MetadataValue<Ascii>, Error> {
    let value = MetadataValue::try_from(text);
    let mut value = value.map_err(|error| {
        Error::InvalidArgument(format!("the credentials contain invalid characters: {error}").into())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

impl Authorization {
    /// Adds the `authorization` header to a request's metadata.
    pub(crate) fn add_to(&self, request: &mut MetadataMap) -> Result<(), Status> {
        if let Some(credential) = &self.0 {
            let value = credential.value().map_err(|error| Status::unauthenticated(error.to_string()))?;
            request.insert("authorization", value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(authorization: &mut Authorization) -> String {
        let mut metadata = MetadataMap::new();
        authorization.add_to(&mut metadata).unwrap();
        metadata.get("authorization").unwrap().to_str().unwrap().to_owned()
    }

    #[test]
    fn a_password_is_sent_and_never_shown() {
        let login = Login::Password { user: "ada".into(), password: "correct horse".into() };
        let mut authorization = Authorization::new(Some(&login)).unwrap();
        assert_eq!(sent(&mut authorization), "Basic YWRhOmNvcnJlY3QgaG9yc2U=");
        let shown = format!("{login:?} {authorization:?}");
        assert!(shown.contains("ada") && !shown.contains("horse") && !shown.contains("YWRh"), "{shown}");
    }

    #[test]
    fn tokens_are_read_from_file_and_a_missing_file_is_reported() {
        let file = std::env::temp_dir().join(format!("dwell-token-{}", std::process::id()));
        let login = Login::TokenFile(file.clone());
        let error = Authorization::new(Some(&login)).unwrap_err().to_string();
        assert!(error.contains(&file.display().to_string()), "{error}");
        std::fs::write(&file, "abc.def.ghi\n").unwrap();
        let mut authorization = Authorization::new(Some(&login)).unwrap();
        assert_eq!(sent(&mut authorization), "Bearer abc.def.ghi");
        std::fs::remove_file(&file).unwrap();
    }

    #[test]
    fn a_renewed_token_is_shared() {
        let token = Token::new("abc.def.ghi").unwrap();
        let login = Login::Token(token.clone());
        let mut authorization = Authorization::new(Some(&login)).unwrap();
        token.renew("abc.xyz.ghi").unwrap();
        assert_eq!(sent(&mut authorization), "Bearer abc.xyz.ghi");
        assert!(token.renew("a\nb").is_err());
        assert!(!format!("{login:?} {authorization:?}").contains("xyz"));
    }
}
