//! Connections to PostgreSQL, and the creation of the outbox.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::RemoteHandle;
use tokio::sync::Notify;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::{AsyncMessage, Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use crate::error::Error;

/// The default time allowed for reaching each host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The name of the PostgreSQL schema that holds an outbox.
#[derive(Debug, Clone)]
pub struct Schema(pub(crate) String);

impl Schema {
    /// Accepts 1 to 63 lowercase letters, digits and underscores.
    pub fn new(name: &str) -> Result<Schema, Error> {
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if is_plain && (1..=63).contains(&name.len()) {
            Ok(Schema(name.into()))
        } else {
            Err(Error::SchemaName(name.into()))
        }
    }

    /// Returns the SQL that creates the outbox.
    pub fn sql(&self) -> String {
        include_str!("sql/schema.sql").replace("{schema}", &format!("\"{}\"", self.0))
    }
}

/// The location of an outbox.
pub struct Database {
    config: Config,
    authority: Option<PathBuf>,
    pub(crate) schema: Schema,
}

/// A session, which closes on drop.
pub(crate) struct Connection {
    pub client: Client,
    /// A signal that rows have been committed.
    pub inserted: Arc<Notify>,
    _driver: RemoteHandle<()>,
}

impl Database {
    /// Parses a connection URL. `authority` is a PEM file that replaces the system trust store.
    ///
    /// TLS always verifies the server's certificate and name. It is required unless the URL has `sslmode=disable`, or
    /// the server is local and neither the URL nor `authority` asks for it.
    pub fn new(url: &str, authority: Option<PathBuf>, schema: Schema) -> Result<Database, Error> {
        // The driver does not know these modes, because it leaves verification to the TLS library.
        let url = url.replace("sslmode=verify-full", "sslmode=require").replace("sslmode=verify-ca", "sslmode=require");
        let mut config: Config = url.parse()?;
        if config.get_ssl_mode() == SslMode::Prefer {
            let is_plain = authority.is_none() && is_local(&config);
            config.ssl_mode(if is_plain { SslMode::Disable } else { SslMode::Require });
        }
        if config.get_application_name().is_none() {
            config.application_name("dwell-outbox");
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        Ok(Database { config, authority, schema })
    }

    /// Runs [`Schema::sql`] in one transaction.
    pub async fn initialize(&self) -> Result<(), Error> {
        let connection = self.connect().await?;
        Ok(connection.client.batch_execute(&self.schema.sql()).await?)
    }

    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        let (client, mut connection) = self.config.connect(self.tls()?).await?;
        let inserted = Arc::new(Notify::new());
        let (notify, schema) = (inserted.clone(), self.schema.0.clone());
        let drive = async move {
            while let Some(message) = std::future::poll_fn(|context| connection.poll_message(context)).await {
                match message {
                    Ok(AsyncMessage::Notification(notice)) if notice.payload() == schema => notify.notify_one(),
                    Ok(_) => {}
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn std::error::Error, "lost the connection to PostgreSQL");
                        break;
                    }
                }
            }
        };
        let (task, driver) = drive.remote_handle();
        tokio::spawn(task);
        Ok(Connection { client, inserted, _driver: driver })
    }

    /// Reads the trusted certificates on each call, so that a rotation needs no restart.
    fn tls(&self) -> Result<MakeRustlsConnect, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.authority {
            _ if self.config.get_ssl_mode() == SslMode::Disable => Vec::new(),
            Some(path) => read_certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::Tls(error.to_string()))?;
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    match CertificateDer::pem_file_iter(path).and_then(|items| items.collect::<Result<Vec<_>, _>>()) {
        Ok(found) if found.is_empty() => Err(Error::Tls(format!("{} has no PEM certificate", path.display()))),
        result => result.map_err(|error| Error::Tls(format!("{}: {error}", path.display()))),
    }
}

fn is_local(config: &Config) -> bool {
    let is_local_host = |host: &Host| match host {
        Host::Tcp(name) => name == "localhost" || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()),
        Host::Unix(_) => true,
    };
    config.get_hosts().iter().all(is_local_host) && config.get_hostaddrs().iter().all(IpAddr::is_loopback)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_server_is_reached_without_tls_by_default() {
        for (url, mode) in [
            ("postgres://localhost/shop", SslMode::Disable),
            ("postgres://127.0.0.1/shop?sslmode=verify-full", SslMode::Require),
            ("postgres://localhost,db.example/shop", SslMode::Require),
            ("host=localhost hostaddr=192.0.2.1", SslMode::Require),
            ("postgres://db.example/shop?sslmode=disable", SslMode::Disable),
        ] {
            let database = Database::new(url, None, Schema::new("dwell").unwrap()).unwrap();
            assert_eq!(database.config.get_ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn a_schema_name_needs_no_escaping() {
        assert!(Schema::new("shop_2").is_ok());
        assert!(["", "a\"b", "Shop"].iter().all(|name| Schema::new(name).is_err()));
    }
}
