//! A connection pooler in front of the server.

use std::fs::File;
use std::process::{Child, Stdio};

use dwell_local_cluster::free_ports;

use crate::process::{Directory, find_program};
use crate::server::{PASSWORD, Postgres, SUPERUSER, url};

/// A PgBouncer in transaction mode. All clients of a role share one server connection, and so see any session state
/// that another client leaves behind. Dropping it stops the pooler.
pub struct PgBouncer {
    port: u16,
    process: Child,
    directory: Directory,
}

impl PgBouncer {
    /// Starts the pooler, and waits until it accepts connections.
    pub fn start(postgres: &Postgres) -> anyhow::Result<PgBouncer> {
        let directory = Directory::new("dwell-pgbouncer-")?;
        let port = free_ports(1)?[0];
        let configuration = format!(
            "[databases]
postgres = host=127.0.0.1 port={server_port} auth_user={SUPERUSER}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users.txt
pool_mode = transaction
default_pool_size = 1
",
            server_port = postgres.port(),
        );
        directory.write("pgbouncer.ini", configuration.as_bytes())?;
        directory.write("users.txt", format!("\"{SUPERUSER}\" \"{PASSWORD}\"\n").as_bytes())?;
        let log = "pgbouncer.log";
        let mut command = directory.command(&find_program("pgbouncer")?);
        command.arg("pgbouncer.ini").stdout(Stdio::null()).stderr(File::create(directory.join(log))?);
        let pooler = PgBouncer { port, process: command.spawn()?, directory };
        postgres.wait_until_ready(&pooler.url(), &pooler.directory.join(log))?;
        Ok(pooler)
    }

    /// Returns the superuser's connection URL.
    pub fn url(&self) -> String {
        self.url_as(SUPERUSER, PASSWORD)
    }

    /// Returns a role's connection URL.
    pub fn url_as(&self, role: &str, password: &str) -> String {
        url(self.port, role, password)
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        // This fails only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
