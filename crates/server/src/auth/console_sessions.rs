//! Opens and ends the sessions of the web console, which the system Raft group stores with the users.
//!
//! People need the console most when the cluster has lost its quorum. A login then opens a session that only this node
//! knows. Administrators can neither list nor end it, so it ends when the quorum returns.
//!
//! A node that is cut off cannot learn that a session has ended, so it soon suspends all replicated sessions. It keeps
//! its own logouts on disk until it can commit them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_http::{Proof, SessionSecret, SessionStore};
use dwell_machine::{Command, ConsoleSession, EndConsoleSessions, TouchConsoleSessions};
use dwell_pools::Shares;
use dwell_storage::data_directory::DataDirectory;
use dwell_transport::Remote;
use dwell_transport::logging::list;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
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
    data_directory: DataDirectory,
    /// The pending logouts that are on disk. The lock is held while they are written.
    saved_logouts: Arc<Mutex<BTreeSet<String>>>,
    idle_timeout_ms: u64,
    lifetime: Duration,
}

impl ConsoleSessions {
    /// Returns `None` if authentication is disabled.
    pub fn new(access: &Access, catalog_sync: &CatalogSync, config: &Config) -> Option<ConsoleSessions> {
        let guard = access.guard.clone()?;
        let data_directory = DataDirectory::new(&config.data_dir);
        let logouts = data_directory.pending_logouts().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the pending logouts; check `dwell user session list`");
            BTreeSet::new()
        });
        guard.directory.sessions.send_modify(|cache| cache.restore_logouts(logouts.clone()));
        Some(ConsoleSessions {
            guard,
            data_directory,
            saved_logouts: Arc::new(Mutex::new(logouts)),
            catalog_sync: catalog_sync.clone(),
            logins: Shares::new(LOGINS_MAX),
            idle_timeout_ms: config.console_idle_timeout_ms,
            lifetime: Duration::from_millis(config.console_session_lifetime_ms),
        })
    }

    /// Keeps committing this node's pending changes, and checking that its copy is current. Never completes.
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
            if !self.check_current().await {
                // Wakes the open calls, which end if their sessions are now suspended.
                cache.send_if_modified(|sessions| sessions.is_suspended());
            }
            self.save_logouts().await;
            sleep(FLUSH_INTERVAL).await;
            let pending = cache.borrow().pending();
            if let Some(command) = pending
                && self.commit_once(command).await.is_ok()
            {
                cache.send_modify(SessionCache::end_local);
            }
            self.update_metric();
        }
    }

    /// Returns whether this node's copy of the sessions is current, and notes it if so.
    async fn check_current(&self) -> bool {
        let asked_at = Instant::now();
        if !self.catalog_sync.await_recent().await {
            return false;
        }
        let is_suspended = self.guard.directory.sessions.borrow().is_suspended();
        if is_suspended {
            // Contact with a leader does not prove that this node has loaded everything that it missed. A commit does.
            return self.commit_once(Command::TouchConsoleSessions(TouchConsoleSessions::default())).await.is_ok();
        }
        self.mark_current(asked_at);
        true
    }

    async fn commit_once(&self, command: Command) -> Result<(), Status> {
        let asked_at = Instant::now();
        self.catalog_sync.commit(command).await?;
        self.mark_current(asked_at);
        Ok(())
    }

    fn mark_current(&self, at: Instant) {
        self.guard.directory.sessions.send_if_modified(|cache| {
            cache.mark_current(at);
            false
        });
    }

    /// Writes the pending logouts to disk if they have changed. After a failure, the next call tries again.
    async fn save_logouts(&self) {
        if self.saved_logouts.try_lock().is_some_and(|saved| *saved == self.logouts()) {
            return;
        }
        let sessions = self.clone();
        let saving = tokio::task::spawn_blocking(move || {
            let mut saved = sessions.saved_logouts.lock();
            let logouts = sessions.logouts();
            match sessions.data_directory.write_pending_logouts(&logouts) {
                Ok(()) => *saved = logouts,
                Err(error) => tracing::warn!(%error, "cannot save the pending logouts; a restart would lose them"),
            }
        });
        // This fails only if the node is stopping.
        let _ = saving.await;
    }

    fn logouts(&self) -> BTreeSet<String> {
        self.guard.directory.sessions.borrow().logouts().clone()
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
        while let Err(status) = self.commit_once(attempt()).await {
            if Instant::now() >= deadline {
                return Err(unavailable(status.message()));
            }
            sleep(RETRY_INTERVAL).await;
        }
        let unconfirmed = self.catalog_sync.confirm(|node_id| node_id != self.guard.group.node_id).await;
        if !unconfirmed.is_empty() {
            let nodes = list(&unconfirmed);
            tracing::info!(nodes, "some nodes have not confirmed a change to a console session");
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
        let session = self.describe(client, identified, method);
        let mut secret = SessionSecret::generate();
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
        if is_known() {
            return true;
        }
        // A restart must not send people to the login page.
        let _ = timeout(RETRY_PERIOD, self.catalog_sync.started()).await;
        // Anyone can send an unknown ID, so it must not cause a log entry.
        let is_replicated = || self.guard.directory.sessions.borrow().is_replicated(id);
        self.catalog_sync.await_recent().await && is_replicated() && self.check_current().await && is_known()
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
        let mut user = None;
        let mut is_replicated = false;
        self.guard
            .directory
            .sessions
            .send_modify(|cache| (user, is_replicated) = (cache.end(id), cache.is_replicated(id)));
        if let Some(user) = &user {
            self.guard.logins.session(SessionEvent::Logout, user, client.address);
        }
        // Anyone can send an unknown ID, so it must not cause a log entry.
        if is_replicated {
            self.save_logouts().await;
            let end = EndConsoleSessions { ids: vec![id.to_owned()], user: String::new() };
            return self.commit(|| Command::EndConsoleSessions(end.clone())).await;
        }
        if user.is_none() && !self.catalog_sync.await_recent().await {
            return Err(unavailable("this node's sessions may be out of date"));
        }
        Ok(())
    }
}
