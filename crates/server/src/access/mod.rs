//! Who may do what: users prove who they are, and each request is looked at before its service sees it.
//!
//! - [`Authenticate`] stands at the client port. It finds out whose call it is, and says so in the call's metadata; what
//!   clients say there themselves is taken away. It ends the responses to users that are not what they were.
//! - [`Gated`] stands around each service, at the client port and at the peer port, where nodes pass on the calls of
//!   their clients. It checks every request, those that come later in a stream too, against the table of [`needs`].
//!   It also refuses a request whose field `namespace` names another one than the service is of.
//! - [`Directory`] holds the users as this node has applied them, and [`Patterns`] those of their patterns that are in use.

mod audit;
mod authenticate;
mod directory;
mod first;
mod gate;
mod metrics;
mod needs;
mod password;
mod patterns;
mod refusals;
mod rights;
mod token;
mod turns;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use dwell_consensus::group::Group;
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_transport::{CertificateName, Remote};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::sync::{Notify, watch};
use tonic::Status;

pub use self::authenticate::Authenticate;
pub use self::first::FirstUser;
pub use self::gate::{Caller, Gated};
pub use self::metrics::AccessMetrics;
pub use self::password::{PasswordError, RabbitMqHash, Secret, hash};
pub use self::patterns::compile;
pub use self::token::{KeysError, TokenSettings, Tokens};

use self::audit::Audit;
use self::directory::{Directory, User};
use self::needs::{Need, shown};
use self::password::{Passwords, Proof};
use self::patterns::Patterns;
use self::refusals::Refusals;
use self::rights::Rights;
use self::token::KeyInUse;
use crate::asker::{Asker, address_of};

/// How often the file with the keys for tokens is looked at.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How long this node may take to apply what it knows to be committed, when its users are to be current.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether users are told apart, and how; cheap to clone.
#[derive(Clone)]
pub struct Access {
    /// Where requests are judged.
    namespace: Arc<str>,
    /// `None`: nobody is told apart, and everybody may do everything.
    guard: Option<Arc<Guard>>,
}

/// What it takes to tell users apart.
struct Guard {
    directory: Directory,
    patterns: Patterns,
    passwords: Passwords,
    refusals: Refusals,
    audit: Audit,
    /// `None`: no tokens are taken.
    tokens: Option<Tokens>,
    metrics: AccessMetrics,
    /// The system group, which has the users.
    group: Group,
}

/// Who called, as far as it is proved.
struct Identified {
    user: Arc<User>,
    /// A token, or a certificate, proves for a while only.
    until: Option<SystemTime>,
    /// Of a token.
    key: Option<KeyInUse>,
}

impl Access {
    /// Everybody may do everything.
    pub fn off() -> Access {
        Access { namespace: DEFAULT_NAMESPACE.into(), guard: None }
    }

    /// Users must prove who they are. `changed` is notified when there may be other users than before.
    pub async fn on(tokens: Option<Tokens>, metrics: AccessMetrics, group: Group, changed: Arc<Notify>) -> Access {
        let (directory, passwords) = (Directory::default(), Passwords::new(metrics.verified.clone()));
        let (patterns, refusals, audit) = Default::default();
        let guard = Arc::new(Guard { directory, patterns, passwords, refusals, audit, tokens, metrics, group });
        guard.directory.refresh(&guard.group).await;
        tokio::spawn(follow(Arc::downgrade(&guard), changed));
        if guard.tokens.is_some() {
            tokio::spawn(reload_keys(Arc::downgrade(&guard)));
        }
        Access { guard: Some(guard), ..Access::off() }
    }

    /// Returns whether calls are authenticated.
    pub fn is_on(&self) -> bool {
        self.guard.is_some()
    }

    /// The same users, by their permissions in this namespace.
    pub fn within(&self, namespace: &str) -> Access {
        Access { namespace: namespace.into(), guard: self.guard.clone() }
    }

    /// True if there is such a user and he may write there, or if nobody is told apart.
    pub fn may_write(&self, user: &str, name: &str) -> bool {
        let Some(guard) = &self.guard else { return true };
        let Some(user) = guard.directory.find(user) else { return false };
        Rights::of(&user.record, &self.namespace, &guard.patterns).cover(&Need::Write(name))
    }

    /// Marked as changed whenever this node has taken in other users than before. `None` if nobody is told apart.
    pub fn changes(&self) -> Option<watch::Receiver<()>> {
        self.guard.as_ref().map(|guard| guard.directory.changes())
    }

    /// Takes in the users, and tells whether they are current: this node hears the system group's leader, and has applied all
    /// that it knows of.
    pub async fn catch_up(&self) -> bool {
        let Some(guard) = &self.guard else { return true };
        let hears_leader = guard.group.hears_leader().await;
        let known = guard.group.status().committed_index;
        let applied = guard.group.raft.wait(Some(CATCH_UP_TIMEOUT)).applied_index_at_least(Some(known), "users").await;
        guard.directory.refresh(&guard.group).await;
        hears_leader && applied.is_ok() && !guard.directory.is_empty()
    }

