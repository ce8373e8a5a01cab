//! Generates the certificates and the administrator password for a local cluster.

use std::ffi::OsString;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use dwell_transport::{Tls, TlsFiles};

use crate::authority::{Authority, CERTIFICATE_LIFETIME, RENEW_BEFORE};
use crate::password::generate_password;

/// The host names and addresses that the node certificate is valid for.
const HOSTS: [&str; 3] = ["127.0.0.1", "::1", "localhost"];
/// The name of the cluster's initial user.
pub const ADMINISTRATOR: &str = "admin";

/// The paths of the generated TLS files.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// The CA certificate that clients must trust.
    pub authority: PathBuf,
    /// The certificate that all nodes share.
    pub certificate: PathBuf,
    /// The private key of the nodes.
    pub key: PathBuf,
}

impl Certificates {
    /// Returns the certificates in `directory`, generating them if they are missing or due for renewal. The CA key is
    /// discarded after use, so a renewal also replaces the CA.
    pub fn load_or_create(directory: &Path) -> anyhow::Result<Certificates> {
        let directory = directory.join("tls");
        let files = Certificates {
            authority: directory.join("ca.pem"),
            certificate: directory.join("cert.pem"),
            key: directory.join("key.pem"),
        };
        let now = SystemTime::now();
        if files.expiry().is_some_and(|expiry| now + RENEW_BEFORE < expiry) {
            return Ok(files);
        }
        let authority = Authority::generate("dwell dev authority")?;
        let node = authority.issue_node("dwell dev", HOSTS.map(str::to_owned).into(), now + CERTIFICATE_LIFETIME)?;
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        write_private(&files.key, &node.key)?;
        write_private(&files.authority, &authority.identity().certificate)?;
        // Write the certificate last, so that an interrupted renewal is repeated.
        write_private(&files.certificate, &node.certificate)?;
        Ok(files)
    }

    /// Returns the time at which the node certificate expires, or `None` if the files cannot be loaded.
    fn expiry(&self) -> Option<SystemTime> {
        let identity = Some((self.certificate.clone(), self.key.clone()));
        let tls = Tls::open(TlsFiles { authority: Some(self.authority.clone()), identity }).ok()?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_secs(tls.expires_at_unix()?.try_into().ok()?))
    }

    /// Returns the environment variables that configure a node's client and peer TLS.
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        let files = [
            ("DWELL_CLIENT_TLS_CERTIFICATE_FILE", &self.certificate),
            ("DWELL_CLIENT_TLS_KEY_FILE", &self.key),
            ("DWELL_PEER_TLS_CERTIFICATE_FILE", &self.certificate),
            ("DWELL_PEER_TLS_KEY_FILE", &self.key),
            ("DWELL_PEER_TLS_CA_FILE", &self.authority),
        ];
        let mut environment: Vec<(OsString, OsString)> = files.map(|(name, file)| (name.into(), file.into())).into();
        environment.push(("DWELL_JOIN_HOSTS".into(), r#"["localhost"]"#.into()));
        environment
    }
}

/// Returns the path of the administrator's password file in `directory`. Generates the file if it does not exist.
pub fn password_file(directory: &Path) -> anyhow::Result<PathBuf> {
    let file = directory.join("admin-password");
    if !file.exists() {
        write_private(&file, &format!("{}\n", generate_password()))?;
    }
    Ok(file)
}

/// Returns the environment variables that enable authentication and create the initial user.
pub fn users_environment(password_file: &Path) -> Vec<(OsString, OsString)> {
    vec![
        ("DWELL_AUTHENTICATION".into(), "true".into()),
        ("DWELL_INITIAL_USER".into(), ADMINISTRATOR.into()),
        ("DWELL_INITIAL_PASSWORD_FILE".into(), password_file.into()),
    ]
}

/// Atomically writes a file that only its owner can read.
fn write_private(path: &Path, text: &str) -> anyhow::Result<()> {
    let temporary = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        match std::fs::remove_file(&temporary) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        std::fs::rename(&temporary, path)
    };
    write().with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn secrets_are_generated_once_with_owner_only_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let made = Certificates::load_or_create(directory.path()).unwrap();
        let password = password_file(directory.path()).unwrap();
        let read =
            || [&made.authority, &made.certificate, &made.key, &password].map(|file| std::fs::read(file).unwrap());
        let before = read();
        Certificates::load_or_create(directory.path()).unwrap();
        assert_eq!(password_file(directory.path()).unwrap(), password);
        assert_eq!(read(), before);
        let mode = |file: &Path| std::fs::metadata(file).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&made.key), mode(&password)), (0o600, 0o600));
        // Check that a client can load the generated TLS files.
        let files = TlsFiles { authority: Some(made.authority), identity: Some((made.certificate, made.key)) };
        Tls::open(files).unwrap();
    }

    #[test]
    fn certificates_expire_and_are_renewed_before_they_do() {
        let directory = tempfile::tempdir().unwrap();
        let made = Certificates::load_or_create(directory.path()).unwrap();
        assert!(made.expiry().unwrap() <= SystemTime::now() + CERTIFICATE_LIFETIME);

        // The files are new, as after a copy, but the certificate is not.
        let due = SystemTime::now() + RENEW_BEFORE;
        let old = Authority::generate("old").unwrap().issue_node("old", vec!["localhost".into()], due).unwrap();
        write_private(&made.key, &old.key).unwrap();
        write_private(&made.certificate, &old.certificate).unwrap();
        assert!(made.expiry().unwrap() <= due);
        assert!(Certificates::load_or_create(directory.path()).unwrap().expiry().unwrap() > due);
    }
}
