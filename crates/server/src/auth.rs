//! Authentication and authorization.
//!
//! - A [`Login`] authenticates a call on the node that the client connected to. The login is revoked when the user's
//!   account is modified.
//! - A [`Caller`] checks each request against its [`requirements`], on the node that executes the request.
//! - [`UserDirectory`] caches this node's copy of the users.
//! - [`ConsoleSessions`] opens and ends the sessions of the web console.
//! - [`Patterns`] caches the compiled permission patterns.

mod node_identity;
mod caller;
mod session_cache;
mod directory;
mod login;
mod metrics;
pub mod requirements;
mod password;
mod patterns;
mod permissions;
mod owners;
mod token;
mod console_sessions;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use dwell_consensus::group::{Consistency, Group};
use dwell_machine::{ExternalIdentity, OwnedWork, Suspension, UserRecord};
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::v1::ErrorReason;
use dwell_transport::{CertificateName, Remote};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::sync::{Notify, watch};
use tonic::Status;

pub use self::caller::Caller;
pub use self::console_sessions::ConsoleSessions;
pub use self::login::Login;
pub use self::login::hashing_limiter::PasswordError;
pub use self::metrics::AccessMetrics;
pub use self::node_identity::{MEMBERSHIP_USER, NODE_USER};
pub use self::password::{RabbitMqHash, Secret, hash};
pub use self::patterns::{Patterns, compile};
pub use self::permissions::Permissions;
pub use self::requirements::Requirement;
pub use self::token::{KeysError, TokenSettings, Tokens};
pub use crate::audit::SessionEvent;

use self::directory::{User, UserDirectory};
use self::login::throttle::LoginThrottle;
use self::password::{Credentials, Passwords};
use self::requirements::shown;
use self::token::KeyInUse;
use crate::admission::principal::address_of;
use crate::audit::{AuditLog, LoginAudit};

/// How often to check the JWKS file for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// The longest sleep before a login lapses. Cluster time can be set or change its rate meanwhile.
const LAPSE_SLEEP_MAX: Duration = Duration::from_secs(60);
/// The timeout for catching up with the Raft log when this node needs an up-to-date list of users.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle that enforces access control for one namespace. Cheap to clone.
#[derive(Clone)]
pub struct Access {
    /// The namespace whose permissions apply.
    namespace: Arc<str>,
    /// The authentication state, or `None` if authentication is disabled and every request is allowed.
    guard: Option<Arc<Guard>>,
}

/// The state needed to authenticate and authorize users.
struct Guard {
    directory: UserDirectory,
    patterns: Patterns,
    passwords: Arc<Passwords>,
    login_throttle: Arc<LoginThrottle>,
    audit: Arc<AuditLog>,
    logins: LoginAudit,
    /// The token verifier, or `None` if tokens are not accepted.
    tokens: Option<Tokens>,
    /// The built-in identity that a node's certificate authenticates as.
    node_user: &'static str,
    metrics: AccessMetrics,
    /// The system Raft group, which stores the user accounts.
    group: Group,
}

/// The authenticated identity of a caller.
struct Identified {
    user: Arc<User>,
    /// The expiry time of the token or certificate, if one was used.
    until: Option<SystemTime>,
    /// The key that verified the token, if one was used.
    key: Option<KeyInUse>,
}

impl Access {
    /// Creates an `Access` that has authentication disabled and allows every request.
    pub fn off() -> Access {
        Access { namespace: DEFAULT_NAMESPACE.into(), guard: None }
    }

