//! Turns a login at the identity provider into a user of this cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_http::SingleSignOn;
use dwell_machine::{Command, SyncExternalUser, UserRecord};
use dwell_metrics::RegistryExt as _;
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::v1::ErrorReason;
use dwell_transport::Remote;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use tonic::{Code, Status};

use super::mapping::{GroupMapping, user_name};
use super::provider::{ExternalAccount, IdentityProvider, SignOnError};
use super::throttle::SignOnThrottle;
use crate::admission::principal::address_of;
use crate::auth::{Access, SessionEvent};
use crate::broker::resources::Resources;
use crate::config::{Config, OIDC_CALLBACK_PATH};
use crate::status::{overloaded, unavailable};

/// The minimum time between warnings about the provider, which anyone can trigger.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// A node's single sign-on.
pub struct SignOnService {
    provider: Arc<dyn IdentityProvider>,
    mapping: GroupMapping,
    console_url: String,
    access: Access,
    catalog_sync: CatalogSync,
    throttle: SignOnThrottle,
    logins: IntCounterVec,
    warned_at: Mutex<Option<Instant>>,
}

impl SignOnService {
    /// Registers the metric, and returns the service if there is a provider.
    pub fn new(
        config: &Config,
        provider: Option<Arc<dyn IdentityProvider>>,
        mapping: GroupMapping,
        system: &Resources,
        registry: &Registry,
    ) -> prometheus::Result<Option<SignOnService>> {
        let help = "Single sign-on attempts, by outcome: `accepted`, `refused` (an invalid response, or an account \
            without access) or `failed` (the identity provider or the cluster was unavailable).";
        let logins =
            registry.counter_by("dwell_oidc_logins_total", help, "outcome", &["accepted", "refused", "failed"])?;
        Ok(provider.zip(config.oidc_redirect_url.as_deref()).map(|(provider, redirect_url)| SignOnService {
            provider,
            mapping,
            console_url: redirect_url.trim_end_matches(OIDC_CALLBACK_PATH).to_owned(),
            access: system.access.clone(),
            catalog_sync: system.catalog_sync.clone(),
            throttle: SignOnThrottle::new(),
            logins,
            warned_at: Mutex::default(),
        }))
    }

    async fn log_in(&self, client: &Remote, secret: &str, query: &str) -> Result<String, Status> {
        let address = address_of(Some(client));
        if !self.throttle.admit(address) {
            let reason = "too many logins have failed or are in progress; wait a few seconds and log in again";
            self.access.audit_session(SessionEvent::Refused { reason }, "", client);
            return Err(overloaded(reason.to_owned()));
        }
        match self.provider.verify(secret, query).await {
            Ok(account) => self.provision(client, &account).await.inspect(|_| self.throttle.refund(address)),
            Err(SignOnError::Refused(reason)) => Err(self.refuse(client, "", &reason)),
            Err(error @ SignOnError::Unavailable(_)) => Err(self.report(&error)),
        }
    }

    /// Creates, updates or removes the user of an account, and returns its name.
    async fn provision(&self, client: &Remote, account: &ExternalAccount) -> Result<String, Status> {
        let command = self.mapping.command(account).map_err(|error| {
            self.refuse(client, &user_name(&account.name), &format!("the account cannot become a user: {error}"))
        })?;
        let before = self.access.external_user(&command.identity);
        let name = before.as_ref().map_or(&command.user, |user| &user.name);
        let committed = self.catalog_sync.commit(Command::SyncExternalUser(command.clone())).await;
        let after = self.access.external_user(&command.identity);
        if after != before {
            let groups: Vec<_> = self.mapping.grants(account).map(|grant| grant.group.as_str()).collect();
            self.access.audit_session(SessionEvent::Provisioned { command: &command, groups: &groups }, name, client);
        }
        if command.is_removal() {
            let reason = match account.groups.len() {
                0 => "the identity provider reported no groups; check `oidc_groups_claim` and `oidc_scopes`",
                _ => "none of its groups is in `oidc_groups`; ask an administrator for access",
            };
            return Err(self.refuse(client, name, &format!("`{name}` has no access, because {reason}")));
        }
        match (committed, after) {
            (Err(status), _) if status.code() == Code::FailedPrecondition => {
                Err(self.refuse(client, name, status.message()))
            }
            // Even if nothing could be committed: people need the console most when the cluster has no quorum.
            (_, Some(user)) if covers(&command, &user) => Ok(user.name),
            (Err(status), _) => Err(unavailable(format!("cannot store the user: {}; log in again", status.message()))),
            (Ok(()), _) => Err(unavailable("the user was changed during the login; log in again")),
        }
    }

    fn refuse(&self, client: &Remote, user: &str, reason: &str) -> Status {
        self.access.audit_session(SessionEvent::Refused { reason }, user, client);
        ErrorReason::Unauthenticated.status(reason)
    }

    /// Logs a failure of the provider, and returns an error without its details.
    fn report(&self, error: &SignOnError) -> Status {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(error = error.to_string(), "single sign-on failed");
        }
        unavailable("the identity provider is unreachable or misconfigured; the node's log has the cause")
    }

    fn count(&self, outcome: &str) {
        self.logins.with_label_values(&[outcome]).inc();
    }
}

impl SingleSignOn for SignOnService {
    fn console_url(&self) -> &str {
        &self.console_url
    }

    fn start<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<String, Status>> {
        Box::pin(async move {
            let url = self.provider.authorization_url(secret).await;
            url.map_err(|error| self.report(&error)).inspect_err(|_| self.count("failed"))
        })
    }

    fn finish<'a>(
        &'a self,
        client: &'a Remote,
        secret: &'a str,
        query: &'a str,
    ) -> BoxFuture<'a, Result<String, Status>> {
        Box::pin(async move {
            let outcome = self.log_in(client, secret, query).await;
            self.count(match &outcome {
                Ok(_) => "accepted",
                Err(status) if status.code() == Code::Unavailable => "failed",
                Err(_) => "refused",
            });
            outcome
        })
    }
}

/// Returns whether a command grants everything that a stored user has.
fn covers(command: &SyncExternalUser, user: &UserRecord) -> bool {
    (command.administrator || !user.administrator)
        && (user.permission.is_empty() || command.permissions.get(DEFAULT_NAMESPACE) == Some(&user.permission))
        && user.namespaces.iter().all(|(namespace, given)| command.permissions.get(namespace) == Some(given))
}

#[cfg(test)]
mod tests {
    use dwell_machine::Permission;

    use super::*;

    #[test]
    fn a_stored_user_is_not_used_if_the_account_has_lost_access() {
        let viewer = || Permission { view: ".*".into(), ..Permission::default() };
        let command = SyncExternalUser { permissions: [("shop".into(), viewer())].into(), ..Default::default() };
        let current = || UserRecord { namespaces: command.permissions.clone(), ..UserRecord::default() };
        assert!(covers(&command, &current()));
        assert!(!covers(&command, &UserRecord { administrator: true, ..current() }));
        assert!(!covers(&command, &UserRecord { permission: viewer(), ..current() }));
        assert!(!covers(&command, &UserRecord { namespaces: [("bank".into(), viewer())].into(), ..current() }));
    }
}
