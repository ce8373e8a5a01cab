//! A connection's user and virtual host, from its login until its cleanup.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{DEFAULT_NAMESPACE, Error};
use dwell_transport::{CertificateName, ConnectionLabels, Remote};
use futures::FutureExt as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::auth::account::Account;
use crate::auth::vhost::VhostPermit;
use crate::connection::Credentials;
use crate::error::{Code, Failure};
use crate::io::shutdown::cleanup_cutoff;
use crate::shared::Shared;
use crate::topology::Topology;

/// The time allowed for each step of a connection's cleanup.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that has not necessarily logged in.
#[derive(Clone)]
pub struct Peer {
    /// The gateway.
    pub shared: Arc<Shared>,
    /// The client's address.
    pub address: Option<SocketAddr>,
    /// The labels under which the connection is listed.
    pub labels: ConnectionLabels,
    /// The identity in the client's certificate, if certificate authentication is enabled.
    pub certificate: Option<CertificateName>,
    /// The token that is cancelled when shutdown begins or the node is removed.
    pub stopping: CancellationToken,
}

/// The user and the virtual host of a connection.
pub struct Login {
    /// The user's client and publisher in the virtual host.
    pub account: Arc<Account>,
    /// The connection's view of the virtual host.
    pub topology: Topology,
    /// The open virtual host, or `None` for `/`.
    entered: Option<OpenVhost>,
}

/// The state of a connection that has opened a virtual host other than `/`.
struct OpenVhost {
    /// The virtual host name as the client sent it.
    vhost: String,
    /// The permit that counts this connection toward the virtual host's connection limit. The gateway releases it
    /// before telling the client that the connection has closed. This lets the client reconnect immediately.
    permit: Option<VhostPermit>,
    /// The account created at login, before the virtual host was selected. It is kept alive because later connections
    /// go through it to find and reuse the user's account for this namespace.
    _first_account: Arc<Account>,
}

impl Login {
    /// Returns the virtual host's name as the client sent it.
    pub fn vhost(&self) -> &str {
        self.entered.as_ref().map_or("/", |entered| &entered.vhost)
    }
}

impl Peer {
    pub(crate) fn new(remote: &Remote, shared: Arc<Shared>, stopping: CancellationToken) -> Peer {
        let certificate = remote.certificate.clone().filter(|_| shared.accepts_certificates);
        Peer { shared, address: remote.address, labels: remote.labels.clone(), certificate, stopping }
    }

    /// Authenticates the client, in the virtual host `/`.
    ///
    /// # Errors
    ///
    /// Returns `ACCESS_REFUSED` for invalid credentials, or `CONNECTION_FORCED` if the cluster cannot verify them.
    pub async fn log_in(&self, credentials: Credentials) -> Result<Login, Failure> {
        let accounts = &self.shared.accounts;
        let account = match (credentials, self.certificate.clone()) {
            (Credentials::Password { user, password }, _) => accounts.log_in(user, password, self.address).await,
            (Credentials::Certificate, Some(certificate)) => {
                accounts.log_in_by_certificate(certificate, self.address).await
            }
            (Credentials::Anonymous, _) => accounts.log_in_anonymously(self.address).await,
            (Credentials::Certificate, None) => Err(Error::Unauthenticated("no client certificate".into())),
        };
        let account = account.map_err(|error| match error {
            // Do not log the failed login here, because the node has already logged it.
            Error::Unauthenticated(_) | Error::PermissionDenied(_) => Failure::access_refused("Login was refused"),
            error => {
                Failure::new(Code::ConnectionForced, format!("authentication is temporarily unavailable: {error}"))
            }
        })?;

        self.labels.set_user(&account.user);
        // Only other virtual hosts are opened through `enter`.
        self.labels.set_namespace(DEFAULT_NAMESPACE);
        Ok(Login { topology: self.topology(&account), account, entered: None })
    }

    /// Opens a virtual host other than `/`.
    ///
    /// # Errors
    ///
    /// Fails if the namespace does not exist, is unavailable or has reached its connection limit, or if the user has no
    /// permissions in it.
    pub async fn enter(&self, login: &mut Login, vhost: String, namespace: &str) -> Result<(), Failure> {
        let account = login.account.within(namespace);
        let topology = self.topology(&account);
        let permit = self.shared.vhost_connections.enter(topology.client(), &account.user, &vhost).await?;

        login.topology = topology;
        let _first_account = std::mem::replace(&mut login.account, account);
        self.labels.set_namespace(namespace);
        login.entered = Some(OpenVhost { vhost, permit: Some(permit), _first_account });
        Ok(())
    }

    /// Replaces the token of an account that has one.
    ///
    /// # Errors
    ///
    /// Returns `NOT_ALLOWED` if `secret` is not a valid token for the same user.
    pub async fn renew(&self, account: &Account, secret: &[u8]) -> Result<(), Failure> {
        let renewed = self.shared.accounts.renew(account, &String::from_utf8_lossy(secret), self.address).await;
        renewed.map_err(|_| Failure::new(Code::NotAllowed, "New secret was refused by one of the backends"))
    }

    /// Waits a limited time for `settling`, which requeues the connection's deliveries, and then deletes its exclusive
    /// queues. Returns whether `settling` finished.
    pub async fn clean_up(&self, login: Option<&mut Login>, settling: impl Future<Output = ()>) -> bool {
        let cutoff = cleanup_cutoff(self.stopping.clone(), self.shared.is_removed.clone()).boxed().shared();
        let is_settled = run_step(settling, cutoff.clone()).await;
        if !is_settled {
            tracing::warn!(
                client = self.address.map(tracing::field::display),
                "timed out requeuing an AMQP client's messages; they will be redelivered after the session timeout"
            );
        }

        if let Some(login) = login {
            login.entered.iter_mut().for_each(|entered| entered.permit = None);
            // The cluster deletes any remaining queues when their owner's session times out.
            run_step(login.topology.delete_exclusive_queues(), cutoff).await;
        }
        is_settled
    }

    fn topology(&self, account: &Account) -> Topology {
        Topology::new(account.client_for(self.address), account.user.clone())
    }
}

/// Runs `step` until [`CLEANUP_TIMEOUT`] or `cutoff`, whichever comes first. Returns whether it finished.
async fn run_step(step: impl Future<Output = ()>, cutoff: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        finished = timeout(CLEANUP_TIMEOUT, step) => finished.is_ok(),
        () = cutoff => false,
    }
}
