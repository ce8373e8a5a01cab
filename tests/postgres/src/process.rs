//! Programs and files of a server that refuses to run as root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use rustix::process::geteuid;
use tempfile::TempDir;

/// The user and group `nobody`, which replace root.
const NOBODY: u32 = 65534;

/// A temporary working directory that belongs to the server's user.
pub(crate) struct Directory(TempDir);

impl Directory {
    pub fn new(prefix: &str) -> std::io::Result<Directory> {
        let directory = TempDir::with_prefix(prefix)?;
        hand_over(directory.path())?;
        Ok(Directory(directory))
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a command that runs in this directory, as the server's user.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.0.path()).env_clear().stdin(Stdio::null());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Writes a file that only the server's user can read.
    pub fn write(&self, name: &str, content: &[u8]) -> std::io::Result<()> {
        let path = self.join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        hand_over(&path)
    }
}

/// Gives a file to the server's user.
fn hand_over(path: &Path) -> std::io::Result<()> {
    if geteuid().is_root() { chown(path, Some(NOBODY), Some(NOBODY)) } else { Ok(()) }
}

/// Returns the real path of a program, which is on `PATH` or where Debian installs it.
pub(crate) fn find_program(name: &str) -> anyhow::Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let debian = versions.map(|it| it.path().join("bin")).chain([PathBuf::from("/usr/sbin")]);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).chain(debian).find_map(|it| it.join(name).canonicalize().ok());
    found.with_context(|| format!("cannot find `{name}`; install it with `tools/setup postgres`"))
}
