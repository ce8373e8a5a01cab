//! The errors of connecting to PostgreSQL.

use std::fmt;
use std::path::PathBuf;

/// A failure to read the connection settings, or to connect with them.
///
/// Invalid values are not quoted, because in a mistyped URL any of them can be a part of the password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There is neither a URL nor an environment variable.
    #[error("no database is set; use --database-url, DWELL_OUTBOX_DATABASE_URL, or variables such as PGHOST")]
    NotSet,
    /// The connection string cannot be parsed.
    #[error("invalid database URL: {0}")]
    Syntax(&'static str),
    /// The connection string has a parameter that libpq does not have.
    #[error("the database URL has the unknown parameter `{0}`; remove it, or use libpq's name for it")]
    Unknown(String),
    /// A parameter or an environment variable asks for something that the relay cannot do.
    #[error("`{name}` is not supported; {remedy}")]
    Unsupported {
        /// The name of the parameter or variable.
        name: &'static str,
        /// The alternative.
        remedy: &'static str,
    },
    /// A parameter or an environment variable has an invalid value.
    #[error("`{name}` must be {expected}")]
    Invalid {
        /// The name of the parameter or variable.
        name: &'static str,
        /// The valid values.
        expected: &'static str,
    },
    /// A file with certificates, a key or passwords cannot be used.
    #[error("cannot use {} as {purpose}: {reason}", path.display())]
    File {
        /// The content that is expected, and the setting that names the file.
        purpose: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The problem with the file.
        reason: String,
    },
    /// The TLS library rejected its configuration.
    #[error("cannot set up TLS for PostgreSQL")]
    Tls(#[from] tokio_rustls::rustls::Error),
    /// No server accepted the connection.
    #[error("cannot connect to PostgreSQL {}", .0.iter().map(Attempt::to_string).collect::<Vec<_>>().join("; nor "))]
    Failed(Vec<Attempt>),
}

/// A failed attempt to connect to one server.
#[derive(Debug)]
pub struct Attempt {
    pub(crate) server: String,
    pub(crate) cause: Box<dyn std::error::Error + Send + Sync>,
    pub(crate) remedy: Option<&'static str>,
}

impl fmt::Display for Attempt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "at {}", self.server)?;
        let cause: &dyn std::error::Error = &*self.cause;
        for error in std::iter::successors(Some(cause), |&error| error.source()) {
            write!(formatter, ": {error}")?;
        }
        self.remedy.map_or(Ok(()), |remedy| write!(formatter, "; {remedy}"))
    }
}
