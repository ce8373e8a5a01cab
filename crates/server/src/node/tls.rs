//! Loads and reloads the TLS certificates for the client and peer ports.

use std::sync::Arc;
use std::time::Duration;

use dwell_metrics::RegistryExt as _;
use dwell_transport::{ClientAuth, ConnectionLimiter, Tcp, Tls, TlsFiles, Transport};
use prometheus::{IntCounterVec, IntGaugeVec, Registry};

use crate::config::Config;
use crate::node::error::ServerError;

/// The interval between checks for changed certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// A port that uses TLS if it has a certificate, and plain TCP otherwise.
pub struct Port {
    name: &'static str,
    tls: Option<Tls>,
}

impl Port {
    /// Returns the port's transport. If TLS is enabled, `configure` sets the options that are specific to the listener.
    pub fn transport(&self, limiter: ConnectionLimiter, configure: impl FnOnce(Tls) -> Tls) -> Arc<dyn Transport> {
        match self.tls.clone() {
            Some(tls) => Arc::new(configure(tls.with_limiter(limiter))),
            None => Arc::new(Tcp::with_limiter(limiter)),
        }
    }
}

/// The TLS configuration of a node's ports.
pub struct TlsPorts {
    /// The TLS configuration shared by the gRPC, AMQP and HTTP API ports.
    pub clients: Port,
    pub peers: Port,
    expiry: IntGaugeVec,
    reloads: IntCounterVec,
}

impl TlsPorts {
    /// Loads the configured certificates.
    pub fn open(config: &Config, registry: &Registry) -> Result<TlsPorts, ServerError> {
        let help = "Expiry time of the TLS certificate in seconds since the Unix epoch, by port: `clients` or \
                    `peers`. Exported only for ports with TLS.";
        let expiry = registry.gauge_vec("dwell_tls_certificate_expiry_timestamp_seconds", help, &["port"])?;
        let help = "Reloads of changed certificate files, by port and outcome: `done`, or `failed` (the previous \
                    certificates stay in use). Exported only for ports with TLS.";
        let reloads = registry.counter_vec("dwell_tls_reloads_total", help, &["port", "outcome"])?;
        let help = "Failed TLS handshakes, by port: `clients` or `peers`. Exported only for ports with TLS.";
        let failures = registry.counter_vec("dwell_tls_handshake_failures_total", help, &["port"])?;
        let open = |name, files: Option<TlsFiles>, client_auth: ClientAuth| {
            let Some(files) = files else { return Ok(Port { name, tls: None }) };
            let failures = failures.with_label_values(&[name]);
            reloads.with_label_values(&[name, "done"]);
            reloads.with_label_values(&[name, "failed"]);
            let tls = Tls::open_with(files, client_auth)?.on_handshake_failure(Arc::new(move || failures.inc()));
            Ok::<_, ServerError>(Port { name, tls: Some(tls) })
        };
        let client_auth = ClientAuth {
            optional: !config.client_tls_certificate_required,
            node_authority: config.peer_tls_ca_file.clone().filter(|_| config.node_authentication),
        };
        let clients = open("clients", config.client_tls(), client_auth)?;
        let peers = open("peers", config.peer_tls(), ClientAuth::default())?;
        Ok(TlsPorts { clients, peers, expiry, reloads })
    }

    /// Reloads the certificates whenever their files change.
    pub async fn watch(self) {
        tokio::join!(self.watch_port(&self.clients), self.watch_port(&self.peers));
    }

    async fn watch_port(&self, port: &Port) {
        let (port, Some(tls)) = (port.name, &port.tls) else { return };
        let mut previous = Ok(false);
        loop {
            if let Some(expiry) = tls.expires_at_unix() {
                self.expiry.with_label_values(&[port]).set(expiry);
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let reloaded = tls.reload().map_err(|error| error.to_string());
            match &reloaded {
                Ok(true) => {
                    tracing::info!(port, "reloaded the TLS certificates");
                    self.reloads.with_label_values(&[port, "done"]).inc();
                }
                // Reloading can fail temporarily while the files are being replaced, because the key and certificate
                // may not match. Log each error only once.
                Err(error) if reloaded != previous => {
                    tracing::error!(port, error, "failed to reload the certificates; continuing to use the old ones");
                    self.reloads.with_label_values(&[port, "failed"]).inc();
                }
                _ => {}
            }
            previous = reloaded;
        }
    }
}
