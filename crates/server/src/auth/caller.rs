//! Authorizes requests.

use std::sync::Arc;

use dwell_proto::v1::ErrorReason;
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use http::HeaderMap;
use tonic::Status;

use super::Access;
use super::directory::User;
use super::permissions::Permissions;
use super::requirements::{PermissionRule, Requirement};
use crate::audit::{CallAudit, Class, Origin};

/// The authenticated user who made a request.
#[derive(Clone)]
pub struct Caller {
    user: Arc<str>,
    /// The client's address, for the audit log.
    address: Arc<str>,
    is_in_session: bool,
    access: Access,
    audit: CallAudit,
}

impl Caller {
    /// Scopes this caller to `namespace`, so that authorization checks use the user's permissions in that namespace.
    pub fn within(self, namespace: &str) -> Caller {
        Caller { access: self.access.within(namespace), ..self }
    }

    /// Creates a caller from the user name in the call's metadata. [`Login`](super::Login) sets that name, either on
    /// this node or on the node that forwarded the call.
    pub fn new(headers: &HeaderMap, access: &Access) -> Result<Caller, Status> {
        let [user, address] = [metadata::CALLER, metadata::CALLER_ADDRESS].map(|key| headers.get(key)?.to_str().ok());
        if user.is_none() && access.guard.is_some() {
            return Err(ErrorReason::Unauthenticated.status("the request is not authenticated"));
        }
        let [user, address] = [user, address].map(|text| text.unwrap_or_default().into());
        let is_in_session = headers.contains_key(metadata::CALLER_IN_SESSION);
        Ok(Caller { user, address, is_in_session, access: access.clone(), audit: CallAudit::default() })
    }

    /// Returns the namespace whose permissions apply.
    pub fn namespace(&self) -> &str {
        &self.access.namespace
    }

    /// Returns the user's ID, or 0 if there is no such user.
    pub fn user_id(&self) -> u64 {
        self.stored().map_or(0, |user| user.record.id)
    }

    /// Returns whether the user logs in through single sign-on.
    pub fn is_external(&self) -> bool {
        self.stored().is_some_and(|user| user.record.external.is_some())
    }

    fn stored(&self) -> Option<Arc<User>> {
        self.access.guard.as_ref()?.directory.find(&self.user)
    }

    /// Starts the audit record of a call to `method`. The record names `namespace`, or else the caller's own.
    pub fn audited(self, method: &'static str, class: Class, namespace: Option<String>) -> Caller {
        let Some(guard) = &self.access.guard else { return self };
        let namespace = namespace.map_or_else(|| self.access.namespace.clone(), Arc::from);
        let origin = Origin {
            user: self.user.clone(),
            from: self.address.clone(),
            is_in_session: self.is_in_session,
            namespace,
            method,
            class,
        };
        Caller { audit: CallAudit::new(guard.audit.clone(), origin), ..self }
    }

    /// Returns the call's audit record.
    pub fn audit(&self) -> &CallAudit {
        &self.audit
    }

    /// Authorizes a request. Always uses the user's latest permissions, even if they have changed since the RPC
    /// started.
    pub fn authorize(&self, request: &dyn PermissionRule) -> Result<(), Status> {
        let namespace = &*self.access.namespace;
        let Some(guard) = &self.access.guard else { return Ok(()) };
        let needs = request.requirements();
        let name = &*self.user;
        let user = guard.directory.find_caller(name);
        let user = user.ok_or_else(|| ErrorReason::Unauthenticated.status(format!("user `{name}` does not exist")))?;
        let rights = Permissions::new(&user.record, namespace, &guard.patterns);
        let Some(lacking) = needs.iter().find(|need| !rights.allow(need)) else { return Ok(()) };
        Err(self.deny(lacking))
    }

    /// Returns whether the user meets a requirement. Handlers use this for rules that depend on the namespace's state.
    pub fn meets(&self, need: &Requirement<'_>) -> bool {
        self.access.allows(&self.user, need)
    }

    /// Like [`Self::meets`], but ignores the name in `need`: any pattern of that kind is sufficient.
    pub fn meets_for_some_name(&self, need: &Requirement<'_>) -> bool {
        let Some(guard) = &self.access.guard else { return true };
        let Some(user) = guard.directory.find_caller(&self.user) else { return false };
        Permissions::new(&user.record, self.namespace(), &guard.patterns).ignoring_names().allow(need)
    }

    /// Calls `run` with a check that is equivalent to [`Self::meets`], but fast enough to filter long lists.
    pub fn with_permissions<T>(&self, run: impl FnOnce(&dyn Fn(&Requirement<'_>) -> bool) -> T) -> T {
        self.access.with_permissions(&self.user, run)
    }

    /// Returns the user's recall pattern, or `None` if authentication is disabled. The state machine applies it to the
    /// queues that a published message reaches.
    pub fn recall_pattern(&self) -> Option<String> {
        let guard = self.access.guard.as_ref()?;
        let Some(user) = guard.directory.find_caller(&self.user) else { return Some(String::new()) };
        Some(Permissions::new(&user.record, self.namespace(), &guard.patterns).recall_pattern().to_owned())
    }

    /// Counts a denied request and returns its error.
    pub fn deny(&self, lacking: &Requirement<'_>) -> Status {
        let namespace = self.namespace();
        let place = match lacking {
            Requirement::Administrator | Requirement::Backup | Requirement::Membership => String::new(),
            _ if namespace == DEFAULT_NAMESPACE => String::new(),
            _ => format!(" in namespace `{namespace}`"),
        };
        self.deny_with(&format!("{lacking}{place}"))
    }

    /// Like [`Self::deny`], but takes a description of what the user lacks.
    pub fn deny_with(&self, lacking: &str) -> Status {
        if let Some(guard) = &self.access.guard {
            guard.metrics.denied.inc();
        }
        ErrorReason::PermissionDenied.status(format!("user `{}` lacks {lacking}", self.user))
    }
}