    /// Takes in at once what has just been applied here, so that who changed it sees it.
    pub async fn refresh(&self) {
        if let Some(guard) = &self.guard {
            guard.directory.refresh(&guard.group).await;
        }
    }
}

/// Takes in the users whenever there may be others.
async fn follow(guard: Weak<Guard>, changed: Arc<Notify>) {
    loop {
        changed.notified().await;
        let Some(guard) = guard.upgrade() else { return };
        guard.directory.refresh(&guard.group).await;
    }
}

/// Looks at the file with the issuer's keys. What is wrong with it is told once.
async fn reload_keys(guard: Weak<Guard>) {
    let mut last_problem = None;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(guard) = guard.upgrade() else { return };
        let Some(tokens) = &guard.tokens else { return };
        let problem = match tokens.reload() {
            Ok(false) => None,
            Ok(true) => {
                tracing::info!("new keys for tokens are in use");
                guard.metrics.key_reloads.with_label_values(&["done"]).inc();
                None
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = problem.as_ref().filter(|_| problem != last_problem) {
            tracing::error!(error, "the keys for tokens are not reloaded: the old ones stay in use");
            guard.metrics.key_reloads.with_label_values(&["failed"]).inc();
        }
        last_problem = problem;
    }
}

impl Guard {
    /// The user that a call comes from, if it is proved.
    async fn authenticate(&self, headers: &HeaderMap, remote: &Remote) -> Result<Identified, Status> {
        let address = address_of(Some(remote));
        let outcome = self.identify(headers, remote, address).await;
        let label = match &outcome {
            Ok(_) => "accepted",
            Err(status) if status.code() == tonic::Code::Unauthenticated => {
                let name = match headers.get(AUTHORIZATION).and_then(Proof::of) {
                    Some(Proof::Password { user, .. }) => user,
                    Some(Proof::Token(_)) | None => String::new(),
                };
                self.refusals.note(address, shown(&name), self.directory.find(&name).is_some());
                "refused"
            }
            Err(_) => "not_decided",
        };
        self.metrics.authentications.with_label_values(&[label]).inc();
        outcome
    }

    /// What a call says itself counts before the certificate of its connection, which may be that of a proxy.
    async fn identify(&self, headers: &HeaderMap, remote: &Remote, address: IpAddr) -> Result<Identified, Status> {
        if self.directory.is_empty() {
            return Err(crate::status::unavailable("this node does not know of any users yet"));
        }
        let by_name = |name: &str| self.directory.find(name);
        match (headers.get(AUTHORIZATION).map(Proof::of), &remote.certificate) {
            (Some(Some(Proof::Password { user, password })), _) => self.by_password(&user, password, address).await,
            (Some(Some(Proof::Token(token))), _) => self.by_token(&token),
            (Some(None), _) => Err(unproved("the metadata `authorization` is neither `Basic` nor `Bearer`")),
            (None, Some(CertificateName { name, until })) => match by_name(name) {
                Some(_) if *until < SystemTime::now() => {
                    Err(unproved("the certificate of the connection has ended: connect again with another one"))
                }
                Some(user) if !user.proves_by(|proofs| proofs.certificate) => {
                    Err(unproved(format!("user `{name}` does not prove who it is by a certificate")))
                }
                Some(user) => Ok(Identified { user, until: Some(*until), key: None }),
                None => Err(unproved(format!("there is no user `{name}`, the common name of the certificate"))),
            },
            (None, None) => Err(unproved(
                "this node takes calls from users only: name one by password, by token, or by a certificate",
            )),
        }
    }

    async fn by_password(&self, name: &str, password: String, address: IpAddr) -> Result<Identified, Status> {
        let user = self.directory.find(name);
        let pause = self.refusals.pause(address, shown(name));
        let verified = self.passwords.verify(user.as_deref(), password, Asker::Address(address), pause).await;
        let user = user.filter(|user| matches!(verified, Ok(true)) && user.proves_by(|proofs| proofs.password));
        verified.map_err(crate::status::RequestError::from)?;
        let user = user.ok_or_else(|| unproved("there is no such user, or its password is another one"))?;
        self.refusals.forget(address, shown(name));
        Ok(Identified { user, until: None, key: None })
    }

    fn by_token(&self, token: &str) -> Result<Identified, Status> {
        let tokens = self.tokens.as_ref().ok_or_else(|| unproved("this node takes no tokens"))?;
        let proven = tokens.verify(token).map_err(|error| unproved(error.to_string()))?;
        let user = self.directory.find(&proven.user);
        let user = user.ok_or_else(|| unproved(format!("there is no user `{}`, whom the token names", proven.user)))?;
        if !user.proves_by(|proofs| proofs.token) {
            return Err(unproved(format!("user `{}` does not prove who it is by a token", proven.user)));
        }
        Ok(Identified { user, until: Some(proven.expires_at), key: Some(proven.key) })
    }
}

fn unproved(problem: impl Into<String>) -> Status {
    Status::unauthenticated(problem)
}
