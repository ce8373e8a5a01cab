//! The server's validation rules, for tools that predict the outcome of a request without sending it.
//!
//! Each function that returns [`Invalid`] fails with the error that the server would report.

use dwell_machine::{QueueSettings, ScheduleDefinition, TimeZoneDatabase};
use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;

pub use dwell_machine::SettingDifference;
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

/// The queue settings that no declaration or update can change.
pub const IMMUTABLE_SETTINGS: &[&str] = &QueueSettings::IMMUTABLE;

/// Returns the queue settings that differ once the defaults are filled in, except for `amqp` and write-only values.
pub fn queue_differences(
    current: &v1::QueueSettings,
    requested: &v1::QueueSettings,
) -> Result<Vec<SettingDifference>, Invalid> {
    let current = stored_settings(current)?;
    let requested = stored_settings(requested)?;
    let describe =
        |field| SettingDifference { field, current: current.text_of(field), requested: requested.text_of(field) };
    Ok(current.differences(&requested).into_iter().map(describe).collect())
}

fn stored_settings(settings: &v1::QueueSettings) -> Result<QueueSettings, Invalid> {
    let mut settings = validate::queue_settings(Some(settings.clone()))?;
    if let Some(push) = &mut settings.push {
        push.secret = None;
        push.credentials = None;
        push.take_ownership = false;
    }
    Ok(settings)
}

/// Validates a schedule declaration at the time `now_ms`, with the time zones of this build.
pub fn schedule(name: &str, definition: &v1::ScheduleDefinition, now_ms: u64) -> Result<(), Invalid> {
    validate::name("schedule", name)?;
    stored_schedule(definition, now_ms, now_ms).map(drop)
}

/// Returns whether `requested` is valid, and redeclares a schedule that reports `existing` without changing it.
pub fn is_same_schedule(existing: &v1::ScheduleDefinition, requested: &v1::ScheduleDefinition, now_ms: u64) -> bool {
    // An interval without an anchor keeps the one that it has.
    let anchor_ms = match &existing.recurrence {
        Some(Recurrence::Interval(interval)) => interval.anchor_ms,
        Some(Recurrence::CalendarInterval(interval)) => interval.anchor_ms,
        _ => None,
    };
    let anchor_ms = anchor_ms.map_or(now_ms, i64::cast_unsigned);

    match [existing, requested].map(|definition| stored_schedule(definition, now_ms, anchor_ms)) {
        [Ok(existing), Ok(requested)] => existing.is_equivalent(&requested),
        _ => false,
    }
}

fn stored_schedule(given: &v1::ScheduleDefinition, now_ms: u64, anchor_ms: u64) -> Result<ScheduleDefinition, Invalid> {
    let definition = Some(given.clone());
    let request = v1::DeclareScheduleRequest { schedule: "any".into(), definition, ..Default::default() };
    let limits = validate::Limits { body_bytes_max: usize::MAX };
    Ok(validate::declare_schedule(request, &limits, &TimeZoneDatabase::bundled(), now_ms, anchor_ms)?.definition)
}

/// Validates a calendar declaration, with the time zones of this build.
pub fn calendar(name: &str, definition: &v1::CalendarDefinition) -> Result<(), Invalid> {
    validate::name("calendar", name)?;
    validate::compiled_calendar(definition.clone(), &TimeZoneDatabase::bundled()).map(drop)
}

/// Returns whether two calendar definitions are valid, and differ only in their order and defaults.
pub fn is_same_calendar(existing: &v1::CalendarDefinition, requested: &v1::CalendarDefinition) -> bool {
    let zones = TimeZoneDatabase::bundled();
    match [existing, requested].map(|definition| validate::compiled_calendar(definition.clone(), &zones)) {
        [Ok((existing, _)), Ok((requested, _))] => existing == requested,
        _ => false,
    }
}

/// Validates an object for the record of a file.
pub fn file_object(object: &v1::FileObject) -> Result<(), Invalid> {
    validate::file_object(object).map(drop)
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
