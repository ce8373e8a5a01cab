//! The PostgreSQL server.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use dwell_local_cluster::free_ports;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::{Directory, find_program};
use crate::session::Session;

const START_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const SUPERUSER: &str = "postgres";
pub(crate) const PASSWORD: &str = "dwell-test-secret";

/// A server on the loopback interface. Dropping it stops the server and deletes its data.
pub struct Postgres {
    initdb: PathBuf,
    directory: Directory,
    port: u16,
    process: Option<Child>,
}

impl Postgres {
    /// Creates a database with the default settings, and waits until it accepts connections.
    pub fn start() -> anyhow::Result<Postgres> {
        Postgres::start_with_encoding("UTF8")
    }

    /// Starts a server whose database has the given encoding, such as `SQL_ASCII`.
    pub fn start_with_encoding(encoding: &str) -> anyhow::Result<Postgres> {
        let mut server = Postgres {
            initdb: find_program("initdb")?,
            directory: Directory::new("dwell-postgres-")?,
            port: free_ports(1)?[0],
            process: None,
        };
        server.directory.write("password", PASSWORD.as_bytes())?;
        let mut command = server.command("initdb");
        command.args(["--no-sync", "--no-locale", "--auth=scram-sha-256", "--pwfile=password"]);
        let output = command.args(["--username", SUPERUSER, "--encoding", encoding]).output()?;
        ensure!(output.status.success(), "initdb failed: {}", String::from_utf8_lossy(&output.stderr));
        server.restart()?;
        Ok(server)
    }

    /// Returns the superuser's connection URL.
    pub fn url(&self) -> String {
        self.url_as(SUPERUSER, PASSWORD)
    }

    /// Returns a role's connection URL.
    pub fn url_as(&self, role: &str, password: &str) -> String {
        url(self.port, role, password)
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the path of one of PostgreSQL's programs, such as `pgbench`.
    pub fn program(&self, name: &str) -> PathBuf {
        // A directory on `PATH` may have links to only some of the programs.
        self.initdb.with_file_name(name)
    }

    /// Stops the server without a checkpoint, as in a crash, and starts it again.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.stop();
        let log = self.directory.join("server.log");
        let mut command = self.command("postgres");
        command.args(["-h", "127.0.0.1", "-k", "", "-p", &self.port.to_string()]);
        self.process = Some(command.stdout(Stdio::null()).stderr(File::create(&log)?).spawn()?);
        self.wait_until_ready(&self.url(), &log)
    }

    /// Appends lines such as `wal_level = logical` to the configuration, and restarts the server.
    pub fn configure(&mut self, settings: &str) -> anyhow::Result<()> {
        let name = "data/postgresql.conf";
        let existing = fs::read_to_string(self.directory.join(name))?;
        self.directory.write(name, format!("{existing}{settings}\n").as_bytes())?;
        self.restart()
    }

    /// Restarts the server so that it accepts only TLS connections.
    pub fn require_tls(&mut self, certificate: &Path, key: &Path) -> anyhow::Result<()> {
        self.directory.write("data/server.crt", &fs::read(certificate)?)?;
        self.directory.write("data/server.key", &fs::read(key)?)?;
        self.directory.write("data/pg_hba.conf", b"hostssl all all 127.0.0.1/32 scram-sha-256\n")?;
        self.configure("ssl = on")
    }

    /// Restarts a server that requires TLS, so that clients also need a certificate from `authority`.
    pub fn require_client_certificate(&mut self, authority: &Path) -> anyhow::Result<()> {
        self.directory.write("data/root.crt", &fs::read(authority)?)?;
        let rule = b"hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n";
        self.directory.write("data/pg_hba.conf", rule)?;
        self.configure("ssl_ca_file = 'root.crt'")
    }

    /// Opens a session as the superuser.
    pub fn session(&self) -> anyhow::Result<Session> {
        self.session_at(&self.url())
    }

    /// Opens a session at any URL, such as that of another role or of a pooler.
    pub fn session_at(&self, url: &str) -> anyhow::Result<Session> {
        Session::open(&self.program("psql"), url)
    }

    /// Waits until `url` accepts connections, and otherwise fails with the content of `log`.
    pub(crate) fn wait_until_ready(&self, url: &str, log: &Path) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.command("pg_isready").args(["--quiet", "--dbname", url]).status()?.success() {
            ensure!(Instant::now() < deadline, "the server did not start:\n{}", fs::read_to_string(log)?);
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = self.directory.command(&self.program(program));
        command.env("PGDATA", "data");
        command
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

pub(crate) fn url(port: u16, role: &str, password: &str) -> String {
    format!("postgres://{role}:{password}@127.0.0.1:{port}/postgres")
}
