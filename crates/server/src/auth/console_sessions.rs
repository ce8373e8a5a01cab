//! Opens and ends the sessions of the web console, which the system Raft group stores with the users.
//!
//! People need the console most when the cluster has lost its quorum. A login then opens a session that only this node
//! knows. Administrators can neither list nor end it, so it ends when the quorum returns.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_http::{Proof, SessionSecret, SessionStore};
use dwell_machine::{Command, ConsoleSession, EndConsoleSessions};
use dwell_pools::Shares;
use dwell_transport::Remote;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::session_cache::SessionCache;
use super::{Access, Guard, Identified, unauthenticated};
use crate::audit::SessionEvent;
use crate::config::Config;
use crate::status::unavailable;

/// How long a login or logout waits for a leader. This covers an election.
const RETRY_PERIOD: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which pending activity and logouts are committed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of logins that a node commits concurrently. Users share them fairly.
const LOGINS_MAX: usize = 16;

/// The console sessions of a node that has authentication enabled. Cheap to clone.
#[derive(Clone)]
pub struct ConsoleSessions {
    guard: Arc<Guard>,
    catalog_sync: CatalogSync,
    logins: Shares<String>,
    idle_timeout_ms: u64,
    lifetime: Duration,
}

impl ConsoleSessions {
    /// Returns `None` if authentication is disabled.
    pub fn new(access: &Access, catalog_sync: &CatalogSync, config: &Config) -> Option<ConsoleSessions> {
        Some(ConsoleSessions {
            guard: access.guard.clone()?,
            catalog_sync: catalog_sync.clone(),
            logins: Shares::new(LOGINS_MAX),
            idle_timeout_ms: config.console_idle_timeout_ms,
            lifetime: Duration::from_millis(config.console_session_lifetime_ms),
        })
    }

    /// Keeps committing this node's pending changes. Never completes.
    pub async fn replicate(self) {
        let cache = &self.guard.directory.sessions;
        let started_at_ms = self.guard.group.clock.now_ms();
        loop {
            if let Some(tokens) = &self.guard.tokens {
                // Open calls watch the key themselves.
                cache.send_if_modified(|sessions| {
                    sessions.end_revoked(tokens.digests(), started_at_ms);
                    false
                });
            }
            sleep(FLUSH_INTERVAL).await;
            let pending = cache.borrow().pending();
            if let Some(command) = pending
                && self.catalog_sync.commit(command).await.is_ok()
            {
                cache.send_modify(SessionCache::end_local);
            }
            self.update_metric();
        }
    }

    fn update_metric(&self) {
        let now_ms = self.guard.group.clock.now_ms();
        self.guard.metrics.sessions.set(self.guard.directory.sessions.borrow().count(now_ms) as i64);
    }

    /// Returns the user that a proof identifies, and the name of the authentication method.
    async fn verify(&self, client: &Remote, proof: Proof) -> Result<(Identified, &'static str), Status> {
        match proof {
            Proof::Credentials(header) => {
                let headers = HeaderMap::from_iter([(AUTHORIZATION, header)]);
                let identified = self.guard.authenticate(&headers, client).await?;
                let method = if identified.key.is_some() { "token" } else { "password" };
                Ok((identified, method))
            }
            Proof::SingleSignOn { user: name } => {
                let user = self.guard.directory.find(&name);
                let user = user.ok_or_else(|| unauthenticated(format!("user `{name}` does not exist")))?;
                Ok((Identified { user, until: None, key: None }, "oidc"))
            }
        }
    }

    /// Returns a session without an ID that starts now, and does not outlive the login's token.
    fn describe(&self, client: &Remote, identified: Identified, method: &str) -> ConsoleSession {
        let Identified { user, until, key } = identified;
        let now_ms = self.guard.group.clock.now_ms();
        let left = until.map_or(Duration::MAX, |until| until.duration_since(SystemTime::now()).unwrap_or_default());
        ConsoleSession {
            id: String::new(),
            user: user.record.name.clone(),
            credentials: user.record.credentials_version(),
            method: method.to_owned(),
            token_key: key.map(|key| key.digest()).unwrap_or_default(),
            address: client.address.map(|address| address.ip().to_string()).unwrap_or_default(),
            created_at_ms: now_ms,
            used_at_ms: now_ms,
            idle_timeout_ms: self.idle_timeout_ms,
            lifetime_ms: self.lifetime.min(left).as_millis() as u64,
        }
    }

