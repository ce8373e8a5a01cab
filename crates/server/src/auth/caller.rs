//! Authorizes requests and writes audit records for administrative calls.

use std::sync::{Arc, OnceLock};

use dwell_proto::v1::ErrorReason;
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use http::HeaderMap;
use tonic::{Code, Status};

use super::Access;
use super::audit::AuditEvent;
use super::permissions::Permissions;
use super::requirements::{PermissionRule, Requirement, shown};

/// The authenticated user who made a request.
#[derive(Clone)]
pub struct Caller {
    user: Arc<str>,
    /// The client's address, for the audit log.
    address: Arc<str>,
    access: Access,
    /// The object names to record in the audit log, taken from the call's first administrative request.
    audited: Arc<OnceLock<Vec<String>>>,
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
        Ok(Caller { user, address, access: access.clone(), audited: Arc::default() })
    }

    /// Returns the namespace whose permissions apply.
    pub fn namespace(&self) -> &str {
        &self.access.namespace
    }

    /// Writes an audit record if one of the requests passed to [`Self::authorize`] was administrative.
    pub fn audit(&self, method: &str, outcome: Code) {
        let (Some(guard), Some(on)) = (&self.access.guard, self.audited.get()) else { return };
        // If the user no longer exists, assume that this call deleted their own account, which only an administrator
        // can do.
        let is_administrator = guard.directory.find_caller(&self.user).is_none_or(|user| user.record.administrator);
        let (user, from, namespace) = (&self.user, &*self.address, self.namespace());
        guard.audit.record(&AuditEvent { user, is_administrator, from, namespace, method, on, outcome });
    }

    /// Authorizes a request. Always uses the user's latest permissions, even if they have changed since the RPC
    /// started.
    pub fn authorize(&self, request: &dyn PermissionRule) -> Result<(), Status> {
        let namespace = &*self.access.namespace;
        let Some(guard) = &self.access.guard else { return Ok(()) };
        let needs = request.requirements();
        if let Some(names) = administered(&needs) {
            self.audited.get_or_init(|| names);
        }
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
            Requirement::Administrator(_) => String::new(),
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

/// Returns the names of the objects that a request administers or configures, or `None` if the request is not
/// administrative.
fn administered(needs: &[Requirement<'_>]) -> Option<Vec<String>> {
    let name = |need: &Requirement<'_>| match need {
        Requirement::Administrator(name) | Requirement::Configure(name) => Some(shown(name).to_owned()),
        Requirement::User
        | Requirement::Admitted
        | Requirement::AnyPermission
        | Requirement::DeclareReplyQueue(_)
        | Requirement::Enqueue(_)
        | Requirement::List(_)
        | Requirement::ListAll
        | Requirement::Browse(_)
        | Requirement::Renew(_)
        | Requirement::Purge(_)
        | Requirement::Write(_)
        | Requirement::Read(_)
        | Requirement::Recall(_) => None,
    };
    let names: Vec<String> = needs.iter().filter_map(name).collect();
    (!names.is_empty()).then_some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn administrative_calls_are_audited_by_name() {
        let needs = [Requirement::Configure("q"), Requirement::Write("x"), Requirement::Administrator("ada")];
        assert_eq!(administered(&needs), Some(vec!["q".to_owned(), "ada".to_owned()]));
        assert_eq!(administered(&[Requirement::Administrator("")]), Some(vec![String::new()]));
        assert_eq!(administered(&[Requirement::Write("x"), Requirement::Read("y"), Requirement::User]), None);
        let long = "é".repeat(1_000_000);
        assert_eq!(
            administered(&[Requirement::Configure(&long)]),
            Some(vec!["é".repeat(127)]),
            "names are truncated to the maximum length"
        );
    }
}
