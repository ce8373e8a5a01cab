//! libpq's connection parameters, from a connection string and from the environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;

use super::syntax;
use crate::connect_error::ConnectError;

/// The accepted parameters, each with the environment variable that holds its default.
const ACCEPTED: &[(&str, Option<&str>)] = &[
    ("application_name", Some("PGAPPNAME")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("dbname", Some("PGDATABASE")),
    ("fallback_application_name", None),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("keepalives", None),
    ("keepalives_count", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("options", Some("PGOPTIONS")),
    ("passfile", Some("PGPASSFILE")),
    ("password", Some("PGPASSWORD")),
    ("port", Some("PGPORT")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslmode", Some("PGSSLMODE")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslsni", Some("PGSSLSNI")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("tcp_user_timeout", None),
    ("user", Some("PGUSER")),
    // These have no effect. The relay reads UTF-8, uses the one writable server, and has no GSSAPI or compression.
    ("client_encoding", None),
    ("gssdelegation", None),
    ("gsslib", None),
    ("krbsrvname", None),
    ("load_balance_hosts", None),
    ("sslcompression", None),
];

const NO_REVOCATION: &str = "remove it, because revocation lists are not checked";

/// The parameters and variables that would be unsafe or misleading to ignore, each with its remedy.
const REFUSED: &[(&str, Option<&str>, &str)] = &[
    ("replication", None, "remove it, because the relay uses an ordinary connection"),
    ("require_auth", Some("PGREQUIREAUTH"), "use `channel_binding=require`, which requires SCRAM"),
    ("requirepeer", Some("PGREQUIREPEER"), "remove it, and restrict write access to the socket's directory"),
    ("requiressl", Some("PGREQUIRESSL"), "use `sslmode=verify-full`"),
    ("schema", None, "use --schema"),
    ("service", Some("PGSERVICE"), "put the service's parameters in --database-url"),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION"), "remove it, or set it on the server"),
    ("sslcertmode", Some("PGSSLCERTMODE"), "remove it, and set `sslcert` and `sslkey` to send a certificate"),
    ("sslcrl", Some("PGSSLCRL"), NO_REVOCATION),
    ("sslcrldir", Some("PGSSLCRLDIR"), NO_REVOCATION),
    ("sslpassword", None, "decrypt the key with `openssl pkey`, and name the result in `sslkey`"),
];

/// A parameter's value. It is not `Debug`, because it can be a password.
struct Value {
    text: String,
    /// The name of the parameter or the environment variable that gave the value.
    origin: &'static str,
}

/// The parameters that are set.
pub(super) struct Parameters {
    values: BTreeMap<&'static str, Value>,
    home: Option<PathBuf>,
}

impl Parameters {
    /// Reads a connection string, and takes the parameters that it does not have from `environment`.
    pub fn read(
        connection_string: &str,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Parameters, ConnectError> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let mut values = BTreeMap::new();
        let mut follows_password = false;
        for (name, text) in syntax::parse(connection_string)? {
            let Some(&(origin, _)) = ACCEPTED.iter().find(|(accepted, _)| *accepted == name) else {
                return Err(refusal(name, follows_password));
            };
            // A password before the host is not a parameter, and cannot extend into one.
            follows_password = origin == "password" && connection_string.contains("password");
            values.insert(origin, Value { text, origin });
        }
        for &(name, origin) in ACCEPTED {
            if let Some(origin) = origin
                && !values.contains_key(name)
                && let Some(text) = variable(origin)
            {
                let text = text.into_string().map_err(|_| ConnectError::Invalid { name: origin, expected: "UTF-8" })?;
                values.insert(name, Value { text, origin });
            }
        }
        for &(_, name, remedy) in REFUSED {
            if let Some(name) = name.filter(|name| variable(name).is_some()) {
                return Err(ConnectError::Unsupported { name, remedy });
            }
        }
        if connection_string.is_empty() && values.is_empty() {
            return Err(ConnectError::NotSet);
        }
        Ok(Parameters { values, home: variable("HOME").map(PathBuf::from) })
    }

    /// Returns a parameter, unless it is missing or empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        debug_assert!(ACCEPTED.iter().any(|(accepted, _)| *accepted == name), "{name} is not a parameter");
        self.values.get(name).map(|value| value.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Returns the error for a parameter that is not as `expected`.
    pub fn invalid(&self, name: &'static str, expected: &'static str) -> ConnectError {
        ConnectError::Invalid { name: self.values.get(name).map_or(name, |value| value.origin), expected }
    }

    pub fn number(&self, name: &'static str) -> Result<Option<u32>, ConnectError> {
        let number = self.text(name).map(|text| text.trim().parse());
        number.transpose().map_err(|_| self.invalid(name, "a whole number, 0 or more"))
    }

    /// Parses a comma-separated list, in which an empty item selects the default.
    pub fn list<T: FromStr>(&self, name: &'static str, expected: &'static str) -> Result<Vec<Option<T>>, ConnectError> {
        let items = self.text(name).into_iter().flat_map(|text| text.split(',')).map(str::trim);
        let parse = |item: &str| (!item.is_empty()).then(|| item.parse()).transpose();
        items.map(parse).collect::<Result<_, _>>().map_err(|_| self.invalid(name, expected))
    }

    /// Returns the meaning of a parameter that must be one of `choices`.
    pub fn choice<T: Copy>(
        &self,
        name: &'static str,
        choices: &[(&str, T)],
        expected: &'static str,
    ) -> Result<Option<T>, ConnectError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match choices.iter().find(|(choice, _)| *choice == text) {
            Some(&(_, meaning)) => Ok(Some(meaning)),
            None => Err(self.invalid(name, expected)),
        }
    }

    /// Returns the path that a parameter names, or else `default` in the home directory, if that file exists.
    pub fn file(&self, name: &str, default: &str) -> Option<PathBuf> {
        let default = || Some(self.home.as_ref()?.join(default)).filter(|path| path.is_file());
        self.text(name).map(PathBuf::from).or_else(default)
    }
}

/// Returns the error for a parameter that is not accepted.
fn refusal(name: String, follows_password: bool) -> ConnectError {
    match REFUSED.iter().find(|(refused, ..)| *refused == name) {
        Some(&(name, _, remedy)) => ConnectError::Unsupported { name, remedy },
        // The name can be a part of a password that has a space or an `&`.
        None if follows_password => {
            ConnectError::Syntax("the parameter after `password` is unknown; remove it, or escape the password")
        }
        None => ConnectError::Unknown(name),
    }
}