    /// Commits the command that `attempt` returns, and retries during a failover. Then waits for the other nodes to load
    /// the change, because the browser's next request can reach any of them.
    async fn commit(&self, mut attempt: impl FnMut() -> Command + Send) -> Result<(), Status> {
        let deadline = Instant::now() + RETRY_PERIOD;
        while let Err(status) = self.catalog_sync.commit(attempt()).await {
            if Instant::now() >= deadline {
                return Err(unavailable(status.message()));
            }
            sleep(RETRY_INTERVAL).await;
        }
        let unconfirmed = self.catalog_sync.confirm(|node_id| node_id != self.guard.group.node_id).await;
        if !unconfirmed.is_empty() {
            tracing::warn!(nodes = ?unconfirmed, "some nodes have not confirmed a change to a console session");
        }
        self.update_metric();
        Ok(())
    }
}

#[tonic::async_trait]
impl SessionStore for ConsoleSessions {
    fn cluster_id(&self) -> u64 {
        self.guard.group.identity.id_as_leader()
    }

    async fn open(&self, client: &Remote, proof: Proof) -> Result<SessionSecret, Status> {
        let (identified, method) = self.verify(client, proof).await?;
        let _turn = self.logins.wait_for(identified.user.record.name.clone(), 1).await;
        let (session, mut secret) = (self.describe(client, identified, method), SessionSecret::generate());
        // Each attempt has its own secret. Otherwise, a delayed attempt could open the session again after a logout.
        let mut attempt = || {
            secret = SessionSecret::generate();
            ConsoleSession { id: secret.id(), ..session.clone() }
        };
        let committed = self.commit(|| Command::OpenConsoleSession(Box::new(attempt()))).await;
        if let Err(status) = committed {
            tracing::warn!(
                error = status.message(),
                "cannot replicate a console session; it is valid only on this node"
            );
            self.guard.directory.sessions.send_modify(|cache| cache.open_local(attempt()));
        }
        // The user may have changed in the meantime.
        self.guard.by_session(&secret.id())?;
        self.guard.logins.session(SessionEvent::Login { credentials: method }, &session.user, client.address);
        Ok(secret)
    }

    async fn is_open(&self, id: &str) -> bool {
        let is_known = || self.guard.by_session(id).is_ok();
        is_known() || self.catalog_sync.await_recent().await && is_known()
    }

    fn touch(&self, id: &str) {
        let now_ms = self.guard.group.clock.now_ms();
        // The calls that wait for a session to end need not be woken.
        self.guard.directory.sessions.send_if_modified(|cache| {
            cache.touch(id, now_ms);
            false
        });
    }

    fn audit_csrf_refusal(&self, client: &Remote, id: &str) {
        if let Ok(Identified { user, .. }) = self.guard.by_session(id) {
            self.guard.logins.session(SessionEvent::CsrfRefused, &user.record.name, client.address);
        }
    }

    async fn end(&self, client: &Remote, id: &str) -> Result<(), Status> {
        let (mut user, mut is_replicated) = (None, false);
        self.guard
            .directory
            .sessions
            .send_modify(|cache| (user, is_replicated) = (cache.end(id), cache.is_replicated(id)));
        if let Some(user) = &user {
            self.guard.logins.session(SessionEvent::Logout, user, client.address);
        }
        // Anyone can send an unknown ID, so it must not cause a log entry.
        if is_replicated {
            let end = EndConsoleSessions { ids: vec![id.to_owned()], user: String::new() };
            return self.commit(|| Command::EndConsoleSessions(end.clone())).await;
        }
        if user.is_none() && !self.catalog_sync.await_recent().await {
            return Err(unavailable("this node's sessions may be out of date"));
        }
        Ok(())
    }
}