    /// Creates an instance with authentication enabled. The caller must send a notification on `changed` whenever a
    /// user may have been added, modified or removed. An external user's login lapses after `login_lifetime_ms`.
    /// A node's certificate authenticates as `node_user`.
    pub async fn on(
        tokens: Option<Tokens>,
        login_lifetime_ms: u64,
        node_user: &'static str,
        metrics: AccessMetrics,
        group: Group,
        changed: Arc<Notify>,
    ) -> Access {
        let login_throttle = Arc::new(LoginThrottle::new(metrics.authentications.with_label_values(&["refused"])));
        tokio::spawn(LoginThrottle::sweep(Arc::downgrade(&login_throttle)));
        let passwords = Passwords::new(login_throttle.clone());
        let audit = AuditLog::start(metrics.audit_records.clone());
        let logins = LoginAudit::new(audit.clone());
        let directory = UserDirectory::new(login_lifetime_ms);
        let patterns = Patterns::default();
        let guard = Arc::new(Guard {
            directory,
            patterns,
            passwords,
            login_throttle,
            audit,
            logins,
            tokens,
            node_user,
            metrics,
            group,
        });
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

    /// Records the start or end of a console session in the audit log.
    pub fn audit_session(&self, event: SessionEvent<'_>, user: &str, client: &Remote) {
        if let Some(guard) = &self.guard {
            guard.logins.session(event, user, client.address);
        }
    }

    /// Writes the audit log's pending summaries, which a node must do before it exits.
    pub fn flush_audit(&self) {
        if let Some(guard) = &self.guard {
            guard.audit.flush();
            guard.login_throttle.flush();
        }
    }

    /// Returns a handle that checks permissions in `namespace`. Both handles share the same users.
    pub fn within(&self, namespace: &str) -> Access {
        Access { namespace: dwell_machine::namespace_of(namespace).into(), guard: self.guard.clone() }
    }

    /// Returns whether `user` exists and meets a requirement. Always true if authentication is disabled.
    pub fn allows(&self, user: &str, need: &Requirement<'_>) -> bool {
        self.with_permissions(user, |meets| meets(need))
    }

    /// Calls `run` with a check that is equivalent to [`Self::allows`], but looks up the user and patterns only once.
    fn with_permissions<T>(&self, user: &str, run: impl FnOnce(&dyn Fn(&Requirement<'_>) -> bool) -> T) -> T {
        let Some(guard) = &self.guard else { return run(&|_| true) };
        let Some(user) = guard.directory.find_caller(user) else { return run(&|_| false) };
        let permissions = Permissions::new(&user.record, &self.namespace, &guard.patterns);
        run(&|need| permissions.allow(need))
    }

    /// Returns the reason why `work` must not run for its owner. Without authentication, a suspension stays as it is.
    pub fn suspension(&self, work: &OwnedWork) -> Option<Suspension> {
        let Some(guard) = &self.guard else { return work.suspension };
        if work.owner.name == NODE_USER && guard.node_user != NODE_USER {
            return Some(Suspension::PermissionLost);
        }
        let user = guard.directory.find_caller(&work.owner.name);
        owners::suspension(work, user.as_deref(), &self.namespace, &guard.patterns)
    }

    /// Returns the non-empty write patterns in this namespace by user name, or `None` if authentication is disabled.
    pub fn write_patterns(&self) -> Option<BTreeMap<String, String>> {
        let guard = self.guard.as_ref()?;
        let users = guard.directory.all();
        let patterns = users.iter().filter_map(|(name, user)| {
            let pattern = Permissions::new(&user.record, &self.namespace, &guard.patterns).write_pattern()?;
            Some((name.clone(), pattern.to_owned()))
        });
        Some(patterns.collect())
    }

    /// Returns the user of an account at an identity provider.
    pub fn external_user(&self, identity: &ExternalIdentity) -> Option<UserRecord> {
        let users = self.guard.as_ref()?.directory.all();
        users.values().map(|user| &user.record).find(|user| user.external.as_ref() == Some(identity)).cloned()
    }

    /// Subscribes to changes in this node's user cache. Returns `None` if authentication is disabled.
    pub fn changes(&self) -> Option<watch::Receiver<()>> {
        self.guard.as_ref().map(|guard| guard.directory.changes())
    }

    /// Refreshes the user cache and returns whether it is up to date. This requires that the node is in contact with
    /// the system Raft group's leader and has applied all entries that the leader has committed.
    pub async fn catch_up(&self) -> bool {
        let Some(guard) = &self.guard else { return true };
        let has_leader_contact = guard.group.health().has_leader_contact().await;
        let known = guard.group.status().committed_index;
        let applied =
            guard.group.raft().wait(Some(CATCH_UP_TIMEOUT)).applied_index_at_least(Some(known), "users").await;
        guard.directory.refresh(&guard.group).await;
        has_leader_contact && applied.is_ok() && !guard.directory.is_empty()
    }

    /// Refreshes the user cache, and returns a cluster time up to which it includes every change.
    pub async fn known_until_ms(&self) -> u64 {
        let Some(guard) = &self.guard else { return u64::MAX };
        let applied_ms = guard.group.read(Consistency::Stale, |machine| machine.now_ms()).await.unwrap_or(0);
        guard.directory.refresh(&guard.group).await;
        applied_ms
    }

    /// Refreshes the user cache immediately, so that a caller that just changed a user sees the change.
    pub async fn refresh(&self) {
        if let Some(guard) = &self.guard {
            guard.directory.refresh(&guard.group).await;
        }
    }
}

/// Refreshes the user cache whenever the users may have changed, and whenever a login lapses.
async fn follow(guard: Weak<Guard>, changed: Arc<Notify>) {
    loop {
        let next_lapse = {
            let Some(guard) = guard.upgrade() else { return };
            guard.directory.refresh(&guard.group).await
        };
        match next_lapse {
            Some(left) => drop(tokio::time::timeout(left.min(LAPSE_SLEEP_MAX), changed.notified()).await),
            None => changed.notified().await,
        }
    }
}

/// Reloads the JWKS file periodically. A recurring error is logged only once.
async fn reload_keys(guard: Weak<Guard>) {
    let mut last_problem = None;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(guard) = guard.upgrade() else { return };
        let Some(tokens) = &guard.tokens else { return };
        let problem = match tokens.reload() {
            Ok(false) => None,
            Ok(true) => {
                tracing::info!("reloaded the JWKS file");
                guard.metrics.key_reloads.with_label_values(&["done"]).inc();
                None
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = problem.as_ref().filter(|_| problem != last_problem) {
            tracing::error!(error, "failed to reload the JWKS file; the previous keys remain in use");
            guard.metrics.key_reloads.with_label_values(&["failed"]).inc();
        }
        last_problem = problem;
    }
}

impl Guard {
    /// Authenticates a call, and records the outcome in the metrics, the audit log and the login throttle.
    async fn authenticate(&self, headers: &HeaderMap, remote: &Remote) -> Result<Identified, Status> {
        let outcome = self.identify(headers, remote).await;
        let credentials = || headers.get(AUTHORIZATION).and_then(Credentials::parse);
        let count = |outcome: &str| self.metrics.authentications.with_label_values(&[outcome]).inc();
        match &outcome {
            Ok(identified) => {
                count("accepted");
                // A session's login was recorded when it was opened.
                if let (Some(from), None) = (remote.address, &remote.session_id) {
                    let kind = match identified.key {
                        Some(_) => "token",
                        None if headers.contains_key(AUTHORIZATION) => "password",
                        None => "certificate",
                    };
                    self.logins.authenticated(&identified.user.record.name, from, kind);
                }
            }
            Err(status) if status.code() == tonic::Code::Unavailable => count("not_decided"),
            // `Passwords` records these failures, because the client need not wait for them.
            Err(_) if matches!(credentials(), Some(Credentials::Password { .. })) => {}
            Err(_) => self.login_throttle.record(address_of(Some(remote)), "", false),
        }
        outcome
    }

    /// Verifies a call's credentials. The `authorization` header takes precedence over the client certificate, because
    /// the certificate may belong to a proxy.
    async fn identify(&self, headers: &HeaderMap, remote: &Remote) -> Result<Identified, Status> {
        if let Some(id) = &remote.session_id {
            return self.by_session(id);
        }
        if !headers.contains_key(AUTHORIZATION)
            && let Some(certificate) = &remote.node_certificate
            && certificate.matches_known_host()
            && let Some(user) = self.directory.find_caller(self.node_user)
        {
            check_expiry(certificate.until)?;
            return Ok(Identified { user, until: Some(certificate.until), key: None });
        }
        if self.directory.is_empty() {
            return Err(crate::status::unavailable("this node has not loaded any users yet"));
        }
        let by_name = |name: &str| self.directory.find(name);
        match (headers.get(AUTHORIZATION).map(Credentials::parse), &remote.certificate) {
            (Some(Some(Credentials::Password { user, password })), _) => {
                self.by_password(&user, password, remote).await
            }
            (Some(Some(Credentials::Token(token))), _) => self.by_token(&token),
            (Some(None), _) => {
                Err(unauthenticated("the `authorization` header must contain `Basic` or `Bearer` credentials"))
            }
            (None, Some(CertificateName { name, until })) => match by_name(name) {
                Some(user) if !user.allows_method(|auth_methods| auth_methods.certificate) => {
                    Err(unauthenticated(format!("user `{name}` is not allowed to authenticate with a certificate")))
                }
                Some(user) => check_expiry(*until).map(|()| Identified { user, until: Some(*until), key: None }),
                None => Err(unauthenticated(format!("user `{name}` (the certificate's common name) does not exist"))),
            },
            (None, None) if remote.node_certificate.is_some() => Err(unauthenticated(
                "the client certificate is not valid for the host of any cluster member; use a member's peer \
                 certificate, a password or a token",
            )),
            (None, None) => Err(unauthenticated(
                "authentication required: provide a user name and password, a token, or a client certificate",
            )),
        }
    }

    async fn by_password(&self, name: &str, password: String, remote: &Remote) -> Result<Identified, Status> {
        let user = self.directory.find(name);
        let verified = self.passwords.verify(shown(name), user.as_deref(), password, remote).await;
        let is_valid = verified.map_err(|error| error.reason().status(error))?;
        let user = user.filter(|_| is_valid).ok_or_else(|| unauthenticated("invalid user name or password"))?;
        Ok(Identified { user, until: None, key: None })
    }

    fn by_session(&self, id: &str) -> Result<Identified, Status> {
        let now_ms = self.group.clock.now_ms();
        let session = self.directory.sessions.borrow().find(id, now_ms).ok_or_else(session_ended)?;
        let user =
            self.directory.find(&session.user).filter(|it| it.record.credentials_version() == session.credentials);
        let key = match session.token_key.as_slice() {
            [] => None,
            digest => Some(self.tokens.as_ref().and_then(|tokens| tokens.key(digest)).ok_or_else(session_ended)?),
        };
        Ok(Identified { user: user.ok_or_else(session_ended)?, until: None, key })
    }

    fn by_token(&self, token: &str) -> Result<Identified, Status> {
        let tokens =
            self.tokens.as_ref().ok_or_else(|| unauthenticated("token authentication is not enabled on this node"))?;
        let proven = tokens.verify(token).map_err(|error| unauthenticated(error.to_string()))?;
        let user = self.directory.find(&proven.user);
        let user = user
            .ok_or_else(|| unauthenticated(format!("user `{}` (the token's subject) does not exist", proven.user)))?;
        if !user.allows_method(|auth_methods| auth_methods.token) {
            return Err(unauthenticated(format!("user `{}` is not allowed to authenticate with a token", proven.user)));
        }
        Ok(Identified { user, until: Some(proven.expires_at), key: Some(proven.key) })
    }
}

/// Fails if the connection's certificate has expired. The error is retryable, because the listener is about to close the
/// connection, and the client may present a renewed certificate on the next one.
fn check_expiry(until: SystemTime) -> Result<(), Status> {
    if until < SystemTime::now() {
        return Err(crate::status::unavailable("the client certificate has expired; reconnect with a valid one"));
    }
    Ok(())
}

fn session_ended() -> Status {
    unauthenticated("the session has ended; log in again")
}

fn unauthenticated(problem: impl std::fmt::Display) -> Status {
    ErrorReason::Unauthenticated.status(problem)
}
