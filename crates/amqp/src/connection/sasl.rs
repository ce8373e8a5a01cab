//! The SASL mechanisms `PLAIN`, `AMQPLAIN` and `EXTERNAL`.

use bytes::Bytes;

use crate::codec::{Table, Value};
use crate::error::{Code, Failure};

/// The credentials that a client presents.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A user name with a password or token.
    #[allow(missing_docs, reason = "the field names are self-explanatory")]
    Password { user: String, password: String },
    /// The identity in the client's TLS certificate.
    Certificate,
    /// No identity, which suffices only if authentication is disabled.
    Anonymous,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Credentials::Password { user, .. } => {
                formatter.debug_struct("Password").field("user", user).finish_non_exhaustive()
            }
            Credentials::Certificate => formatter.write_str("Certificate"),
            Credentials::Anonymous => formatter.write_str("Anonymous"),
        }
    }
}

/// Parses a SASL response. For the `EXTERNAL` mechanism, the response is ignored.
///
/// # Errors
///
/// Fails if the mechanism is unknown or the response is malformed.
pub fn parse(mechanism: &str, response: Bytes) -> Result<Credentials, Failure> {
    let malformed = || Failure::new(Code::SyntaxError, format!("malformed SASL {mechanism} response"));
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| malformed());
    match mechanism {
        "PLAIN" => {
            let mut parts = response.splitn(3, |byte| *byte == 0);
            match (parts.next(), parts.next(), parts.next()) {
                (Some(_), Some(user), Some(password)) => {
                    Ok(Credentials::Password { user: text(user)?, password: text(password)? })
                }
                _ => Err(malformed()),
            }
        }
        "AMQPLAIN" => {
            let table = Table::parse(response).map_err(|_| malformed())?;
            match (table.get("LOGIN"), table.get("PASSWORD")) {
                (Some(Value::Text(user)), Some(Value::Text(password))) => {
                    Ok(Credentials::Password { user: text(&user)?, password: text(&password)? })
                }
                _ => Err(malformed()),
            }
        }
        "EXTERNAL" => Ok(Credentials::Certificate),
        _ => Err(Failure::new(Code::CommandInvalid, format!("unknown authentication mechanism '{mechanism}'"))),
    }
}
