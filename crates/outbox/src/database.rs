//! Connections to PostgreSQL, which take libpq's parameters and environment variables.

mod driver;
mod parameters;
mod password_file;
mod remedy;
mod server;
mod syntax;
#[cfg(test)]
mod tests;
mod tls;
mod verifier;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::RemoteHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};

use self::parameters::Parameters;
use self::server::Server;
use self::tls::Tls;
use crate::connect_error::{Attempt, ConnectError};
use crate::error::Error;

/// The default time allowed for connecting to each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The location of a database, and the credentials for it.
pub struct Database {
    servers: Vec<Server>,
    config: Config,
    password_file: Option<PathBuf>,
    tls: Tls,
    connect_timeout: Duration,
}

/// A connection, which closes on drop.
pub(crate) struct Connection {
    pub client: Client,
    _driver: RemoteHandle<()>,
}

impl Connection {
    /// Starts the task that does a new connection's I/O.
    fn drive(
        (client, connection): (Client, impl Future<Output = Result<(), tokio_postgres::Error>> + Send + 'static),
    ) -> Connection {
        let drive = async move {
            if let Err(error) = connection.await {
                tracing::warn!(error = &error as &dyn std::error::Error, "lost the connection to PostgreSQL");
            }
        };
        let (task, driver) = drive.remote_handle();
        tokio::spawn(task);
        Connection { client, _driver: driver }
    }
}

impl Database {
    /// Parses a URL or `keyword=value` pairs. As in libpq, variables such as `PGHOST` supply what is missing.
    /// `authority` is a PEM file that replaces `sslrootcert`.
    ///
    /// TLS always verifies the server's certificate. It is required unless `sslmode` is `disable`, or the server is
    /// local and no setting asks for it.
    pub fn new(url: Option<&str>, authority: Option<PathBuf>) -> Result<Database, Error> {
        let parameters = Parameters::read(url.unwrap_or_default().trim(), |name| std::env::var_os(name))?;
        Ok(Database::with_parameters(&parameters, authority)?)
    }

    fn with_parameters(parameters: &Parameters, authority: Option<PathBuf>) -> Result<Database, ConnectError> {
        Ok(Database {
            servers: Server::list(parameters)?,
            config: driver::config(parameters)?,
            password_file: parameters.file("passfile", ".pgpass"),
            tls: Tls::new(parameters, authority)?,
            connect_timeout: match parameters.number("connect_timeout")? {
                None => CONNECT_TIMEOUT,
                Some(0) => Duration::MAX,
                Some(seconds) => Duration::from_secs(seconds.into()),
            },
        })
    }

    /// Connects to the first server that accepts writes.
    ///
    /// The driver's own loop over hosts is not used, because it has one password and one TLS mode for all of them, and
    /// waits indefinitely for a server that has accepted the TCP connection.
    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        let mut attempts = Vec::new();
        for server in &self.servers {
            let addresses = server.resolve().await.unwrap_or_else(|error| {
                attempts.push(Attempt { server: server.to_string(), cause: error.into(), remedy: None });
                Vec::new()
            });
            for address in addresses {
                match self.try_address(server, address).await? {
                    Ok(connection) => return Ok(connection),
                    Err(attempt) => attempts.push(attempt),
                }
            }
        }
        Err(ConnectError::Failed(attempts).into())
    }

    /// Connects to one address. The outer error is a fault in the local files, which no other server would avoid.
    async fn try_address(
        &self,
        server: &Server,
        address: Option<IpAddr>,
    ) -> Result<Result<Connection, Attempt>, ConnectError> {
        let config = self.config_for(server, address)?;
        let tls = self.tls.is_used_for(server).then(|| self.tls.connector()).transpose()?;
        let failed = |cause, remedy| Attempt { server: server.to_string(), cause, remedy };
        let connect = async {
            match tls {
                Some((connector, verifier)) => {
                    config.connect(connector).await.map(Connection::drive).map_err(|error| {
                        let remedy = remedy::with_tls(&error, &verifier);
                        failed(error.into(), remedy)
                    })
                }
                None => config.connect(NoTls).await.map(Connection::drive).map_err(|error| {
                    let remedy = remedy::without_tls(&error, server);
                    failed(error.into(), remedy)
                }),
            }
        };
        let outcome = tokio::time::timeout(self.connect_timeout, connect).await;
        Ok(outcome.unwrap_or_else(|_| {
            let cause = format!("no response within the `connect_timeout` of {:?}", self.connect_timeout);
            Err(failed(cause.into(), None))
        }))
    }

    /// Returns the driver's configuration for one address. Reads the password file on each call, so that a rotation
    /// needs no restart.
    fn config_for(&self, server: &Server, address: Option<IpAddr>) -> Result<Config, ConnectError> {
        let mut config = self.config.clone();
        config.host(&server.host).port(server.port);
        config.ssl_mode(if self.tls.is_used_for(server) { SslMode::Require } else { SslMode::Disable });
        if let Some(address) = address {
            config.hostaddr(address);
        }
        if let (None, Some(path)) = (config.get_password(), &self.password_file) {
            let port = server.port.to_string();
            let database = config.get_dbname().unwrap_or_default();
            let user = config.get_user().unwrap_or_default();
            if let Some(password) =
                password_file::look_up(path, [server.name_in_password_file(), &port, database, user])?
            {
                config.password(password);
            }
        }
        Ok(config)
    }
}
