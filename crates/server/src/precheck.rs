//! The server's validation rules, for tools that predict the outcome of a request without sending it.
//!
//! Each function that returns [`Invalid`] fails with the error that the server would report.

use dwell_proto::v1;

pub use dwell_machine::limits::{POLICIES_MAX, USERS_MAX};

pub use crate::broker::error::Invalid;
use crate::broker::validate;

/// Validates the name and the replica count of a new namespace.
pub fn namespace(name: &str, replicas: u32) -> Result<(), Invalid> {
    validate::create_namespace(v1::CreateNamespaceRequest { name: name.into(), replicas, ..Default::default() })
        .map(drop)
}

/// Validates a policy.
pub fn policy(policy: &v1::Policy) -> Result<(), Invalid> {
    validate::set_policy(v1::SetPolicyRequest { policy: Some(policy.clone()) }).map(drop)
}

/// Validates an exchange declaration.
pub fn exchange(request: &v1::DeclareExchangeRequest) -> Result<(), Invalid> {
    validate::declare_exchange(request.clone()).map(drop)
}

/// Validates a queue declaration.
pub fn queue(name: &str, settings: &v1::QueueSettings) -> Result<(), Invalid> {
    validate::name("queue", name)?;
    validate::queue_settings(Some(settings.clone())).map(drop)
}

/// Returns the name of a setting that prevents `existing` from being redeclared with the valid settings `requested`.
pub fn queue_conflict(existing: &v1::Queue, requested: &v1::QueueSettings) -> Option<&'static str> {
    let convert = |settings: &v1::QueueSettings| validate::queue_settings(Some(settings.clone())).ok();
    let requested = convert(requested)?;
    let conflict = |settings: &v1::QueueSettings| convert(settings)?.conflict_with(&requested);
    let field = conflict(existing.own_settings.as_ref().or(existing.settings.as_ref())?)?;
    existing.original_settings.as_ref().is_none_or(|original| conflict(original).is_some()).then_some(field)
}

/// Validates a binding.
pub fn binding(binding: v1::Binding) -> Result<(), Invalid> {
    validate::binding(Some(binding)).map(drop)
}

/// Validates a new user. The password and the hash may be empty.
pub fn user(name: &str, password: &str, rabbitmq_password_hash: &str) -> Result<(), Invalid> {
    let request = v1::AddUserRequest {
        user: name.into(),
        password: password.into(),
        rabbitmq_password_hash: rabbitmq_password_hash.into(),
        ..Default::default()
    };
    validate::add_user(request, None).map(drop)
}

/// Validates a user's permissions.
pub fn permission(user: &str, permission: &v1::Permission) -> Result<(), Invalid> {
    let permission = Some(permission.clone());
    let request = v1::SetPermissionRequest { user: user.into(), permission, ..Default::default() };
    validate::set_permission(request, None).map(drop)
}
