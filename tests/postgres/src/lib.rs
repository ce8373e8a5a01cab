//! A real PostgreSQL server for tests and benchmarks, which `tools/setup postgres` installs.
//!
//! SQL runs through `psql`, so that a build without the outbox compiles no driver.

use std::fs::{self, File, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use dwell_local_cluster::free_ports;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const PASSWORD: &str = "dwell-test-secret";
/// The user and group `nobody`, which replace root because PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;
/// A line that `psql` prints after each group of statements.
const END: &str = "end-of-output";

/// A server on the loopback interface. Dropping it stops the server and deletes its data.
pub struct Postgres {
    programs: PathBuf,
    directory: TempDir,
    port: u16,
    process: Option<Child>,
}

impl Postgres {
    /// Creates a database with the default settings, and waits until it accepts connections.
    pub fn start() -> anyhow::Result<Postgres> {
        let directory = TempDir::with_prefix("dwell-postgres-")?;
        hand_over(directory.path())?;
        let mut server = Postgres { programs: find_programs()?, directory, port: free_ports(1)?[0], process: None };
        server.write("password", PASSWORD.as_bytes())?;
        let arguments =
            "--no-sync --no-locale --encoding=UTF8 --username=postgres --auth=scram-sha-256 --pwfile=password";
        let output = server.command("initdb").args(arguments.split(' ')).output()?;
        ensure!(output.status.success(), "initdb failed: {}", String::from_utf8_lossy(&output.stderr));
        server.restart()?;
        Ok(server)
    }

    /// Returns the superuser's connection URL.
    pub fn url(&self) -> String {
        format!("postgres://postgres:{PASSWORD}@127.0.0.1:{}/postgres", self.port)
    }

    /// Stops the server without a checkpoint, as in a crash, and starts it again.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.stop();
        let log = self.directory.path().join("server.log");
        let mut command = self.command("postgres");
        command.args(["-h", "127.0.0.1", "-k", "", "-p", &self.port.to_string()]);
        self.process = Some(command.stdout(Stdio::null()).stderr(File::create(&log)?).spawn()?);
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.command("pg_isready").args(["--quiet", "--dbname", &self.url()]).status()?.success() {
            ensure!(Instant::now() < deadline, "PostgreSQL did not start:\n{}", fs::read_to_string(&log)?);
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Restarts the server so that it accepts only TLS connections.
    pub fn require_tls(&mut self, certificate: &Path, key: &Path) -> anyhow::Result<()> {
        self.write("data/server.crt", &fs::read(certificate)?)?;
        self.write("data/server.key", &fs::read(key)?)?;
        self.write("data/postgresql.auto.conf", b"ssl = on\n")?;
        self.write("data/pg_hba.conf", b"hostssl all all 127.0.0.1/32 scram-sha-256\n")?;
        self.restart()
    }

    /// Opens a session.
    pub fn session(&self) -> anyhow::Result<Session> {
        let mut command = Command::new(self.programs.join("psql"));
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1", &self.url()]);
        Ok(Session(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(self.directory.path()).env_clear().env("PGDATA", "data").stdin(Stdio::null());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn write(&self, name: &str, content: &[u8]) -> std::io::Result<()> {
        let path = self.directory.path().join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        hand_over(&path)
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Unlike SIGKILL, this also ends the backends. It fails only if the process has already exited.
            let _ = kill_process(Pid::from_child(&process), Signal::QUIT);
            let _ = process.wait();
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A connection, which can keep a transaction or a lock open.
pub struct Session(Child);

impl Session {
    /// Runs statements and returns their rows, with `|` between columns. An error ends the session.
    pub fn run(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        writeln!(self.0.stdin.as_mut().context("psql has no input")?, "{sql};\n\\echo {END}")?;
        let mut rows = Vec::new();
        for line in BufReader::new(self.0.stdout.as_mut().context("psql has no output")?).lines() {
            match line? {
                line if line == END => return Ok(rows),
                line => rows.push(line),
            }
        }
        anyhow::bail!("psql failed to run: {sql}")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Waiting closes the input, which ends `psql`.
        let _ = self.0.wait();
    }
}

/// Gives a file to the server's user.
fn hand_over(path: &Path) -> std::io::Result<()> {
    if geteuid().is_root() { chown(path, Some(NOBODY), Some(NOBODY)) } else { Ok(()) }
}

/// Returns the directory of the server's programs, which Debian does not put on `PATH`.
fn find_programs() -> anyhow::Result<PathBuf> {
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|it| it.path().join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    // A directory on `PATH` may have links to only some of the programs.
    let initdb = std::env::split_paths(&path).chain(debian).find_map(|it| it.join("initdb").canonicalize().ok());
    let found = initdb.as_deref().and_then(Path::parent).map(Path::to_owned);
    found.context("cannot find `initdb`; install PostgreSQL with `tools/setup postgres`")
}
