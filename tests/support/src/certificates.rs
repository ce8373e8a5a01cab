//! Certificate authorities and TLS certificates for local test clusters.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dwell_client::TlsFiles;

/// The mean length of a year.
const YEAR: Duration = Duration::from_secs(31_557_600);

/// A certificate authority (CA).
pub struct Authority(dwell_credentials::Authority);

impl Authority {
    /// Creates a self-signed CA.
    pub fn new() -> anyhow::Result<Authority> {
        Ok(Authority(dwell_credentials::Authority::generate("dwell test authority")?))
    }

    /// Writes three files: a certificate for 127.0.0.1, its private key, and a bundle of the `trusted` CAs. The
    /// certificate expires in the middle of `last_year`. Each file is replaced atomically.
    pub fn sign(&self, trusted: &[&Authority], last_year: i32, directory: &Path) -> anyhow::Result<TlsFiles> {
        self.sign_for("dwell-node", &["127.0.0.1".to_owned()], trusted, last_year, directory)
    }

    /// Writes a certificate for the given hosts and common name, along with its private key and a CA bundle. In a
    /// client certificate, the common name is the user name.
    pub fn sign_for(
        &self,
        name: &str,
        hosts: &[String],
        trusted: &[&Authority],
        last_year: i32,
        directory: &Path,
    ) -> anyhow::Result<TlsFiles> {
        let expiry = SystemTime::UNIX_EPOCH + YEAR * u32::try_from(last_year - 1970)? + YEAR / 2;
        self.sign_until(name, hosts, trusted, expiry, directory)
    }

    /// Writes the same files as [`Authority::sign_for`], with a certificate that expires at `expiry`.
    pub fn sign_until(
        &self,
        name: &str,
        hosts: &[String],
        trusted: &[&Authority],
        expiry: SystemTime,
        directory: &Path,
    ) -> anyhow::Result<TlsFiles> {
        let issued = self.0.issue_node(name, hosts.to_vec(), expiry)?;
        std::fs::create_dir_all(directory)?;
        let trusted: String = trusted.iter().map(|authority| authority.0.identity().certificate.as_str()).collect();
        Ok(TlsFiles {
            authority: Some(replace(directory, "ca.pem", &trusted)?),
            identity: Some((
                replace(directory, "cert.pem", &issued.certificate)?,
                replace(directory, "key.pem", &issued.key)?,
            )),
        })
    }
}

fn replace(directory: &Path, name: &str, content: &str) -> anyhow::Result<PathBuf> {
    let path = directory.join(name);
    std::fs::write(path.with_extension("new"), content)?;
    std::fs::rename(path.with_extension("new"), &path)?;
    Ok(path)
}

/// Returns the environment variables that configure a node to use `files` on the given ports (`CLIENT` or `PEER`).
pub fn environment(files: &TlsFiles, ports: &[&str]) -> Vec<(String, String)> {
    let identity = files.identity.iter().flat_map(|(certificate, key)| [("CERTIFICATE", certificate), ("KEY", key)]);
    let named: Vec<_> = identity.chain(files.authority.iter().map(|authority| ("CA", authority))).collect();
    let variable = |port: &str, (name, path): (&str, &PathBuf)| {
        (format!("DWELL_{port}_TLS_{name}_FILE"), path.display().to_string())
    };
    ports.iter().flat_map(|port| named.iter().map(|file| variable(port, *file))).collect()
}
