//! Loads and reloads the TLS certificates for the client and peer ports.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dwell_metrics::RegistryExt as _;
use dwell_transport::{ClientAuth, ConnectionLimiter, Tcp, Tls, TlsFiles, Transport};
use prometheus::{IntCounterVec, IntGaugeVec, Registry};
use tokio::time::Instant;

use crate::config::Config;
use crate::node::error::ServerError;

/// The interval between checks for changed certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long before a certificate expires the node starts to log a daily warning. It is below the 30 days at which
/// automatic renewal commonly happens.
const EXPIRY_WARNING: Duration = DAY.saturating_mul(28);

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
            node_authority: config
                .peer_tls_ca_file
                .clone()
                .filter(|_| config.node_authentication || config.node_membership),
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
        let mut warned_at: Option<Instant> = None;
        loop {
            if let Some(expiry) = tls.expires_at_unix() {
                self.expiry.with_label_values(&[port]).set(expiry);
                if let Some(days_left) = days_left_if_few(expiry)
                    && warned_at.is_none_or(|warned_at| warned_at.elapsed() >= DAY)
                {
                    tracing::warn!(port, days_left, "renew the TLS certificate; connections fail once it has expired");
                    warned_at = Some(Instant::now());
                }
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

/// Returns the whole days until a certificate expires, if that is within [`EXPIRY_WARNING`].
fn days_left_if_few(expiry_unix: i64) -> Option<u64> {
    let expiry = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(expiry_unix.try_into().ok()?))?;
    let left = expiry.duration_since(SystemTime::now()).unwrap_or_default();
    (left < EXPIRY_WARNING).then_some(left.as_secs() / DAY.as_secs())
}
