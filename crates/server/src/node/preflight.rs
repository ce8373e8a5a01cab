//! Checks a configuration against the machine that the node will run on.

use std::path::{Path, PathBuf};

use prometheus::Registry;
use rustix::fs::{Access, access};

use super::cluster_id_file::check_bootstrap;
use super::error::ServerError;
use super::initial_users::InitialUsers;
use super::tls::TlsPorts;
use crate::admission::{connection_limits, memory_budget};
use crate::auth::{TokenSettings, Tokens};
use crate::config::{Config, Problem};
use crate::single_sign_on::mapping::GroupMapping;

/// Checks the memory and file limits, certificates, secrets and data directory, and returns all problems found. Does
/// not write to disk.
pub fn preflight(config: &Config) -> Vec<Problem> {
    let mut problems = Vec::from_iter(memory_budget::check(config).err());
    if let Err(error) = TlsPorts::open(config, &Registry::new()) {
        problems.push(Problem::new("client_tls_*` or `peer_tls_*", error.to_string()));
    }
    match InitialUsers::read(config) {
        Ok(_) => {}
        Err(ServerError::CertificateUser(problem)) => problems.push(problem),
        Err(error) => problems.push(Problem::new("initial_password_file", error.to_string())),
    }
    if let Some(Err(error)) = TokenSettings::new(config).map(Tokens::open) {
        problems.push(Problem::new("jwks_file", error.to_string()));
    }
    if let Some(Err(error)) = config.archive_key_file.as_deref().map(dwell_backup::Key::read) {
        problems.push(Problem::new("archive_key_file", error.to_string()));
    }
    problems.extend(GroupMapping::new(&config.oidc_groups).err());
    let files = connection_limits::files_max();
    if files < connection_limits::FILES_MIN {
        let problem = format!(
            "and storage need an open file limit of at least {}, but it is {files}; raise it (`ulimit -Hn`)",
            connection_limits::FILES_MIN
        );
        problems.push(Problem::new("connections_max", problem));
    }
    let place = existing(&config.data_dir);
    if !place.is_dir() {
        problems.push(Problem::new("data_dir", format!("{} is not a directory", place.display())));
    } else if access(&place, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK).is_err() {
        problems.push(Problem::new("data_dir", format!("{} cannot be written by this user", place.display())));
    }
    problems.extend(check_bootstrap(config).err());
    problems
}

/// Returns `directory` if it exists. Otherwise, returns its nearest existing ancestor.
fn existing(directory: &Path) -> PathBuf {
    let found = directory.ancestors().find(|ancestor| ancestor.exists()).map(Path::to_owned);
    found.filter(|found| !found.as_os_str().is_empty()).unwrap_or_else(|| PathBuf::from("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_files_without_writing() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path().join("new/data");
        assert_eq!(preflight(&Config { data_dir: data_dir.clone(), ..Config::default() }), []);
        assert!(!directory.path().join("new").exists());
        std::fs::write(directory.path().join("new"), "a file").unwrap();
        let missing = || Some(directory.path().join("missing.pem"));
        let wrong = Config {
            data_dir,
            client_tls_certificate_file: missing(),
            client_tls_key_file: missing(),
            ..Config::default()
        };
        let problems: Vec<String> = preflight(&wrong).iter().map(ToString::to_string).collect();
        assert!(problems[0].contains("missing.pem") && problems[1].contains("is not a directory"), "{problems:?}");
    }
}
